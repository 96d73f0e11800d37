//! Tracks the recently throttled consumers. Only throttled requests update this table.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_access::Quota;

use super::Client;

/// The clients that are remembered.
const MAX_CLIENTS: usize = 10_000;
/// A longer client id or user name is truncated.
const MAX_NAME_CHARS: usize = 256;
/// A client is forgotten this long after its last pause has ended.
const REMEMBERED_MS: i64 = 60_000;
/// Pauses lose half of their weight when the measurement becomes longer than this.
const MAX_WINDOW_MS: i64 = 120_000;
/// The minimum interval between two searches for clients that can be forgotten.
const SWEEP_MS: i64 = 1000;

/// A client that had to pause because of one quota.
#[derive(Clone, Debug, PartialEq)]
pub struct ThrottledClient {
    /// The client id of its requests.
    pub client_id: String,
    /// The name of its user.
    pub user: String,
    /// Kafka's name for the quota.
    pub quota: &'static str,
    /// The value of the quota.
    pub limit: f64,
    /// The share of the time since its first recent pause that it had to pause, from 0 to 1.
    pub paused_share: f64,
}

#[derive(Debug)]
struct Pauses {
    limit: f64,
    since_ms: i64,
    until_ms: i64,
    paused_ms: i64,
}

/// All times are on the monotonic clock of the quotas.
#[derive(Debug, Default)]
pub(super) struct Throttling {
    /// By client id, user and quota.
    clients: BTreeMap<(String, String, &'static str), Pauses>,
    swept_ms: i64,
    /// When a pause was last omitted because the table was full.
    overflowed_ms: Option<i64>,
}

impl Throttling {
    /// Notes that a client has to pause for `pause_ms` from now on.
    pub(super) fn note(&mut self, client: Client<'_>, quota: Quota, limit: f64, pause_ms: i64, now_ms: i64) {
        if now_ms - self.swept_ms >= SWEEP_MS {
            self.clients.retain(|_, pauses| now_ms - pauses.until_ms < REMEMBERED_MS);
            self.swept_ms = now_ms;
        }
        let key = (truncated(client.client_id), truncated(client.user), quota.name());
        if self.clients.len() >= MAX_CLIENTS && !self.clients.contains_key(&key) {
            self.overflowed_ms = Some(now_ms);
            return;
        }
        let new = Pauses { limit, since_ms: now_ms, until_ms: now_ms, paused_ms: 0 };
        let pauses = self.clients.entry(key).or_insert(new);
        // The pauses of concurrent requests overlap.
        let until_ms = now_ms.saturating_add(pause_ms).max(pauses.until_ms);
        pauses.paused_ms += until_ms - pauses.until_ms.max(now_ms);
        (pauses.limit, pauses.until_ms) = (limit, until_ms);
        if now_ms - pauses.since_ms > MAX_WINDOW_MS {
            pauses.since_ms += (until_ms - pauses.since_ms) / 2;
            pauses.paused_ms /= 2;
        }
    }

    /// The recently throttled clients with one of these ids, and whether the list is certain to be complete.
    pub(super) fn of(&self, client_ids: &[String], now_ms: i64) -> (Vec<ThrottledClient>, bool) {
        let wanted: BTreeSet<String> = client_ids.iter().map(|id| truncated(id)).collect();
        let recent = self.clients.iter().filter(|(_, pauses)| now_ms - pauses.until_ms < REMEMBERED_MS);
        let found = recent.filter(|((id, ..), _)| wanted.contains(id)).map(|((id, user, quota), pauses)| {
            let window_ms = (now_ms.max(pauses.until_ms) - pauses.since_ms).max(1);
            let paused_share = (pauses.paused_ms as f64 / window_ms as f64).min(1.0);
            ThrottledClient {
                client_id: id.clone(),
                user: user.clone(),
                quota,
                limit: pauses.limit,
                paused_share,
            }
        });
        (found.collect(), self.overflowed_ms.is_none_or(|at_ms| now_ms - at_ms >= REMEMBERED_MS))
    }
}

fn truncated(name: &str) -> String {
    name.chars().take(MAX_NAME_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(table: &mut Throttling, client_id: &str, pause_ms: i64, now_ms: i64) {
        table.note(Client { user: "ann", client_id }, Quota::Fetched, 100.0, pause_ms, now_ms);
    }

    #[test]
    fn overlapping_pauses_count_once_and_are_forgotten() {
        let (mut table, ids) = (Throttling::default(), ["app".to_owned()]);
        note(&mut table, "app", 1000, 0);
        note(&mut table, "app", 1500, 500);
        note(&mut table, "other", 1000, 500);
        let (found, is_complete) = table.of(&ids, 4000);
        assert_eq!((found.len(), found[0].paused_share, is_complete), (1, 0.5, true));
        assert!(table.of(&ids, 2000 + REMEMBERED_MS).0.is_empty());
    }

    #[test]
    fn a_full_table_reports_that_it_is_incomplete() {
        let mut table = Throttling::default();
        (0..=MAX_CLIENTS).for_each(|number| note(&mut table, &number.to_string(), 10, 0));
        assert_eq!((table.clients.len(), table.of(&[], 0).1), (MAX_CLIENTS, false));
        note(&mut table, "later", 10, 2 * REMEMBERED_MS);
        assert_eq!((table.clients.len(), table.of(&[], 2 * REMEMBERED_MS).1), (1, true));
    }
}
