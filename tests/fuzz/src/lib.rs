//! A fuzzer for the frame guard, the request decoders, record batches, the compression codecs and imported SCRAM users.
//!
//! ```text
//!   seed, number ──> a valid input, structure and all ──> mutated, or not ──> what reads it ──> bounds, equality
//! ```
//!
//! Inputs are derived from valid messages, because random bytes rarely pass the first length check. Each
//! input is a function of (seed, number), so one command replays a finding. A finding is a panic, an
//! allocation above the bound, or a disagreement between the guard and the decoder about where a request
//! ends.
//!
//! Out of scope: sockets and handlers. The entry point is [`run::Run`].

pub mod batches;
pub mod codecs;
pub mod decoders;
pub mod frames;
pub mod measure;
pub mod message_sets;
pub mod mutate;
/// Runs ranges of numbered inputs.
pub mod run;
/// The statistics of a run.
pub mod tally;
pub mod users;
/// Valid requests.
pub mod writer;
