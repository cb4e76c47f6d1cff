//! The error type of all commands, and the exit codes.

use crate::output::note;
use std::fmt::Display;
use std::io;
use std::process::ExitCode;

/// The list of exit codes at the end of `devts --help`.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  other error
  2  invalid arguments
  3  cannot join the cluster: the address does not respond, or the node there refused the command
  4  node or key not found
  5  lost the connection to all members
  6  the key's version does not match --if-version
  7  `store status`: a store works, but needs attention. `init`: a kind is still waiting
  8  `store status`: a store has no leader, so its writes fail";

/// The exit codes for failures. Clap uses the same code for invalid arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Code {
    Other = 1,
    Usage = 2,
    NoCluster = 3,
    NotFound = 4,
    Lost = 5,
    Changed = 6,
    Degraded = 7,
    Unavailable = 8,
    /// What a shell reports for a process that Ctrl-C has terminated.
    Interrupted = 130,
}

/// An error message together with the exit code to return.
#[derive(Debug)]
pub(crate) struct Failure {
    code: Code,
    text: String,
    /// Whether stdout was closed by its reader, for example by `head`. The command then exits successfully.
    closed: bool,
}

impl Failure {
    fn new(code: Code, text: impl Display) -> Failure {
        Failure { code, text: text.to_string(), closed: false }
    }

    pub(crate) fn other(text: impl Display) -> Failure {
        Failure::new(Code::Other, text)
    }

    pub(crate) fn usage(text: impl Display) -> Failure {
        Failure::new(Code::Usage, text)
    }

    pub(crate) fn no_cluster(text: impl Display) -> Failure {
        Failure::new(Code::NoCluster, text)
    }

    pub(crate) fn not_found(text: impl Display) -> Failure {
        Failure::new(Code::NotFound, text)
    }

    pub(crate) fn changed(text: impl Display) -> Failure {
        Failure::new(Code::Changed, text)
    }

    pub(crate) fn degraded(text: impl Display) -> Failure {
        Failure::new(Code::Degraded, text)
    }

    pub(crate) fn unavailable(text: impl Display) -> Failure {
        Failure::new(Code::Unavailable, text)
    }

    pub(crate) fn interrupted(text: impl Display) -> Failure {
        Failure::new(Code::Interrupted, text)
    }

    /// Returns the failure that ends a command silently because stdout was closed.
    pub(crate) fn closed() -> Failure {
        Failure { closed: true, ..Failure::other("") }
    }

    pub(crate) fn lost() -> Failure {
        Failure::new(
            Code::Lost,
            "lost the connection to all members; check the network and that the nodes are running",
        )
    }

    /// Puts `context` in front of the message.
    pub(crate) fn context(self, context: impl Display) -> Failure {
        Failure { text: format!("{context}: {}", self.text), ..self }
    }

    /// Prints the error, and returns the exit code.
    pub(crate) fn report(self) -> ExitCode {
        if self.closed {
            return ExitCode::SUCCESS;
        }
        note(self.text);
        ExitCode::from(self.code as u8)
    }
}

/// Converts any other error, including its chain of causes in the message.
impl<E: Into<devts::Error>> From<E> for Failure {
    fn from(error: E) -> Failure {
        let error: devts::Error = error.into();
        let pipe =
            error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe);
        let texts: Vec<String> = error.chain().map(ToString::to_string).collect();
        Failure { closed: pipe, ..Failure::other(texts.join(": ")) }
    }
}
