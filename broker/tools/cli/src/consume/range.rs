//! Where `aquifer consume` starts and stops.

use std::collections::BTreeMap;
use std::str::FromStr;

use aquifer_kafka_client::{At, Client, ClientError, TopicPartition, When, time_text};
use aquifer_runtime::Clock;
use clap::Args;

use crate::output::{warn, warn_about};
use crate::units;

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

const EXPECTED: &str = "expected START, START:END or :END; START is start, end, an offset, a negative count or @TIME, and \
                        END is end, an offset or @TIME";

#[derive(Debug, Args)]
pub(super) struct RangeArgs {
    /// Start at the earliest offset. Default: consume only new records.
    #[arg(long, conflicts_with = "from_time")]
    from_beginning: bool,
    /// Where to start, and optionally where to exit, in each partition. START is `start`, `end`, an offset, a negative number
    /// (-5 reads the last five records) or @TIME. END is `end`, an offset or @TIME, and is exclusive. `:END` starts at the
    /// earliest offset.
    #[arg(long = "offset", short, value_name = "START[:END]", allow_hyphen_values = true)]
    offsets: Vec<Bounds>,
    /// Start at the first record at or after this time: a timestamp (2026-01-31T18:30:00Z), an age (2h), or milliseconds
    /// since the Unix epoch.
    #[arg(long, value_name = "TIME")]
    from_time: Option<When>,
    /// Exit before the first record at or after this time. Without a start, begins at the earliest offset.
    #[arg(long, value_name = "TIME")]
    until_time: Option<When>,
    /// Exit at the current end of the partitions instead of waiting for new records.
    #[arg(long)]
    until_end: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Earliest,
    Latest,
    Offset(i64),
    /// This many offsets before the end.
    Last(i64),
    Time(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Latest,
    Offset(i64),
    Time(i64),
}

/// One value of `--offset`, in the spelling of rpk or of kcat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    start: Option<Start>,
    end: Option<End>,
}

impl FromStr for Bounds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(time) = text.strip_prefix("e@") {
            return Ok(Self { start: None, end: Some(End::Time(time_ms(time)?)) });
        }
        let error = match start(text) {
            Ok(start) => return Ok(Self { start: Some(start), end: None }),
            Err(error) => error,
        };
        // A timestamp contains colons too, so any colon can be the separator.
        let mut ranges = text.match_indices(':').filter_map(|(at, _)| range(&text[..at], &text[at + 1..]));
        ranges.next().ok_or(error)
    }
}

fn start(text: &str) -> Result<Start, String> {
    if let Some(time) = text.strip_prefix('@').or_else(|| text.strip_prefix("s@")) {
        return time_ms(time).map(Start::Time);
    }
    match text {
        "start" | "beginning" | "earliest" | "oldest" => Ok(Start::Earliest),
        "end" | "latest" | "newest" => Ok(Start::Latest),
        "stored" => Err("to start at the offsets of a group, use --group without --offset".to_owned()),
        _ => match units::number(text).map_err(|_| EXPECTED)? {
            offset @ 0.. => Ok(Start::Offset(offset)),
            count => Ok(Start::Last(count.saturating_neg())),
        },
    }
}

/// Parses the two sides of a colon. After `@START`, the end is a time also without its own `@`.
fn range(first: &str, last: &str) -> Option<Bounds> {
    let start = if matches!(first, "" | "@") { None } else { Some(start(first).ok()?) };
    let end = match (last, last.strip_prefix('@')) {
        ("", _) => None,
        ("end" | "latest" | "newest", _) => Some(End::Latest),
        (_, Some(time)) => Some(End::Time(time_ms(time).ok()?)),
        _ if first.starts_with('@') => {
            // rpk counts such a duration from the start, whereas all other durations are ages.
            let is_ambiguous = humantime::parse_duration(last).is_ok();
            if is_ambiguous {
                return None;
            }
            Some(End::Time(time_ms(last).ok()?))
        }
        _ => Some(End::Offset(units::offset(last).ok()?)),
    };
    (start.is_some() || end.is_some()).then_some(Bounds { start, end })
}

/// rpk writes an age with a minus sign.
fn time_ms(text: &str) -> Result<i64, String> {
    let age = text.strip_prefix('-').filter(|age| humantime::parse_duration(age).is_ok());
    let time = age.unwrap_or(text).parse().map(|When(ms)| ms);
    time.map_err(|error| format!("{error}; a range of times is @TIME:@TIME"))
}

/// The combination of all flags.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Range {
    start: Start,
    /// The first of these ends that a partition reaches applies.
    ends: Vec<End>,
}

impl RangeArgs {
    pub(super) fn range(&self) -> Result<Range, String> {
        let mut starts: Vec<_> = self.offsets.iter().filter_map(|bounds| bounds.start).collect();
        starts.extend(self.from_beginning.then_some(Start::Earliest));
        starts.extend(self.from_time.map(|When(ms)| Start::Time(ms)));
        let mut ends: Vec<_> = self.offsets.iter().filter_map(|bounds| bounds.end).collect();
        ends.extend(self.until_time.map(|When(ms)| End::Time(ms)));
        let start = match starts[..] {
            [] if ends.is_empty() => Start::Latest,
            [] => Start::Earliest,
            [start] => start,
            _ => {
                return Err(
                    "there are several starts; use one of --from-beginning, --from-time and --offset"
                        .to_owned(),
                );
            }
        };
        let is_reversed = |end: &End| match (start, *end) {
            (Start::Offset(start), End::Offset(end)) | (Start::Time(start), End::Time(end)) => end < start,
            _ => false,
        };
        if ends.iter().any(is_reversed) {
            return Err("the end is before the start".to_owned());
        }
        ends.extend(self.until_end.then_some(End::Latest));
        Ok(Range { start, ends })
    }
}

