//! Reads SCRAM credentials from Kafka's files, because no API returns them. Pure.

use std::collections::BTreeMap;

use aquifer_image::ScramKeys;
use aquifer_record::{FetchedBatches, Records, varint};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf as _, Bytes};
use serde::{Deserialize, Serialize};

use crate::{Result, other};

/// The types of Kafka's metadata records that set and remove a credential.
const CREDENTIAL_RECORD: u32 = 11;
const REMOVAL_RECORD: u32 = 22;
/// Kafka neither creates nor accepts a credential with fewer iterations.
const MIN_ITERATIONS: u32 = 4096;
const MECHANISMS: [(&str, i8); 2] = [("SCRAM-SHA-256=", 1), ("SCRAM-SHA-512=", 2)];

/// One SCRAM credential of a user of the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramUser {
    /// The user's name.
    pub user: String,
    /// Kafka's number of the mechanism.
    pub mechanism: i8,
    /// The keys.
    pub keys: ScramKeys,
}

/// The credentials in the files that have been read so far.
#[derive(Debug, Default)]
pub struct ScramExport(BTreeMap<(String, i8), ScramKeys>);

impl ScramExport {
    /// Applies a snapshot or a segment of a KRaft metadata log, from offset `from` on. Returns whether its last batch is complete.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn read_metadata(&mut self, file: Bytes, from: i64) -> Result<bool> {
        let mut unread = file.len();
        for batch in FetchedBatches::new(file, from) {
            let (header, batch) = batch.map_err(other)?;
            unread = unread.saturating_sub(batch.len());
            header.verify(&batch).map_err(other)?;
            for record in Records::new(&batch).map_err(other)?.filter(|_| !header.is_control()) {
                let record = record.map_err(other)?;
                if let Some(value) = record.value.filter(|_| record.offset >= from) {
                    self.apply(value).ok_or_else(|| {
                        other(format!("the metadata record at offset {} is malformed", record.offset))
                    })?;
                }
            }
        }
        Ok(unread == 0)
    }

    /// A record has a frame version, its type and its version, and then its fields in the flexible encoding.
    fn apply(&mut self, mut record: Bytes) -> Option<()> {
        let [_, kind, _] =
            [varint::take_u32(&mut record)?, varint::take_u32(&mut record)?, varint::take_u32(&mut record)?];
        if kind != CREDENTIAL_RECORD && kind != REMOVAL_RECORD {
            return Some(());
        }
        let key = (String::from_utf8(field(&mut record)?).ok()?, record.try_get_i8().ok()?);
        if kind == REMOVAL_RECORD {
            self.0.remove(&key);
            return Some(());
        }
        let [salt, stored_key, server_key] = [field(&mut record)?, field(&mut record)?, field(&mut record)?];
        self.0
            .insert(key, ScramKeys { salt, stored_key, server_key, iterations: record.try_get_u32().ok()? });
        Some(())
    }

    /// Applies the output of `kafka-configs.sh --zookeeper … --describe --entity-type users`.
    ///
    /// # Errors
    /// A credential is incomplete, or belongs to no user. The error names the line, and quotes no key.
    pub fn read_description(&mut self, description: &str) -> Result<()> {
        for (line, number) in description.replace("\r\n", "\n").split(['\n', '\r']).zip(1_usize..) {
            self.read_line(line).map_err(|error| error.about(format_args!("line {number}")))?;
        }
        Ok(())
    }

    fn read_line(&mut self, line: &str) -> Result<()> {
        // Text that is pasted from a web page can have other spaces. In an intact line, they are part of the user's name.
        let respaced = Vec::from_iter(line.split_whitespace()).join(" ");
        let (user, configs) =
            user_and_configs(line).or_else(|| user_and_configs(&respaced)).unwrap_or_default();
        let mut found = 0;
        for (prefix, mechanism) in MECHANISMS {
            let Some((_, credential)) = configs.split_once(prefix) else { continue };
            if credential.starts_with("iterations=") && !credential.contains("salt=") {
                return Err(other(format!(
                    "the credential of user '{user}' has no keys; kafka-configs.sh prints them only with --zookeeper"
                )));
            }
            let keys = described_keys(credential).ok_or_else(|| {
                other(format!(
                    "the credential of user '{user}' is truncated or damaged: it needs salt, stored_key, server_key and at least \
                     {MIN_ITERATIONS} iterations; export the users again"
                ))
            })?;
            self.0.insert((user.to_owned(), mechanism), keys);
            found += 1;
        }
        if line.to_ascii_lowercase().matches("iterations=").count() > found {
            return Err(other(
                "cannot find the user or the mechanism of a credential; use the unchanged output of kafka-configs.sh, \
                        which has one line for each user",
            ));
        }
        Ok(())
    }

    /// The credentials, by user and mechanism.
    pub fn into_users(self) -> Vec<ScramUser> {
        self.0.into_iter().map(|((user, mechanism), keys)| ScramUser { user, mechanism, keys }).collect()
    }
}

