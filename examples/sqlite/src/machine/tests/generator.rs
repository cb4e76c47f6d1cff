//! Random DDL and DML. All names come from short lists, so that statements often collide with the schema.

use fastrand::Rng;

const TABLES: [&str; 4] = ["t", "big", "events", "other"];
/// The last three also have a meaning while no such column exists.
const COLUMNS: [&str; 8] = ["v", "a", "b", "at", "x", "\"w\"", "true", "oid"];
const VALUES: [&str; 12] =
    ["NULL", "0", "1", "2", "499", "-1.5", "1e308", "'w'", "'W '", "'2'", "'2020-02-02 10:00'", "x'00ff'"];
const VOLATILE: [&str; 6] =
    ["random() % 9", "randomblob(3)", "datetime('now')", "current_date", "changes()", "last_insert_rowid()"];
const TYPES: [&str; 7] = ["", "", "INTEGER", "TEXT", "REAL", "TIMESTAMP", "TEXT COLLATE NOCASE"];
const CONFLICTS: [&str; 8] = ["", "", "", "OR REPLACE", "OR REPLACE", "OR IGNORE", "OR FAIL", "OR ROLLBACK"];

pub(super) struct Generator {
    pub(super) rng: Rng,
    /// The existing tables with their columns, which most statements use.
    pub(super) tables: Vec<(String, Vec<String>)>,
}

