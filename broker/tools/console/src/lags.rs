use std::collections::{HashMap, VecDeque};

/// The sampling interval of a group's lag.
pub(crate) const KEPT_EVERY_MS: i64 = 60_000;
/// The number of samples for each group: six hours.
const MOST_MOMENTS: usize = 360;
/// The maximum number of tracked groups. Further groups are omitted.
const MOST_GROUPS: usize = 1000;

/// The lag of each group over the last hours, with times in milliseconds since 1970.
#[derive(Debug, Default)]
pub struct Lags(HashMap<String, VecDeque<(i64, i64)>>);

impl Lags {
    /// Records the lag of each group at `now_ms`.
    pub fn add<'a>(&mut self, now_ms: i64, lags: impl IntoIterator<Item = (&'a str, i64)>) {
        let oldest = now_ms - KEPT_EVERY_MS * MOST_MOMENTS as i64;
        self.0.retain(|_, moments| moments.back().is_some_and(|(at, _)| *at > oldest));
        for (group, lag) in lags {
            if self.0.len() >= MOST_GROUPS && !self.0.contains_key(group) {
                continue;
            }
            let moments = self.0.entry(group.to_owned()).or_default();
            if moments.back().is_none_or(|(at, _)| now_ms - at >= KEPT_EVERY_MS) {
                moments.push_back((now_ms, lag));
                if moments.len() > MOST_MOMENTS {
                    moments.pop_front();
                }
            }
        }
    }

    /// The samples of a group, oldest first.
    pub fn of(&self, group: &str) -> Vec<(i64, i64)> {
        self.0.get(group).into_iter().flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lags_are_kept_for_six_hours_with_one_sample_per_minute() {
        let mut lags = Lags::default();
        for look in 0..MOST_MOMENTS as i64 * 12 {
            lags.add(look * 10_000, [("a", look)]);
        }
        let known = lags.of("a");
        assert_eq!(known.len(), MOST_MOMENTS);
        assert!(known.windows(2).all(|pair| pair[1].0 - pair[0].0 == KEPT_EVERY_MS), "{known:?}");
        assert!(lags.of("b").is_empty());
        // A group that is gone, or has another coordinator.
        lags.add(i64::MAX / 2, []);
        assert!(lags.of("a").is_empty());
    }

    #[test]
    fn groups_beyond_the_limit_are_left_out() {
        let mut lags = Lags::default();
        let names: Vec<String> = (0..MOST_GROUPS + 5).map(|number| number.to_string()).collect();
        lags.add(0, names.iter().map(|name| (name.as_str(), 1)));
        assert_eq!(lags.0.len(), MOST_GROUPS);
    }
}
