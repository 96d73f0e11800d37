//! Reads whole partitions of the restored cluster with `read_committed`.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_partition::{ReadError, ReadRequest, ReadResult};
use aquifer_record::Records;
use tokio::time::Instant;

use crate::clients::{BatchKind, RecordId, back_off, call, classify};
use crate::world::World;

const READ_BYTES: usize = 64 << 10;

/// A partition from its start to its high watermark.
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) start: i64,
    pub(crate) high_watermark: i64,
    /// The committed records by offset.
    pub(crate) records: BTreeMap<i64, Record>,
    /// The offsets of the transaction markers.
    pub(crate) markers: Vec<i64>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Record {
    pub(crate) id: RecordId,
    /// The last eight bytes of its key.
    pub(crate) key: Option<u64>,
}

impl Record {
    pub(crate) fn of(record: &aquifer_record::Record) -> Result<Self, String> {
        let id =
            record.value.as_deref().and_then(RecordId::parse).ok_or("a value is not one that was sent")?;
        let key = record.key.as_deref().and_then(|key| key.last_chunk::<8>());
        Ok(Self { id, key: key.map(|key| u64::from_be_bytes(*key)) })
    }
}

impl Log {
    /// Reads a partition. Fails if it is damaged, or if its high watermark is not reached within `limit`.
    pub(crate) async fn read(
        world: &World,
        topic: &str,
        index: i32,
        limit: Duration,
    ) -> Result<Self, String> {
        let deadline = Instant::now() + limit;
        let (mut log, mut next, mut obstacle) = (Self::default(), 0, "no leader responds".to_owned());
        while Instant::now() < deadline {
            let image = world.newest_image();
            let leader =
                image.and_then(|image| image.partition(image.topic_by_name(topic)?.id, index)?.leader);
            let answer = call(world, leader.unwrap_or_else(|| world.any_node()), |process| async move {
                let request = ReadRequest { read_committed: true, ..ReadRequest::new(next, READ_BYTES) };
                Some(process.partitions.get_by_name(topic, index).ok()?.read(&request).await)
            });
            let before = next;
            match answer.await.ok().flatten() {
                Some(Ok(result)) => {
                    let stable = result.last_stable_offset;
                    next = log.add(result)?.unwrap_or(next);
                    if next >= log.high_watermark {
                        return Ok(log);
                    }
                    obstacle = match stable < log.high_watermark {
                        true => format!("a transaction hangs at offset {stable}"),
                        false => "the responses are empty".to_owned(),
                    };
                }
                Some(Err(ReadError::OutOfRange { log_start_offset, .. })) if log_start_offset > next => {
                    next = log_start_offset;
                }
                Some(Err(error @ (ReadError::OutOfRange { .. } | ReadError::Damaged(_)))) => {
                    return Err(format!("offset {next} cannot be read: {error}"));
                }
                Some(Err(error)) => obstacle = error.to_string(),
                None => {}
            }
            if next == before {
                back_off(world).await;
            }
        }
        Err(format!("offset {next} cannot be read within {limit:?}: {obstacle}"))
    }

    /// Adds a response, and returns the offset after its last batch.
    fn add(&mut self, result: ReadResult) -> Result<Option<i64>, String> {
        (self.start, self.high_watermark) = (result.log_start_offset, result.high_watermark);
        let mut next = None;
        for (kind, header, batch) in classify(result.records, result.aborted.unwrap_or_default())? {
            next = Some(header.end_offset());
            match kind {
                BatchKind::Marker => self.markers.push(header.last_offset()),
                BatchKind::Aborted => {}
                BatchKind::Committed => {
                    for record in Records::new(&batch).map_err(|error| error.to_string())? {
                        let record = record.map_err(|error| error.to_string())?;
                        self.records.insert(record.offset, Record::of(&record)?);
                    }
                }
            }
        }
        Ok(next)
    }
}