impl Generator {
    pub(super) fn statement(&mut self) -> String {
        let table = self.table();
        match self.rng.u8(..20) {
            0..=1 => self.create_table(),
            2..=4 => self.alter_table(&table),
            5..=6 => self.create_index(&table),
            7 => self.other_schema_change(&table),
            8 => self.select(&table, "*"),
            _ => self.write(&table) + self.pick(&["", " RETURNING *"]),
        }
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.rng.usize(..choices.len())]
    }

    fn table(&mut self) -> String {
        match self.rng.choice(&self.tables) {
            Some((name, _)) if self.rng.u8(..30) > 0 => name.clone(),
            _ => self.pick(&["t", "big", "view0", "view1"]).into(),
        }
    }

    fn column(&mut self, table: &str) -> String {
        match self.tables.iter().find(|(name, _)| name == table) {
            Some((_, columns)) if self.rng.u8(..8) > 0 => {
                format!("\"{}\"", columns[self.rng.usize(..columns.len())])
            }
            _ => self.pick(&COLUMNS[4..]).into(),
        }
    }

    fn value(&mut self) -> &'static str {
        if self.rng.u8(..5) == 0 { self.pick(&VOLATILE) } else { self.pick(&VALUES) }
    }

    fn expression(&mut self, table: &str) -> String {
        let column = self.column(table);
        match self.rng.u8(..8) {
            0 => format!("{}({column})", self.pick(&["date", "unixepoch", "lower", "length", "typeof"])),
            1 => format!("{column} {} {}", self.pick(&["+", "%", "/"]), self.value()),
            2 => format!("coalesce({column}, {})", self.expression(table)),
            _ => column,
        }
    }

    fn condition(&mut self, table: &str) -> String {
        let left = self.expression(table);
        match self.rng.u8(..7) {
            0 => format!("{left} IS NOT NULL"),
            1 => format!("{left} BETWEEN 1 AND 9"),
            2 => left,
            3 => format!("{} {} {}", self.condition(table), self.pick(&["AND", "OR"]), self.condition(table)),
            _ => format!("{left} {} {}", self.pick(&["=", "<", ">=", "IS NOT"]), self.value()),
        }
    }

    fn definition(&mut self, table: &str, name: &str) -> String {
        let constraint = match self.rng.u8(..14) {
            0 => "UNIQUE".into(),
            1 => format!("NOT NULL DEFAULT {}", self.pick(&VALUES[1..])),
            2 => format!("DEFAULT ({})", self.value()),
            3 => format!("CHECK ({})", self.condition(table)),
            4 => format!("AS ({}) {}", self.expression(table), self.pick(&["VIRTUAL", "STORED"])),
            _ => String::new(),
        };
        format!("{name} {} {constraint}", self.pick(&TYPES))
    }

    fn create_table(&mut self) -> String {
        let name = self.pick(&TABLES);
        if self.rng.u8(..4) == 0 {
            let source = self.table();
            return format!("CREATE TABLE {name} AS {}", self.select(&source, "*"));
        }
        let names = self.rng.choose_multiple(COLUMNS, 3);
        let columns: Vec<_> = names.iter().map(|column| self.definition(name, column)).collect();
        let (key, options) = match self.rng.u8(..5) {
            0 => ("id INTEGER PRIMARY KEY,", ""),
            1 => ("id INTEGER PRIMARY KEY AUTOINCREMENT,", ""),
            2 => ("id PRIMARY KEY DEFAULT (random() % 99),", "WITHOUT ROWID"),
            _ => ("", ""),
        };
        format!("CREATE TABLE {name} ({key} {}) {options}", columns.join(", "))
    }

    fn alter_table(&mut self, table: &str) -> String {
        let name = self.pick(&COLUMNS);
        let change = match self.rng.u8(..7) {
            0 => format!("RENAME TO {}", self.pick(&TABLES)),
            1 | 2 => format!("RENAME COLUMN {} TO {name}", self.column(table)),
            3 => format!("DROP COLUMN {}", self.column(table)),
            _ => format!("ADD COLUMN {}", self.definition(table, name)),
        };
        format!("ALTER TABLE {table} {change}")
    }

    fn create_index(&mut self, table: &str) -> String {
        let unique = self.pick(&["", "", "", "UNIQUE"]);
        let key = self.expression(table) + self.pick(&["", " DESC", " COLLATE RTRIM"]);
        let filter = if self.rng.bool() { format!("WHERE {}", self.condition(table)) } else { String::new() };
        format!("CREATE {unique} INDEX index{} ON {table} ({key}) {filter}", self.rng.u8(..8))
    }

    fn other_schema_change(&mut self, table: &str) -> String {
        let number = self.rng.u8(..2);
        match self.rng.u8(..12) {
            0..=2 => format!("DROP TABLE {table}"),
            3..=4 => format!("DROP INDEX index{}", self.rng.u8(..8)),
            5 => format!("DROP VIEW view{number}"),
            6 => format!("DROP TRIGGER trigger{number}"),
            7 => format!("CREATE VIEW view{number} AS {}", self.select(table, "*")),
            8 => {
                let time = self.pick(&["BEFORE", "AFTER"]);
                let event = self.pick(&["INSERT", "UPDATE", "DELETE"]);
                let target = self.table();
                let body = self.write(&target);
                format!("CREATE TRIGGER trigger{number} {time} {event} ON {table} BEGIN {body}; END")
            }
            9 => format!("{} {table}", self.pick(&["ANALYZE", "REINDEX"])),
            10 => format!(
                "UPDATE sqlite_stat1 SET stat = '{}'",
                self.pick(&["1 1", "9000 1", "9000 9000", "?"])
            ),
            _ => format!("DELETE FROM sqlite_{}", self.pick(&["stat1", "stat4", "sequence"])),
        }
    }

    /// Has a `LIMIT` without an order, so the rows depend on the query plan.
    fn select(&mut self, table: &str, columns: &str) -> String {
        format!("SELECT {columns} FROM {table} WHERE {} LIMIT 3", self.condition(table))
    }

    fn write(&mut self, table: &str) -> String {
        let conflict = self.pick(&CONFLICTS);
        let column = self.column(table);
        match self.rng.u8(..8) {
            0 => format!("DELETE FROM {table} WHERE {}", self.condition(table)),
            1 | 2 => {
                let value = if self.rng.bool() { self.value().into() } else { self.expression(table) };
                format!("UPDATE {conflict} {table} SET {column} = {value} WHERE {}", self.condition(table))
            }
            3 | 4 => {
                let source = self.table();
                let value = self.expression(&source);
                format!("INSERT {conflict} INTO {table} ({column}) {}", self.select(&source, &value))
            }
            _ => {
                let upsert = self.pick(&["", "", "ON CONFLICT DO NOTHING"]);
                let values = [self.value(), self.value(), self.value()].join("), (");
                format!("INSERT {conflict} INTO {table} ({column}) VALUES ({values}) {upsert}")
            }
        }
    }
}
