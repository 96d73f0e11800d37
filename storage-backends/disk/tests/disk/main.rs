//! The disk engines through their public interface.

mod conformance;
mod simulated;
