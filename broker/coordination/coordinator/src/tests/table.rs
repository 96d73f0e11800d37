//! A minimal shard: a table of strings.

use std::{collections::BTreeMap, sync::Arc};

use aquifer_image::Image;

use crate::{Effect, Effects, Event, LogRecord, Now, Refusal, Replayed, ReplyId, SchemaError, Shard, Slice};

/// The prefix of keys whose type an older release does not know.
pub(super) const NEW_TYPE: &str = "new";
/// A value that an older release cannot decode.
pub(super) const NEW_FORMAT: &str = "version 2";

pub(super) type Rows = BTreeMap<String, String>;

/// Sets a key, or deletes it if there is no value.
pub(super) struct Put(pub(super) String, pub(super) Option<String>);

impl Put {
    fn record(&self) -> LogRecord {
        LogRecord::new(self.0.clone().into(), self.1.clone().map(Into::into))
    }
}

pub(super) struct Table {
    pub(super) rows: Rows,
    pub(super) is_older_release: bool,
}

impl Table {
    fn put(&mut self, Put(key, value): Put) {
        match value {
            Some(value) => self.rows.insert(key, value),
            None => self.rows.remove(&key),
        };
    }
}

impl Shard for Table {
    type Request = Put;
    /// The end offset of the write.
    type Response = Result<i64, Refusal>;
    type Query = ();
    type View = Rows;
    type After = (ReplyId, Put);

    fn replay(&mut self, record: &LogRecord, _: Now) -> Result<Replayed, SchemaError> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (key, value) = (text(&record.key), record.value.as_deref().map(text));
        if self.is_older_release && key.starts_with(NEW_TYPE) {
            return Ok(Replayed::Unknown);
        }
        if self.is_older_release && value.as_deref() == Some(NEW_FORMAT) {
            return Err(SchemaError::Invalid { what: "value", at: 0 });
        }
        self.put(Put(key, value));
        Ok(Replayed::Known)
    }

    fn loaded(&mut self, _: &Arc<Image>, _: Now) -> Effects<Self> {
        Vec::new()
    }

    fn topics_changed(&mut self, _: &Arc<Image>, _: &Arc<Image>, _: Now) -> Effects<Self> {
        Vec::new()
    }

    fn apply(&mut self, event: Event<Put>, _: Now) -> Effects<Self> {
        vec![Effect::Write { records: vec![event.request.record()], after: (event.reply, event.request) }]
    }

    fn run_query(&self, (): (), _: Now) -> Rows {
        self.rows.clone()
    }

    fn shares_batch(request: &Put) -> bool {
        request.1.is_some()
    }

    fn written(&mut self, (to, put): Self::After, response: Result<i64, Refusal>, _: Now) -> Effects<Self> {
        if response.is_ok() {
            self.put(put);
        }
        vec![Effect::Reply { to, response }]
    }

    fn next_ms(&self) -> Option<i64> {
        None
    }

    fn tick(&mut self, _: Now) -> Effects<Self> {
        Vec::new()
    }

    fn live_bytes(&self) -> usize {
        self.rows.iter().map(|(key, value)| key.len() + value.len()).sum()
    }

    /// One key at a time, so that a checkpoint has several slices.
    fn slice(&self, after: Option<&str>, _: usize) -> Slice {
        let next = self.rows.iter().find(|(key, _)| Some(key.as_str()) > after);
        let next = next.map(|(key, value)| Put(key.clone(), Some(value.clone())));
        Slice { records: next.iter().map(Put::record).collect(), last: next.map(|put| put.0) }
    }
}
