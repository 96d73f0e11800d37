//! ShareFetch and ShareAcknowledge.

mod backlog;
mod consumer;
mod dead_letters;
mod delivery;
mod missing_state;
mod moves;
mod sessions;
