"""Uses the instances whose addresses are the arguments through rqdb, a client for rqlite."""
import sys

import rqdb

INSERT = "INSERT INTO accounts (name, balance) VALUES (?, ?)"
PAY = "UPDATE accounts SET balance = balance + ? WHERE name = ?"
BALANCES = "SELECT name, balance FROM accounts ORDER BY id"

cursor = rqdb.connect(sys.argv[1:]).cursor()
cursor.execute("CREATE TABLE accounts (id INTEGER PRIMARY KEY, name TEXT, balance REAL CHECK (balance >= 0))")
assert cursor.execute(INSERT, ("Zoë", 10.5)).last_insert_id == 1
assert cursor.execute(INSERT, ("O'Neil", 0)).rows_affected == 1
assert cursor.execute("SELECT id FROM accounts WHERE name = ?", ("O'Neil",)).results == [[2]]

payment = [(PAY, (7, "O'Neil")), (PAY, (-7, "Zoë"))]
cursor.executemany3(payment, transaction=True)
overdrawn = cursor.executemany3(payment, transaction=True, raise_on_error=False)
assert "CHECK constraint failed" in overdrawn.items[1].error
assert cursor.execute(BALANCES, read_consistency="strong").results == [["Zoë", 3.5], ["O'Neil", 7]]

mixed = cursor.executeunified3([("DELETE FROM accounts WHERE id = ?", (1,)), (BALANCES, ())])
assert mixed.items[1].results == [["O'Neil", 7]]
assert "no such table" in cursor.execute("SELECT * FROM missing", raise_on_error=False).error