impl Range {
    /// Whether the start is a certain offset or time, instead of either end of a partition.
    pub(super) fn has_specific_start(&self) -> bool {
        !matches!(self.start, Start::Earliest | Start::Latest)
    }

    /// Whether it starts and ends at the current end of each partition.
    pub(super) fn is_empty(&self) -> bool {
        self.start == Start::Latest && self.ends.contains(&End::Latest)
    }

    /// The first offset to read from each partition of `latest`.
    pub(super) async fn starts(&self, client: &Client, latest: &Offsets) -> Result<Offsets, ClientError> {
        let places: Vec<_> = latest.keys().cloned().collect();
        match self.start {
            Start::Earliest => client.offsets(&places, At::Begin).await,
            Start::Latest => Ok(latest.clone()),
            Start::Time(ms) => client.offsets(&places, At::Time(ms)).await,
            Start::Offset(offset) => {
                let short: Vec<_> = places.iter().filter(|place| latest[*place] < offset).collect();
                warn_about(
                    &format!("these partitions end before offset {offset}, so they are read from their end"),
                    &short,
                );
                Ok(latest.iter().map(|(place, latest)| (place.clone(), offset.min(*latest))).collect())
            }
            Start::Last(count) => {
                let mut starts = client.offsets(&places, At::Begin).await?;
                for (place, start) in &mut starts {
                    *start = latest[place].saturating_sub(count).max(*start);
                }
                Ok(starts)
            }
        }
    }

    /// The offset before which each partition of `latest` ends; `None` if the command waits for new records.
    pub(super) async fn ends(
        &self,
        client: &Client,
        latest: &Offsets,
    ) -> Result<Option<Offsets>, ClientError> {
        if self.ends.is_empty() {
            return Ok(None);
        }
        let places: Vec<_> = latest.keys().cloned().collect();
        let mut ends: Offsets = places.iter().map(|place| (place.clone(), i64::MAX)).collect();
        for end in &self.ends {
            match *end {
                End::Latest => lower(&mut ends, |place| latest[place]),
                End::Offset(offset) => lower(&mut ends, |_| offset),
                End::Time(ms) => {
                    if ms > Clock::system().wall_ms() {
                        let time = time_text(ms);
                        warn(&format!("{time} is in the future; the command does not wait for new records"));
                    }
                    let at_time = client.offsets(&places, At::Time(ms)).await?;
                    lower(&mut ends, |place| at_time[place].min(latest[place]));
                }
            }
        }
        let short: Vec<_> = places.iter().filter(|place| latest[*place] < ends[*place]).collect();
        warn_about(
            "without --until-end, the command waits until these partitions reach the end offset",
            &short,
        );
        Ok(Some(ends))
    }
}

fn lower(ends: &mut Offsets, limit: impl Fn(&TopicPartition) -> i64) {
    for (place, end) in ends {
        *end = limit(place).min(*end);
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        range: RangeArgs,
    }

    fn parsed(line: &str) -> Result<Range, String> {
        let command = Command::try_parse_from(["consume"].into_iter().chain(line.split(' ')));
        command.map_err(|error| error.to_string())?.range.range()
    }

    #[test]
    fn the_spellings_of_rpk_and_kcat_are_understood() {
        let (from, until) = (Start::Time(1_700_000_000_000), End::Time(1_700_000_040_000));
        for (line, start, ends) in [
            ("-o start", Start::Earliest, vec![]),
            ("-o beginning --until-end", Start::Earliest, vec![End::Latest]),
            ("--until-end", Start::Latest, vec![End::Latest]),
            ("-o -5", Start::Last(5), vec![]),
            ("-o +5", Start::Offset(5), vec![]),
            ("-o 5:", Start::Offset(5), vec![]),
            ("-o :end", Start::Earliest, vec![End::Latest]),
            ("-o -5:end", Start::Last(5), vec![End::Latest]),
            ("-o 1\u{202f}000:2\u{202f}000", Start::Offset(1000), vec![End::Offset(2000)]),
            ("-o @2023-11-14T22:13:20", from, vec![]),
            ("-o @2023-11-14T22:13:20:2023-11-14T23:14+01:00", from, vec![until]),
            ("-o @1700000000000:@1700000040000", from, vec![until]),
            ("-o @:1700000040000", Start::Earliest, vec![until]),
            ("-o s@1700000000000 -o e@1700000040000", from, vec![until]),
            ("--from-time 1700000000000 --until-time 2023-11-14T22:14", from, vec![until]),
        ] {
            assert_eq!(parsed(line), Ok(Range { start, ends }), "{line}");
        }
        let ages = parsed("-o @-3h:-1h").expect("valid");
        let (Start::Time(start), [End::Time(end)]) = (ages.start, &ages.ends[..]) else { panic!("{ages:?}") };
        assert_eq!((end - start) / 3_600_000, 2);
    }

    #[test]
    fn a_doubtful_range_is_refused() {
        for (line, reason) in [
            ("-o first", "expected START"),
            ("-o :", "expected START"),
            ("-o 1:-1", "expected START"),
            ("-o stored", "--group"),
            ("-o @3h:1h", "@TIME:@TIME"),
            ("-o @1700000000", "in seconds"),
            ("-o 7:5", "before the start"),
            ("--from-time 1h --until-time 2h", "before the start"),
            ("-o 5 --from-beginning", "several starts"),
        ] {
            assert!(parsed(line).is_err_and(|error| error.contains(reason)), "{line}: {:?}", parsed(line));
        }
    }
}
