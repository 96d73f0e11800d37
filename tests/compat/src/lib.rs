//! Real Kafka clients against the real `aquifer` binary.
//!
//! Nodes and scripts are `aquifer-harness`'s; what is added here are Kafka's own Java tools, many of
//! them in one JVM, and a node where clients log in.
//!
//! The way in is [`Node::start`]. With `AQUIFER_COMPAT_TARGET=kafka` the same tests run against a real
//! Apache Kafka: what fails there is a fault of the test.

mod application;
pub mod archive;
mod java;
mod latency;
mod secured;

pub use application::Application;
pub use aquifer_harness::{
    LIMIT, Node, NodeFailed, QuickstartCluster, Script, Target, aquifer, java_program, kcat, python,
    released, run_script, script,
};
pub use java::{JavaTools, ToolOutput};
pub use latency::LatencyControl;
pub use secured::Secured;
