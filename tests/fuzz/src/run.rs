use std::panic::{AssertUnwindSafe, catch_unwind};

use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::tally::Tally;
use crate::{batches, codecs, frames, message_sets, users};

/// In each round of this many inputs, one tests a batch and a message set, one tests the codecs and imported users,
/// and the rest are frames.
const ROUND: u64 = 8;

/// A range of numbered inputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// The seed of all inputs.
    pub seed: u64,
    /// The number of the first input.
    pub first: u64,
    /// The number of inputs.
    pub inputs: u64,
}

/// An input that caused a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Its number.
    pub number: u64,
    /// The panic message.
    pub message: String,
}

impl Run {
    /// Runs the inputs until the first finding, and reports progress after every `part` inputs.
    ///
    /// # Errors
    /// The finding.
    pub fn feed(self, part: u64, mut told: impl FnMut(&Tally)) -> Result<Tally, Finding> {
        let mut tally = Tally::default();
        for number in self.first..self.first + self.inputs {
            let fed = catch_unwind(AssertUnwindSafe(|| feed(self.seed, number, &mut tally)));
            fed.map_err(|panic| Finding { number, message: message(panic.as_ref()) })?;
            tally.inputs += 1;
            if tally.inputs.is_multiple_of(part) {
                told(&tally);
            }
        }
        Ok(tally)
    }
}

/// Feeds one input.
fn feed(seed: u64, number: u64, tally: &mut Tally) {
    // Neighbouring seeds must not give neighbouring sequences: `seed_from_u64` mixes what it is given.
    let mut random = SmallRng::seed_from_u64(seed.rotate_left(32) ^ number);
    match number % ROUND {
        0 => {
            let (bytes, rules) = batches::batch(&mut random);
            batches::take(&bytes, &rules, tally);
            message_sets::take(&message_sets::message_set(&mut random), &rules, tally);
        }
        1 => {
            let (compression, bytes) = codecs::packed(&mut random);
            codecs::take(compression, &bytes, tally);
            users::feed(&mut random, tally);
        }
        _ => frames::take(&frames::frame(&mut random), tally),
    }
}

fn message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
}
