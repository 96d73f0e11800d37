//! The values of `share.auto.offset.reset`.

const NANOS_PER_SECOND: i128 = 1_000_000_000;
const NANOS_PER_MS: i128 = 1_000_000;
const FRACTION_DIGITS: usize = 9;

/// Where a share group starts in a partition for which it has no state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoOffsetReset {
    /// At the end of the log.
    Latest,
    /// At the start of the log.
    Earliest,
    /// At the first record that is at most this many milliseconds old. The number is not negative.
    ByDuration(i64),
}

impl AutoOffsetReset {
    /// Parses `latest`, `earliest` or `by_duration:PnDTnHnMn.nS`.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            _ => {
                let nanos = duration_nanos(text.strip_prefix("by_duration:")?).filter(|nanos| *nanos >= 0)?;
                Some(Self::ByDuration(i64::try_from(nanos / NANOS_PER_MS).unwrap_or(i64::MAX)))
            }
        }
    }
}

/// Parses an ISO 8601 duration as Java does: the case is ignored, and the whole duration and each of its parts can have a sign.
fn duration_nanos(text: &str) -> Option<i128> {
    let text = text.to_ascii_uppercase();
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let parts = text.strip_prefix(['+', '-']).unwrap_or(&text).strip_prefix('P')?;
    let (mut date, mut time) = match parts.split_once('T') {
        Some((_, "")) => return None,
        Some(halves) => halves,
        None if parts.is_empty() => return None,
        None => (parts, ""),
    };
    let minutes = take(&mut date, 'D')? * 24 * 60 + take(&mut time, 'H')? * 60 + take(&mut time, 'M')?;
    let nanos = if time.is_empty() { 0 } else { seconds_as_nanos(time.strip_suffix('S')?)? };
    date.is_empty().then_some(sign * (minutes * 60 * NANOS_PER_SECOND + nanos))
}

/// Removes the leading number with this unit from `text`. The number is 0 if the unit does not occur.
fn take(text: &mut &str, unit: char) -> Option<i128> {
    let Some((number, rest)) = text.split_once(unit) else { return Some(0) };
    *text = rest;
    number.parse::<i64>().ok().map(i128::from)
}

fn seconds_as_nanos(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    if fraction.len() > FRACTION_DIGITS || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction: i128 = format!("{fraction:0<FRACTION_DIGITS$}").parse().ok()?;
    let sign = if whole.starts_with('-') { -1 } else { 1 };
    Some(i128::from(whole.parse::<i64>().ok()?) * NANOS_PER_SECOND + sign * fraction)
}
