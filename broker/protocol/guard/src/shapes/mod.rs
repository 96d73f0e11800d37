//! The layouts of all requests that this broker answers, one constant per API.

mod cluster;
mod groups;
mod records;
pub mod responses;
mod security;
mod topics;
mod transactions;

pub use cluster::*;
pub use groups::*;
pub use records::*;
pub use security::*;
pub use topics::*;
pub use transactions::*;
