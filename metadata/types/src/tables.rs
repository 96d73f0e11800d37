//! What the admin API, the console and the catalog show of tables.

use serde::{Deserialize, Serialize};

/// The only namespace of the catalog.
pub const NAMESPACE: &str = "topics";
/// The path of the catalog on the HTTP port.
pub const CATALOG_PATH: &str = "/iceberg";

/// A table that query engines can load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogEntry {
    /// Its name.
    pub name: String,
    /// The topic whose ACLs apply to it.
    pub topic: String,
    /// Whether that topic was deleted.
    pub is_topic_deleted: bool,
}

/// The current version of a table.
#[derive(Clone, Debug)]
pub struct LoadedTable {
    /// The URL of its metadata file.
    pub url: String,
    /// The content of that file.
    pub metadata: Vec<u8>,
}

/// The state of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStatus {
    /// Its name in the catalog.
    pub table: String,
    /// The name of its topic, which may have been deleted.
    pub topic: String,
    /// What its owner does.
    pub state: TableState,
    /// The URL of its folder. `None` until it has been created.
    pub location: Option<String>,
    /// The broker that writes it.
    pub owner: Option<u32>,
    /// Whether the topic has `table.enable=true`.
    pub is_enabled: bool,
    /// The topic's `table.value.format`.
    pub format: Option<String>,
    /// Why it makes no progress, and what to do.
    pub error: Option<String>,
    /// Problems that do not stop it.
    pub warnings: Vec<String>,
    /// What it contains. `None` if the owner could not report that.
    pub content: Option<TableContent>,
    /// How query engines reach it. Only the status of a single table has this field.
    pub access: Option<TableAccess>,
}

/// What the owner of a table does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TableState {
    /// The owner has not completed its first attempt.
    #[default]
    Starting,
    /// The table had all committed records at the owner's last attempt.
    Current,
    /// The topic has further records, which the owner is converting, or which follow an open transaction.
    CatchingUp,
    /// An error stops the table, or some of its partitions.
    Paused,
    /// The owner has not completed the `aquifer table resume` of an operator.
    Resuming,
    /// The topic was deleted or no longer has `table.enable`. The table stays readable.
    Stopped,
    /// The owner is deleting the files.
    Dropping,
    /// The owner did not respond.
    Unknown,
}

impl TableState {
    /// The word that tools show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Current => "current",
            Self::CatchingUp => "catching-up",
            Self::Paused => "paused",
            Self::Resuming => "resuming",
            Self::Stopped => "stopped",
            Self::Dropping => "dropping",
            Self::Unknown => "unknown",
        }
    }
}

/// The current version of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableContent {
    /// The number of the version.
    pub version: u64,
    /// When it was committed.
    pub committed_ms: i64,
    /// Its rows.
    pub rows: u64,
    /// Its data files.
    pub files: u64,
    /// The size of these files.
    pub bytes: u64,
    /// The records that have ever become a row with `_kafka.error`.
    pub undecodable_rows: u64,
    /// The offsets that the topic had deleted before the owner could read them.
    pub skipped_offsets: u64,
    /// The time since the table last had all committed records. `None` for a table that is stopped or starting.
    pub lag_ms: Option<i64>,
    /// The offsets that the owner had seen, and not converted, at the end of its last attempt.
    pub pending_offsets: u64,
    /// The name and the type of each top-level column. Only the status of a single table has them.
    pub columns: Vec<(String, String)>,
}

/// How query engines reach a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableAccess {
    /// The URL of the responding broker's catalog. `None` if the broker has no HTTP port.
    pub catalog_url: Option<String>,
    /// What the catalog expects as `credential`, with placeholders. `None` if it requires no login.
    pub credential: Option<String>,
    /// The endpoint of a warehouse on a self-hosted S3 service.
    pub s3_endpoint: Option<String>,
}

impl TableStatus {
    /// For each query engine, its name and the lines to paste into it.
    pub fn examples(&self) -> Vec<(&'static str, String)> {
        let (Some(access), Some(location)) = (&self.access, &self.location) else { return Vec::new() };
        let Some(url) = &access.catalog_url else { return by_path(location) };
        let reader = Reader { access, url, location, table: &self.table };
        vec![("Spark", reader.spark()), ("Trino", reader.trino()), ("PyIceberg", reader.pyiceberg())]
    }
}

