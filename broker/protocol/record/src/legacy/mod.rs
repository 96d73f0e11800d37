//! Message formats 0 and 1, which clients older than Kafka 0.11 send and receive. The log never stores them.
//!
//! A *message set* is a sequence of messages:
//!
//! ```text
//!   offset (8) | size (4) | CRC32 (4) | magic (1) | attributes (1) | timestamp (8, magic 1 only)
//!   | key length (4) | key | value length (4) | value
//! ```
//!
//! The size counts the bytes after it, and the CRC covers the bytes after it. A message whose attributes name a codec is a *wrapper*:
//! its value is a compressed message set.
//!
//! [`to_batch`] converts a produced message set to one batch. [`MessageWriter`] converts stored batches to uncompressed messages.

mod down;
mod message;
mod stored;
#[cfg(test)]
mod tests;
mod up;

pub use down::{Converted, MessageWriter};
pub use message::{Magic, Message, Messages, WholeMessages, cut_off_message, whole_messages};
pub(crate) use stored::stored_batch;
pub use up::{has_wrapper, is_message_set, to_batch};
