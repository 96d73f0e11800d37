//! The options that let an operator undo a deletion.

use aquifer_recovery::JournalConfig;
use aquifer_stream::StreamsConfig;

use super::read;
use crate::problems::Problems;
use crate::raw::RawConfig;

const GRACE: &str = "delete.topic.grace.ms";

/// An operator who has shortened the delay for objects expects a deletion to free space soon, so the default is then no grace period.
pub(super) fn choose_default_grace(raw: &mut RawConfig) {
    let usual_ms = StreamsConfig::default().removal_delay_ms;
    let is_shortened = raw.value::<i64>("store.delete.delay.ms").is_ok_and(|delay_ms| delay_ms < usual_ms);
    if is_shortened && raw.get(GRACE).is_none() {
        raw.fit(GRACE, "0".to_owned());
    }
}

/// The options of restore points. The grace period also applies to the undo of a change of the broker's defaults.
pub(super) fn journal(raw: &RawConfig, problems: &mut Problems) -> Option<JournalConfig> {
    let journal: JournalConfig = read(raw, problems)?;
    if journal.keep_ms > 0 && !journal.enable {
        let expected = "0 while store.journal.enable is false, because only restore points can be kept";
        return problems.keep(Err(raw.invalid("store.journal.keep.ms", expected.to_owned())));
    }
    Some(JournalConfig { undo_ms: problems.keep(raw.value(GRACE))?, ..journal })
}

#[cfg(test)]
mod tests {
    use crate::settings::tests::{error, settings};

    #[test]
    fn a_short_delay_for_objects_disables_the_grace_period_unless_one_is_set() {
        let grace_ms = |options: &[&str]| settings(options).expect("valid").server.delete_grace_ms;
        assert_eq!(grace_ms(&[]), 86_400_000);
        assert_eq!(grace_ms(&["store.delete.delay.ms=300000"]), 86_400_000);
        assert_eq!(grace_ms(&["store.delete.delay.ms=299999"]), 0);
        assert_eq!(grace_ms(&["store.delete.delay.ms=0", "delete.topic.grace.ms=5000"]), 5_000);
        assert_eq!(grace_ms(&["delete.topic.grace.ms=0"]), 0);
        assert!(error(&["delete.topic.grace.ms=-1"]).contains("delete.topic.grace.ms"));
    }

    #[test]
    fn points_are_kept_only_with_a_journal() {
        let journal = |options: &[&str]| settings(options).expect("valid").storage.expect("a broker").journal;
        assert_eq!((journal(&[]).keep_ms, journal(&[]).undo_ms), (0, 86_400_000));
        assert_eq!(journal(&["store.delete.delay.ms=0"]).undo_ms, 0);
        let refusal = error(&["store.journal.enable=false", "store.journal.keep.ms=1"]);
        assert!(refusal.contains("store.journal.keep.ms") && refusal.contains("store.journal.enable"));
    }
}
