//! ShareFetch and ShareAcknowledge.

mod consumer;
mod dead_letters;
mod delivery;
mod moves;
mod sessions;
