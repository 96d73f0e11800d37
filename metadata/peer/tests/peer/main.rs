//! Tests of the internal port: a common suite for all transports, and transport-specific tests.

mod certificates;
mod conformance;
mod dying;
mod limits;
mod simulated;
mod strangers;
mod support;
