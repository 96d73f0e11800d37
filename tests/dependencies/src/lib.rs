//! Gives third-party crates the same features in every test build.
//!
//! Cargo enables only the features that the selected packages need, so `cargo test -p CRATE` would compile the dependencies
//! again for each crate. This empty crate needs every feature that the workspace uses, and all crates have it as a dev-dependency.
//! `aquifer-house` checks both. The released binary is built with `-p aquifer-node`, and does not get these features.