fn user_and_configs(line: &str) -> Option<(&str, &str)> {
    line.split_once("user-principal '")?.1.rsplit_once("' are ")
}

/// Parses `salt=…,stored_key=…,server_key=…,iterations=…`, which other configs may follow.
fn described_keys(credential: &str) -> Option<ScramKeys> {
    let value = |name: &str| {
        credential.split(',').take(4).find_map(|part| part.trim().strip_prefix(name)?.strip_prefix('='))
    };
    let bytes = |name| STANDARD.decode(value(name)?).ok();
    let iterations = value("iterations")?.parse().ok().filter(|count| *count >= MIN_ITERATIONS)?;
    Some(ScramKeys {
        salt: bytes("salt")?,
        stored_key: bytes("stored_key")?,
        server_key: bytes("server_key")?,
        iterations,
    })
}

/// A string or a byte array, whose length is stored plus one.
fn field(bytes: &mut Bytes) -> Option<Vec<u8>> {
    let length = varint::take_u32(bytes)?.checked_sub(1)? as usize;
    (length <= bytes.len()).then(|| bytes.split_to(length).to_vec())
}

#[cfg(test)]
mod tests {
    use aquifer_record::{BatchBuilder, Compression, NewRecord};

    use super::*;

    #[test]
    fn later_metadata_records_replace_and_remove_credentials() {
        let set = |user: u8, salt: u8| [1, 11, 0, 2, user, 1, 2, salt, 2, 8, 2, 9, 0, 0, 16, 0, 0];
        let mut builder = BatchBuilder::new(Compression::None);
        for value in
            [&set(b'a', 1)[..], &set(b'b', 1), &[1, 2, 0, 0], &set(b'a', 2), &[1, 22, 0, 2, b'b', 1, 0]]
        {
            builder.push(NewRecord { value: Some(value), ..NewRecord::default() });
        }
        let mut export = ScramExport::default();
        let file = builder.build().freeze();
        assert_eq!(export.read_metadata(file.slice(..file.len() - 1), 0), Ok(false));
        assert_eq!(export.read_metadata(file, 0), Ok(true));
        let keys = ScramKeys { salt: vec![2], stored_key: vec![8], server_key: vec![9], iterations: 4096 };
        assert_eq!(export.into_users(), [ScramUser { user: "a".to_owned(), mechanism: 1, keys }]);
    }

    #[test]
    fn a_description_without_keys_is_rejected() {
        let mut export = ScramExport::default();
        let keys = "salt=AQ==,stored_key=Ag==,server_key=Aw==,iterations=4096";
        let line = format!(
            "Configs for user-principal 'a b' are SCRAM-SHA-512={keys},producer_byte_rate=1,SCRAM-SHA-256={keys}"
        );
        export.read_description(&format!("Warning: --zookeeper is deprecated\n{line}\n")).unwrap();
        let hidden = "SCRAM credential configs for user-principal 'c' are SCRAM-SHA-256=iterations=4096";
        assert!(export.read_description(hidden).unwrap_err().message.contains("--zookeeper"));
        let users: Vec<_> = export.into_users().into_iter().map(|it| (it.user, it.mechanism)).collect();
        assert_eq!(users, [("a b".to_owned(), 1), ("a b".to_owned(), 2)]);
    }

    const LINE: &str = "Configs for user-principal 'a b' are SCRAM-SHA-512=salt=AQ==,stored_key=Ag==,server_key=Aw==,iterations=4096";

    fn users(description: &str) -> Result<Vec<String>> {
        let mut export = ScramExport::default();
        export.read_description(description)?;
        Ok(export.into_users().into_iter().map(|it| it.user).collect())
    }

    #[test]
    fn other_spaces_and_line_ends_lose_no_user() {
        for (space, end) in [("\u{a0}", "\n"), ("\t", "\r\n"), ("  ", "\r")] {
            let lines = [LINE.replace(' ', space), LINE.replace("a b", "c\u{a0}d")];
            assert_eq!(users(&lines.join(end)).unwrap(), ["a b", "c\u{a0}d"]);
        }
    }

    #[test]
    fn a_truncated_or_unrecognized_credential_is_rejected_with_its_line() {
        let truncated = (LINE.find("salt").unwrap()..LINE.len()).map(|end| LINE[..end].to_owned());
        for line in truncated.chain([LINE.replace('\'', "’"), LINE.repeat(2)]) {
            let error = users(&format!("{LINE}\n{line}")).expect_err(&line).message;
            assert!(error.starts_with("line 2: ") && !error.contains("Ag=="), "{error}");
        }
    }
}
