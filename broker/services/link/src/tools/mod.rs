//! The parts of `aquifer link` that run in the command line: they read the source themselves, and change nothing.

mod check;
mod scram;
mod verify;

pub(crate) use check::missing_permissions;
pub use check::{CheckReport, CheckedTopic, check};
pub use scram::{ScramExport, ScramUser};
pub use verify::{Difference, Verification, verify};
