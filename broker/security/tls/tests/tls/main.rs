//! Keystores and handshakes through the crate's public interface.

mod files;
mod handshakes;
mod renewals;
