//! Stubs for builds without the `tls` feature. The types are uninhabited, because all links are plaintext.

use super::{Fault, OwnCredential};
use std::time::Duration;

#[derive(Debug)]
pub(crate) enum Secure {}

impl Secure {
    pub(crate) fn proof(&self) -> OwnCredential {
        match *self {}
    }

    pub(crate) fn expiry(&self, _: Duration) -> Option<String> {
        match *self {}
    }

    pub(crate) fn refresh(&mut self) -> Result<bool, String> {
        match *self {}
    }

    pub(crate) fn still_trusts(&self, _: &Tls) -> bool {
        match *self {}
    }

    pub(crate) fn dial(&self) -> Tls {
        match *self {}
    }

    pub(crate) fn accept(&self) -> Tls {
        match *self {}
    }
}

#[derive(Debug)]
pub(crate) enum Tls {}

impl Tls {
    pub(crate) fn forget_verification(&mut self) {
        match *self {}
    }

    pub(crate) fn names(&self) -> Vec<String> {
        match *self {}
    }

    pub(crate) fn is_open(&self) -> bool {
        match *self {}
    }

    pub(crate) fn unwritten(&self) -> &[u8] {
        match *self {}
    }

    pub(crate) fn advance(&mut self, _: usize) {
        match *self {}
    }

    pub(crate) fn partial(&self) -> &[u8] {
        match *self {}
    }

    pub(crate) fn receive(&mut self, _: &mut [u8], _: &mut [u8]) -> Result<usize, Fault> {
        match *self {}
    }

    pub(crate) fn encrypt(&mut self, _: &[&[u8]]) -> Result<(), Fault> {
        match *self {}
    }
}
