//! The commands that a rig sends to one of its child processes.

use async_channel::Receiver;

/// Returns the lines of stdin. The channel closes when stdin does.
pub(crate) fn lines() -> Receiver<String> {
    let (sender, receiver) = async_channel::bounded(1);
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send_blocking(line))
    });
    receiver
}
