use std::collections::BTreeMap;

use super::{Checker, Observation};

/// Compaction never removes the newest value of a key.
#[derive(Debug, Default)]
pub(crate) struct TheNewestValueIsKept {
    /// By writer and key, the number of the last record that was acknowledged.
    acknowledged: BTreeMap<(u64, u64), u64>,
}

impl Checker for TheNewestValueIsKept {
    fn name(&self) -> &'static str {
        "the newest value of each key is there"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::Upserted { key, record } => {
                self.acknowledged.insert((record.producer, key), record.number);
            }
            Observation::Newest { values } => {
                let lost = self.acknowledged.iter().find(|(key, number)| values.get(key) != Some(number));
                if let Some(((producer, key), number)) = lost {
                    let found = values.get(&(*producer, *key));
                    return Err(format!(
                        "{producer}:{number} was acknowledged last for key {key}, and {found:?} is there"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
