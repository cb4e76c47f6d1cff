//! Lets `DEVTS_RUNTIME` (`smol` or `tokio`) choose the runtime of an example, so that one build runs on both.
//! The default is tokio, or smol in a build without tokio.
//!
//! Your own program needs none of this: it chooses its runtime with a feature of devts. When you copy an
//! example, leave out its call of `with_runtime`.

use devts::rt::Runtime;
use devts::{Error, Result};
use std::io::{self, Write};
use std::sync::Arc;

/// Returns the name of the runtime that the environment asks for, if it does. `DEVTS_HOST` is an alias.
pub fn requested() -> Option<String> {
    let mut values = ["DEVTS_RUNTIME", "DEVTS_HOST"].into_iter().filter_map(std::env::var_os);
    values.find(|value| !value.is_empty()).map(|value| value.to_string_lossy().trim().to_lowercase())
}

fn name() -> String {
    requested().unwrap_or_else(|| if cfg!(feature = "tokio") { "tokio" } else { "smol" }.into())
}

/// Returns the runtime for the nodes. Call it within `devts::block_on`, which keeps tokio for a web server.
pub fn chosen() -> Result<Arc<dyn Runtime>> {
    match name().as_str() {
        #[cfg(feature = "smol")]
        "smol" => Ok(Arc::new(devts::Smol::global()?)),
        #[cfg(feature = "tokio")]
        "tokio" => Ok(Arc::new(devts::Tokio::current()?)),
        name if ["smol", "tokio"].contains(&name) => Err(Error::msg(format!(
            "this example was built without {name}: build it with `--features {name}`"
        ))),
        name => Err(Error::msg(format!("DEVTS_RUNTIME is {name:?}: set it to `smol` or `tokio`"))),
    }
}

/// Like [`chosen`], and names the runtime on stderr.
pub fn announced() -> Result<Arc<dyn Runtime>> {
    chosen().inspect(|runtime| _ = writeln!(io::stderr(), "running on {}", runtime.name()))
}

/// Like `devts::block_on`, but starts no tokio runtime if smol is chosen.
pub fn block_on<T>(example: impl Future<Output = Result<T>>) -> Result<T> {
    #[cfg(feature = "smol")]
    if name() == "smol" {
        return devts::Smol::global()?.block_on(example);
    }
    devts::block_on(example)
}
