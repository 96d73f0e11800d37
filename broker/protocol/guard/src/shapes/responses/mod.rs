//! The layouts of the responses that Aquifer's own client reads, one constant per API.

mod cluster;
mod groups;
mod records;
mod security;
mod topics;

pub use cluster::*;
pub use groups::*;
pub use records::*;
pub use security::*;
pub use topics::*;
