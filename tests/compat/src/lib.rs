//! Real Kafka clients against the real `aquifer` binary.
//!
//! `aquifer-harness` provides nodes and scripts. This crate adds Kafka's Java tools, which share one JVM, and
//! a node with authentication.
//!
//! The entry point is [`Node::start`]. With `AQUIFER_COMPAT_TARGET=kafka`, the tests that use
//! [`Target::chosen`] run against Apache Kafka, where a failure indicates a bug in the test.

mod application;
pub mod archive;
mod java;
mod latency;
mod recorded;
mod secured;

pub use application::Application;
pub use aquifer_harness::{
    LIMIT, Node, NodeFailed, QuickstartCluster, Script, Target, aquifer, java_program, kcat, python,
    released, run_script, script,
};
pub use java::{JavaTools, ToolOutput};
pub use latency::LatencyControl;
pub use recorded::assert_answers_as_kafka;
pub use secured::Secured;
