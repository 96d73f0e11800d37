//! The house rules, with one module for each subject.

mod alerts;
mod arrows;
mod builds;
mod gates;
mod layout;
mod manual;
mod sizes;
mod words;
