//! `devts completions`: generates shell completion scripts.

use crate::Arguments;
use crate::failure::Failure;
use clap::{Args, CommandFactory};
use clap_complete::Shell;

/// Print a shell completion script
///
/// For bash: `devts completions bash > ~/.local/share/bash-completion/completions/devts`
#[derive(Args, Debug)]
pub(crate) struct Completions {
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let mut text = Vec::new();
        clap_complete::generate(self.shell, &mut Arguments::command(), "devts", &mut text);
        Ok(std::io::Write::write_all(&mut std::io::stdout(), &text)?)
    }
}
