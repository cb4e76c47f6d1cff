//! Tests for terminal output: colours, small windows and control characters.

use crate::cluster::{Member, command, devts, text};
use devts_harness::Child;
use devts_nodes::Kv;
use rustix::fs::OFlags;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;

/// Runs the command on a pseudo-terminal with 10 rows, the given width and `TERM=kind`, and returns its
/// output.
fn shown(width: u16, kind: &str, colours: bool, arguments: &[&str]) -> String {
    let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&screen).unwrap();
    unlockpt(&screen).unwrap();
    tcsetwinsize(&screen, Winsize { ws_row: 10, ws_col: width, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    let name = ptsname(&screen, Vec::new()).unwrap();
    let flags = i32::try_from(OFlags::NOCTTY.bits()).unwrap();
    let end = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(flags)
        .open(OsStr::from_bytes(name.to_bytes()));
    let mut command = command(arguments);
    command.env("TERM", kind).env_remove("NO_COLOR").env_remove("CI");
    if !colours {
        command.env("NO_COLOR", "1");
    }
    let mut child = Child::adopt("devts", command.stdout(end.unwrap()).spawn().unwrap());
    drop(command); // close our copy of the terminal, or the read below would never see EOF
    let reader = std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = File::from(screen).read_to_end(&mut bytes); // Linux reports EOF on a pty as an error
        bytes
    });
    assert!(child.wait().unwrap().success(), "{arguments:?}");
    String::from_utf8(reader.join().unwrap()).unwrap().replace("\r\n", "\n")
}

#[test]
fn colours_are_used_only_on_colour_terminals() {
    let member = Member::start(1, None);
    let members = ["members", &member.port()];
    assert!(shown(80, "xterm", true, &members).contains("\x1b[32mmember"));
    for plain in [shown(80, "xterm", false, &members), shown(80, "dumb", true, &members)] {
        assert_eq!(plain, text(&members));
    }
}

/// A table that wraps or scrolls cannot be redrawn in place. Also checks that only the first table clears the
/// screen.
#[test]
fn top_fits_on_the_screen() {
    let first = Member::start(1, None);
    let mut others: Vec<Member> = (2..=8).map(|id| Member::start(id, Some(&first))).collect();
    first.wait_for(8);
    let tables = |count: &str| {
        let shown = shown(20, "xterm", false, &["top", &first.port(), "--count", count]);
        let tables = shown.strip_prefix("\x1b[H\x1b[2J").unwrap().strip_suffix("\x1b[J").unwrap();
        tables.split("\x1b[J\x1b[H").map(|table| table.replace("\x1b[K", "")).collect::<Vec<_>>()
    };
    for table in tables("2") {
        assert!(
            table.lines().count() == 9 && table.contains("\nn8 "),
            "the last line must stay free for the cursor: {table}"
        );
        assert!(table.lines().all(|line| line.len() <= 20), "{table}");
    }
    others.push(Member::start(9, Some(&first)));
    first.wait_for(9);
    let table = &tables("1")[0];
    assert!(table.lines().count() == 9 && table.ends_with("\nand 2 more\n"), "{table}");
    let table = shown(20, "dumb", true, &["top", &first.port(), "--count", "1"]);
    assert!(table.starts_with("node  kind   emitted/s  received/s") && table.contains("\nn9 "), "{table}");
}

/// A node's kind is chosen by the peer, so it may contain escape sequences.
#[test]
fn control_characters_in_table_cells_are_escaped() {
    struct Odd;
    impl devts::Node for Odd {
        fn kind() -> &'static str {
            "注文\n\x1b[2J"
        }
        fn events(_: &mut devts::handlers::Events<Odd>) {}
    }
    let member = Member::of(devts::join((), Odd));
    let list = shown(80, "xterm", false, &["members", &member.port()]);
    assert!(list.lines().nth(1).unwrap().contains("  注文\\n\\u{1b}[2J  127.0.0.1:"), "{list}");
    assert_eq!(list.lines().count(), 2, "{list}");
}

#[test]
fn control_characters_in_values_are_escaped_on_terminals() {
    let member = Member::run(1, None, Kv::default());
    let port = &member.port();
    for (value, on_terminal) in [("tea", "tea\n"), ("a\n\tb", "a\n\tb\n"), ("\x1b[2J", "\\u{1b}[2J\n")] {
        text(&["kv", "put", port, "drink", value]);
        assert_eq!(devts(&["kv", "get", port, "drink"]).stdout, format!("{value}\n").as_bytes());
        assert_eq!(shown(80, "xterm", true, &["kv", "get", port, "drink"]), on_terminal);
    }
}
