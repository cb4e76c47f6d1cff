//! Running jobs: the children and the rounds of a job.

mod children;
mod rounds;

use crate::common::hosts;
