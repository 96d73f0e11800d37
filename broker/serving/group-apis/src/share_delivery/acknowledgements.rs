//! Validates and applies the acknowledgements of a ShareFetch or ShareAcknowledge request.

use std::collections::BTreeMap;

use aquifer_access::Operation;
use aquifer_server::handler::{ApiError, Call};
use aquifer_shares::{AckTicket, AckType, Acknowledgement, DeliveryRules, Shares};

use super::PartitionKey;
use super::errors::{api_error, invalid};
use super::sessions::Member;

/// The most ranges that a request may acknowledge in one partition. No window has this many records in flight.
const MAX_RANGES: usize = 32 << 10;

/// An acknowledgement batch of a request: the first and last offset, and one type for all offsets or one for each.
pub(crate) type WireBatch<'a> = (i64, i64, &'a [i8]);

/// The acknowledgements of a request, which have taken effect and wait to become durable.
#[derive(Default)]
pub(crate) struct PendingAcks(BTreeMap<PartitionKey, Result<Option<AckTicket>, ApiError>>);

/// The outcome of a request's acknowledgements for each of its partitions.
pub(crate) type AckResults = BTreeMap<PartitionKey, Result<(), ApiError>>;

impl PendingAcks {
    /// `may_renew` is the request's `IsRenewAck`.
    pub(crate) fn apply<'a>(
        call: &Call,
        shares: &Shares,
        (member, rules): (&Member, &DeliveryRules),
        may_renew: bool,
        partitions: impl Iterator<Item = (PartitionKey, impl Iterator<Item = WireBatch<'a>>)>,
    ) -> Self {
        // The result of a partition that is named twice must cover both entries.
        let mut requested: BTreeMap<PartitionKey, Vec<WireBatch<'a>>> = BTreeMap::new();
        partitions.for_each(|(key, batches)| requested.entry(key).or_default().extend(batches));
        let image = call.image();
        let apply = |(topic, index): PartitionKey, batches: &[WireBatch<'_>]| {
            call.topic_by_id(&image, topic, Operation::Read)?;
            let acknowledgements = parse(batches, may_renew)?;
            if batches.is_empty() && image.partition(topic, index).is_some() {
                return Ok(None);
            }
            let share = shares.get(&member.group_id, topic, index).map_err(api_error)?;
            share.acknowledge(&member.id, &acknowledgements, rules).map(Some).map_err(api_error)
        };
        Self(requested.into_iter().map(|(key, batches)| (key, apply(key, &batches))).collect())
    }

    /// The number of partitions.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Waits until each acknowledgement is durable or has failed. Their writes are already in progress.
    pub(crate) async fn durable(self) -> AckResults {
        let mut results = AckResults::new();
        for (key, pending) in self.0 {
            let result = match pending {
                Ok(Some(ticket)) => ticket.wait().await.map_err(api_error),
                other => other.map(drop),
            };
            results.insert(key, result);
        }
        results
    }
}

/// Converts the batches of one partition to ranges of one type each.
fn parse(batches: &[WireBatch<'_>], may_renew: bool) -> Result<Vec<Acknowledgement>, ApiError> {
    let mut parsed: Vec<Acknowledgement> = Vec::new();
    for &(first, last, types) in batches {
        let previous_end = parsed.last().map_or(0, |previous| previous.offsets.end);
        if first < previous_end || first > last || last == i64::MAX {
            return Err(invalid("The offsets of the acknowledgements must ascend and must not overlap."));
        }
        let offsets = last - first + 1;
        if types.len() != 1 && i64::try_from(types.len()) != Ok(offsets) {
            return Err(invalid("An acknowledgement batch must have one type, or one type for each offset."));
        }
        let mut start = first;
        for run in types.chunk_by(|a, b| a == b) {
            let kind = match run[0] {
                0 => AckType::Gap,
                1 => AckType::Accept,
                2 => AckType::Release,
                3 => AckType::Reject,
                4 if may_renew => AckType::Renew,
                4 => return Err(invalid("Renewing a lock requires version 2 and IsRenewAck.")),
                other => return Err(invalid(format!("{other} is not an acknowledgement type."))),
            };
            let end = start + if types.len() == 1 { offsets } else { run.len() as i64 };
            let is_full = parsed.len() >= MAX_RANGES;
            match parsed.last_mut() {
                Some(previous) if previous.kind == kind && previous.offsets.end == start => {
                    previous.offsets.end = end;
                }
                _ if is_full => {
                    return Err(invalid(format!(
                        "A partition can have at most {MAX_RANGES} acknowledged ranges."
                    )));
                }
                _ => parsed.push(Acknowledgement { offsets: start..end, kind }),
            }
            start = end;
        }
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_for_each_offset_become_ranges() {
        let parsed =
            parse(&[(3, 6, &[1, 1, 2, 1]), (7, 99, &[1]), (200, 200, &[4])], true).expect("it is valid");
        let ranges: Vec<_> = parsed.into_iter().map(|one| (one.offsets, one.kind)).collect();
        use AckType::{Accept, Release, Renew};
        assert_eq!(ranges, [(3..5, Accept), (5..6, Release), (6..100, Accept), (200..201, Renew)]);
    }

    #[test]
    fn malformed_batches_are_rejected() {
        let cases: [&[WireBatch<'_>]; 8] = [
            &[(5, 4, &[1])],
            &[(-2, 4, &[1])],
            &[(0, i64::MAX, &[1])],
            &[(0, 4, &[1]), (4, 5, &[1])],
            &[(0, 4, &[])],
            &[(0, 4, &[1, 1])],
            &[(0, 4, &[5])],
            &[(0, 4, &[4])],
        ];
        for batches in cases {
            assert!(parse(batches, false).is_err(), "{batches:?}");
        }
    }
}
