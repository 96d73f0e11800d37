//! Interprets the attributes of an entry. Times are Unix times in seconds. Pure.

use std::time::UNIX_EPOCH;

use ldap3::SearchEntry;

/// The seconds from 1601, the epoch of Active Directory, to 1970.
const WINDOWS_EPOCH: i64 = 11_644_473_600;
/// Failures older than this no longer count towards a lockout in the usual policies.
const FAILURE_PERIOD: i64 = 3_600;

pub(crate) const MODIFIED: &str = "modifyTimestamp";
/// The names in OpenLDAP, Active Directory, 389 Directory Server and FreeIPA. A server ignores those that it does not know.
const CHANGED: [&str; 4] = ["pwdChangedTime", "pwdLastSet", "pwdUpdateTime", "krbLastPwdChange"];
const FAILED: [&str; 4] = ["pwdFailureTime", "badPasswordTime", "retryCountResetTime", "krbLastFailedAuth"];
const FAILURES: [&str; 3] = ["badPwdCount", "passwordRetryCount", "krbLoginFailedCount"];

/// What an entry reveals about its password.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PasswordState {
    pub(crate) changed: Option<i64>,
    /// The last change of any attribute.
    pub(crate) modified: Option<i64>,
    /// The recent failed binds, by all of the directory's clients.
    pub(crate) failures: i64,
    pub(crate) last_failure: Option<i64>,
    /// Only OpenLDAP needs this. The other servers report a lock in the result of a bind.
    pub(crate) is_locked: bool,
}

impl PasswordState {
    pub(crate) fn attributes() -> Vec<&'static str> {
        [&CHANGED[..], &FAILED, &FAILURES, &[MODIFIED, "pwdAccountLockedTime"]].concat()
    }

    pub(crate) fn of(entry: &SearchEntry, now: i64) -> Self {
        let failed = FAILED.iter().flat_map(|name| values(entry, name)).filter_map(|text| parse_time(text));
        let recent = failed.clone().filter(|at| now - at < FAILURE_PERIOD).count() as i64;
        let counter = FAILURES.iter().find_map(|name| number(entry, name));
        Self {
            changed: CHANGED.iter().find_map(|name| time(entry, name)),
            modified: time(entry, MODIFIED),
            failures: counter.filter(|_| recent > 0).unwrap_or(recent),
            last_failure: failed.max(),
            is_locked: !values(entry, "pwdAccountLockedTime").is_empty(),
        }
    }

    /// A server keeps a limited number of failures, so their number alone does not show a new one.
    pub(crate) fn has_failed_since(&self, earlier: &Self) -> bool {
        (self.last_failure, self.failures) > (earlier.last_failure, earlier.failures)
    }
}

/// Attribute names are case-insensitive.
pub(crate) fn values<'a>(entry: &'a SearchEntry, attribute: &str) -> &'a [String] {
    entry
        .attrs
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(attribute))
        .map_or(&[], |(_, values)| values)
}

pub(crate) fn number(entry: &SearchEntry, attribute: &str) -> Option<i64> {
    values(entry, attribute).first()?.parse().ok()
}

pub(crate) fn time(entry: &SearchEntry, attribute: &str) -> Option<i64> {
    parse_time(values(entry, attribute).first()?)
}

/// Parses a Generalized Time (RFC 4517) without its fraction, or Active Directory's count of 100 ns, in which 0 means "not set".
fn parse_time(text: &str) -> Option<i64> {
    if let Ok(ticks) = text.parse::<i64>() {
        return (ticks > 0).then_some(ticks / 10_000_000 - WINDOWS_EPOCH);
    }
    let (local, zone) = text.split_at(text.find(['Z', '+', '-']).filter(|_| text.is_ascii())?);
    let digits = format!("{:0<14}", local.split(['.', ',']).next()?);
    let [year, month, day, hour, minute, second] =
        [0..4, 4..6, 6..8, 8..10, 10..12, 12..14].map(|at| &digits[at]);
    if year < "1970" {
        return Some(0);
    }
    let local = humantime::parse_rfc3339(&format!("{year}-{month}-{day}T{hour}:{minute}:{second}Z")).ok()?;
    let offset = if zone == "Z" { 0 } else { i64::from(format!("{zone:0<5}").parse::<i16>().ok()?) };
    Some(local.duration_since(UNIX_EPOCH).ok()?.as_secs() as i64 - offset / 100 * 3_600 - offset % 100 * 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_all_formats() {
        for text in [
            "19700102000000Z",
            "19700102000000.5Z",
            "1970010202+02",
            "197001012230-0130",
            "116445600000000000",
        ] {
            assert_eq!(parse_time(text), Some(86_400), "{text}");
        }
        assert_eq!(["0", "", "197ä0102Z", "20271301000000Z"].map(parse_time), [None; 4]);
    }
}
