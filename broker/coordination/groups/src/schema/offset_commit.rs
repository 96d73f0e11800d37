use aquifer_coordinator::{LogRecord, Reader, SchemaError, Writer};
use aquifer_image::Level;
use aquifer_types::TopicId;
use bytes::Bytes;

const TOPIC_ID_TAG: u32 = 0;

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OffsetCommitValue {
    /// The id of the topic. It is unknown if the record has neither version 4 nor the header.
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) offset: i64,
    /// -1 if unknown.
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: String,
    pub(crate) commit_timestamp_ms: i64,
    /// Set by clients that ask for their own retention; only version 1 has it.
    pub(crate) expire_timestamp_ms: Option<i64>,
}

impl OffsetCommitValue {
    /// The releases of these levels ignore the header. Without the id, they could apply an offset to a later topic of the same name.
    pub(crate) fn needs_id_in_value(level: Level) -> bool {
        (Level::FEATURES..Level::INTEGRITY).contains(&level)
    }

    pub(crate) fn encode(&self, level: Level) -> Bytes {
        let mut out = Writer::default();
        if let Some(expire_timestamp_ms) = self.expire_timestamp_ms {
            // The only version with an expiry.
            out.int16(1);
            out.int64(self.offset);
            out.string(&self.metadata);
            out.int64(self.commit_timestamp_ms);
            out.int64(expire_timestamp_ms);
            return out.finish();
        }
        let needs_id_in_value = Self::needs_id_in_value(level);
        out.int16(if needs_id_in_value { 4 } else { 3 });
        out.int64(self.offset);
        out.int32(self.leader_epoch);
        if !needs_id_in_value {
            out.string(&self.metadata);
            out.int64(self.commit_timestamp_ms);
            return out.finish();
        }
        out.compact_string(&self.metadata);
        out.int64(self.commit_timestamp_ms);
        match self.topic_id {
            Some(topic_id) => {
                let mut field = Writer::default();
                field.uuid(topic_id.0);
                out.tagged_fields([(TOPIC_ID_TAG, field)]);
            }
            None => out.tagged_fields([]),
        }
        out.finish()
    }

    /// Returns `None` for a tombstone.
    pub(crate) fn of_record(record: &LogRecord) -> Result<Option<Self>, SchemaError> {
        let value = record.value.as_deref().map(Self::decode).transpose()?;
        Ok(value.map(|value| Self { topic_id: value.topic_id.or(record.topic_id), ..value }))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, SchemaError> {
        let mut reader = Reader::new("OffsetCommitValue", bytes);
        let version = reader.int16()?;
        if !(0..=4).contains(&version) {
            return Err(reader.unknown_version(version));
        }
        let offset = reader.int64()?;
        let leader_epoch = if version >= 3 { reader.int32()? } else { -1 };
        let metadata = if version >= 4 { reader.compact_string()? } else { reader.string()? };
        let commit_timestamp_ms = reader.int64()?;
        let expire_timestamp_ms =
            if version == 1 { Some(reader.int64()?).filter(|at| *at != -1) } else { None };
        let mut topic_id = None;
        if version >= 4 {
            reader.tagged_fields(|tag, field| {
                if tag == TOPIC_ID_TAG {
                    topic_id = Some(field.uuid()?).filter(|id| !id.is_nil()).map(TopicId);
                }
                Ok(())
            })?;
        }
        Ok(Self { topic_id, offset, leader_epoch, metadata, commit_timestamp_ms, expire_timestamp_ms })
    }
}
