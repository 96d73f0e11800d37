//! The house rules, with one module for each subject.

mod alerts;
mod arrows;
mod builds;
mod cycles;
mod gates;
mod layout;
mod loggers;
mod manual;
mod sizes;
mod words;
