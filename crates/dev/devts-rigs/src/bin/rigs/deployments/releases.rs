//! Two releases of the service's own state machine.

use devts_nodes::store::{At, Machine};
use serde::{Deserialize, Serialize};

pub(crate) trait Release: Machine<Reply = ()> {
    /// The argument that makes the rig run as an instance of this release.
    const FLAG: &str;
    /// Whether this release only runs at the first start, and takes the place of `devts init` there.
    const CREATES_CLUSTER: bool;

    /// Returns the newest command that records an order.
    fn order(id: String) -> Self::Command;

    fn orders(&self) -> Vec<String>;
}

/// The release that a cluster starts with.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct First {
    orders: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum FirstCommand {
    Order(String),
}

impl Machine for First {
    const NAME: &'static str = "orders";
    type Command = FirstCommand;
    type Reply = ();

    fn apply(&mut self, command: FirstCommand, _: &mut At) {
        let FirstCommand::Order(id) = command;
        self.orders.push(id);
    }
}

impl Release for First {
    const FLAG: &str = "--first";
    const CREATES_CLUSTER: bool = true;

    fn order(id: String) -> FirstCommand {
        FirstCommand::Order(id)
    }

    fn orders(&self) -> Vec<String> {
        self.orders.clone()
    }
}

/// Uses a command that would stop an instance of [`First`].
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Second {
    orders: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum SecondCommand {
    Order(String),
    Express(String),
}

impl Machine for Second {
    const NAME: &'static str = "orders";
    type Command = SecondCommand;
    type Reply = ();

    fn apply(&mut self, command: SecondCommand, _: &mut At) {
        let (SecondCommand::Order(id) | SecondCommand::Express(id)) = command;
        self.orders.push(id);
    }
}

impl Release for Second {
    const FLAG: &str = "--second";
    const CREATES_CLUSTER: bool = false;

    fn order(id: String) -> SecondCommand {
        SecondCommand::Express(id)
    }

    fn orders(&self) -> Vec<String> {
        self.orders.clone()
    }
}