/// The examples for a cluster without a catalog.
fn by_path(location: &str) -> Vec<(&'static str, String)> {
    let hadoop_location = location.replacen("s3://", "s3a://", 1);
    vec![
        ("Spark", format!("spark.read.format(\"iceberg\").load(\"{hadoop_location}\").show()")),
        (
            "PyIceberg",
            format!(
                "from pyiceberg.table import StaticTable\nprint(StaticTable.from_metadata(\"{location}\").scan(limit=10).to_arrow())"
            ),
        ),
    ]
}

struct Reader<'a> {
    access: &'a TableAccess,
    url: &'a str,
    location: &'a str,
    table: &'a str,
}

impl Reader<'_> {
    fn is_on_s3(&self) -> bool {
        self.location.starts_with("s3:")
    }

    fn spark(&self) -> String {
        let Self { url, table, .. } = self;
        let mut settings = vec![
            "=org.apache.iceberg.spark.SparkCatalog".to_owned(),
            ".type=rest".to_owned(),
            format!(".uri={url}"),
        ];
        settings.extend(self.access.credential.iter().map(|credential| format!(".credential={credential}")));
        if self.is_on_s3() {
            settings.extend(
                [".s3.access-key-id=KEY", ".s3.secret-access-key=SECRET", ".client.region=us-east-1"]
                    .map(str::to_owned),
            );
        }
        let jars = if self.is_on_s3() {
            "the jars iceberg-spark-runtime and iceberg-aws-bundle"
        } else {
            "the jar iceberg-spark-runtime"
        };
        let flags: String =
            settings.iter().map(|it| format!("  --conf spark.sql.catalog.aquifer{it} \\\n")).collect();
        format!(
            "# It needs {jars}.\nspark-sql \\\n{flags}  -e 'SELECT * FROM aquifer.{NAMESPACE}.`{table}` LIMIT 10'"
        )
    }

    fn trino(&self) -> String {
        let Self { url, table, .. } = self;
        let mut lines = vec![
            "# etc/catalog/aquifer.properties".to_owned(),
            "connector.name=iceberg".to_owned(),
            "iceberg.catalog.type=rest".to_owned(),
            format!("iceberg.rest-catalog.uri={url}"),
        ];
        if let Some(credential) = &self.access.credential {
            lines.push("iceberg.rest-catalog.security=OAUTH2".to_owned());
            lines.push(format!("iceberg.rest-catalog.oauth2.credential={credential}"));
        }
        if self.is_on_s3() {
            lines.extend(
                [
                    "fs.native-s3.enabled=true",
                    "s3.region=us-east-1",
                    "s3.aws-access-key=KEY",
                    "s3.aws-secret-key=SECRET",
                ]
                .map(str::to_owned),
            );
            if let Some(endpoint) = &self.access.s3_endpoint {
                lines.extend([format!("s3.endpoint={endpoint}"), "s3.path-style-access=true".to_owned()]);
            }
        } else {
            lines.push("fs.hadoop.enabled=true".to_owned());
        }
        lines.push(format!("# SELECT * FROM aquifer.{NAMESPACE}.\"{table}\" LIMIT 10;"));
        lines.join("\n")
    }

    fn pyiceberg(&self) -> String {
        let Self { url, table, .. } = self;
        let credential =
            self.access.credential.as_ref().map_or_else(String::new, |it| format!(", credential=\"{it}\""));
        let keys = if self.is_on_s3() {
            ",\n    **{\"s3.access-key-id\": \"KEY\", \"s3.secret-access-key\": \"SECRET\", \"s3.region\": \"us-east-1\"}"
        } else {
            ""
        };
        format!(
            "from pyiceberg.catalog import load_catalog\n\
             catalog = load_catalog(\"aquifer\", uri=\"{url}\"{credential}{keys})\n\
             print(catalog.load_table((\"{NAMESPACE}\", \"{table}\")).scan(limit=10).to_arrow())"
        )
    }
}
