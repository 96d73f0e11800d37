//! The exchange: clients write to one topic for each codec, and all clients must read the same records from it.

use super::client::Client;
use super::topic::{Record, fixture, records_of};

pub(crate) const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// Each writer sends this many records to a topic.
const RECORDS: usize = 3;

pub(crate) fn topic(codec: &str) -> String {
    format!("exchange-{codec}")
}

/// The clients that write: of consecutive releases with the same format and codecs, the first and the last.
pub(crate) fn writers(clients: &[Client]) -> Vec<&Client> {
    let alike = |a: &Client, b: &Client| (a.library, a.format, &a.codecs) == (b.library, b.format, &b.codecs);
    let ends = clients.chunk_by(alike).flat_map(|run| [run.first(), run[1..].last()]);
    ends.flatten().collect()
}

/// The contents of the topics, as the fixture has read them.
#[derive(Debug)]
pub(crate) struct Exchange(String);

impl Exchange {
    /// Appends the value `end` to each topic, and reads the topics.
    pub(crate) async fn seal(bootstrap: &str) -> Self {
        Self(fixture("seal", bootstrap, &CODECS.map(topic)).await)
    }

    /// Checks that the topics have the writer's records once and in order, with a timestamp if its format has one.
    pub(crate) fn check_writer(&self, writer: &Client) -> Result<(), String> {
        let prefix = format!("{}/", writer.name());
        let expected: Vec<_> = (0..RECORDS)
            .map(|key| (key.to_string(), format!("{prefix}{key}/{}", "x".repeat(100)), writer.format > 0))
            .collect();
        writer.codecs.iter().try_for_each(|codec| {
            let records = records_of(&topic(codec), &self.0);
            let own = records.iter().filter(|record| record.value.starts_with(&prefix));
            let found: Vec<_> = own
                .map(|record| (record.key.to_owned(), record.value.to_owned(), record.timestamp.is_some()))
                .collect();
            if found == expected {
                Ok(())
            } else {
                Err(format!("with the codec {codec}, it wrote {found:?}"))
            }
        })
    }

    /// Checks that a driver's output has the same offsets, keys and values, and the same timestamps if its format has them.
    pub(crate) fn check_reader(&self, reader: &Client, output: &str) -> Result<(), String> {
        reader.readable_codecs().iter().map(|codec| topic(codec)).try_for_each(|topic| {
            let expected: Vec<_> = records_of(&topic, &self.0)
                .into_iter()
                .map(|record| Record { timestamp: record.timestamp.filter(|_| reader.format > 0), ..record })
                .collect();
            let found = records_of(&topic, output);
            match (0..found.len().max(expected.len())).find(|at| found.get(*at) != expected.get(*at)) {
                None => Ok(()),
                Some(at) => {
                    Err(format!("{topic}: returned {:?}, expected {:?}", found.get(at), expected.get(at)))
                }
            }
        })
    }
}
