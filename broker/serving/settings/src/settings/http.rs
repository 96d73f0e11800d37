use std::path::PathBuf;

use aquifer_image::SecurityProtocol;
use aquifer_options::{Kind, Secret, options, ours};
use aquifer_tls::TlsOptions;

use super::node::NodeOptions;
use super::{read, security};
use crate::problems::{OptionError, Problems};
use crate::raw::RawConfig;

/// The listener name of the HTTP port in per-listener options.
pub(super) const LISTENER: &str = "http";

/// Values of `metrics.exporter.names`.
const KAFKA_EXPORTER: &str = "kafka_exporter";
const JMX_EXPORTER: &str = "jmx_exporter";

options! {
    /// How the HTTP port is protected.
    pub struct HttpOptions {
        /// Security protocol of the HTTP port. With `SSL`, the port uses the keystore of `ssl.*`, unless `listener.name.http.ssl.*`
        /// overrides it. To request client certificates, set `listener.name.http.ssl.client.auth`.
        protocol: String =
            ours("http.security.protocol", Kind::Choice(&["PLAINTEXT", "SSL"])).default("PLAINTEXT"),
        /// Password that `/metrics` requires, sent with HTTP basic authentication (any user name) or as a bearer token. `/livez` and
        /// `/readyz` need no password, but `/readyz` then omits the reason why a node is not ready. If unset, every client that
        /// reaches the port can read the metrics and that reason.
        password: Option<Secret> = ours("http.password", Kind::Secret),
        /// Whether the HTTP port serves the web console. If Kafka clients authenticate, console users must sign in too. Otherwise the
        /// console is available only from the node's own machine or with `http.password`, and is read-only by default.
        console: bool = ours("console.enable", Kind::Bool).default("true"),
        /// Whether the visitors of the console may make changes if Kafka clients do not authenticate, for example create topics and
        /// produce records. `aquifer quickstart` enables it.
        anonymous_changes: bool = ours("console.anonymous.changes", Kind::Bool).default("false"),
        /// Name of the cluster in the header and the page titles of the web console, such as `production`. The sign-in page also
        /// shows it.
        cluster_name: Option<String> = ours("console.cluster.name", Kind::Text),
    }
}

options! {
    /// What `/metrics` has.
    #[derive(Clone, Debug)]
    pub struct MetricsOptions {
        /// Exporters for Apache Kafka whose metric names `/metrics` also provides, for use with existing dashboards and
        /// alerts. `kafka_exporter`: `kafka_consumergroup_lag`, `kafka_topic_partition_current_offset` and so on; `jmx_exporter`:
        /// `kafka_server_brokertopicmetrics_bytesin_total`, `kafka_log_log_size` and so on.
        names: Vec<String> =
            ours("metrics.exporter.names", Kind::ListOf(&[KAFKA_EXPORTER, JMX_EXPORTER])).default(""),
        /// Maximum number of series of each per-topic, per-partition or per-group metric. The first ones in name order are
        /// exported, and `aquifer_metrics_left_out` counts the omitted ones.
        pub max_series: usize =
            ours("metrics.max.series", Kind::Int { min: 0, max: 1_000_000 }).default("5000"),
    }
}

options! {
    /// The schema registry with which the console and tables decode records.
    #[derive(Clone, Debug)]
    pub struct SchemaRegistryOptions {
        /// URL of a Confluent-compatible schema registry, such as `https://registry.example.com:8081`. The web console, and tables
        /// with `table.value.format=registry`, use the registry to decode Avro, Protobuf and JSON Schema records. If unset, the console
        /// shows such records in hexadecimal.
        pub url: Option<String> = ours("console.schema.registry.url", Kind::Text),
        /// Credentials for HTTP basic authentication with the schema registry, as `user:password`.
        pub user_info: Option<Secret> = ours("console.schema.registry.basic.auth.user.info", Kind::Secret),
        /// PEM file with the CA certificates that are trusted for an `https` schema registry. If unset, the operating system's CAs
        /// are trusted.
        pub truststore: Option<PathBuf> = ours("console.schema.registry.ssl.truststore.location", Kind::Text),
    }
}

impl SchemaRegistryOptions {
    fn checked(self, raw: &RawConfig) -> Result<Self, OptionError> {
        let url = self.url.as_deref().unwrap_or_default();
        let address = url.strip_prefix("https://").or(url.strip_prefix("http://"));
        let expected = if self.truststore.is_some() && !url.starts_with("https://") {
            "an https:// URL, because a truststore is set for the registry"
        } else if (self.url.is_some() || self.user_info.is_some())
            && address.is_none_or(|address| address.is_empty() || address.contains(['@', ',']))
        {
            "one http:// or https:// URL without credentials"
        } else if self.user_info.as_ref().is_some_and(|info| !info.reveal().contains(':')) {
            let name = "console.schema.registry.basic.auth.user.info";
            return Err(raw.invalid(name, "user:password".to_owned()));
        } else {
            return Ok(self);
        };
        Err(raw.invalid("console.schema.registry.url", expected.to_owned()))
    }
}

impl MetricsOptions {
    /// Whether the names of danielqsj/kafka_exporter are wanted.
    pub fn has_kafka_exporter(&self) -> bool {
        self.names.iter().any(|name| name == KAFKA_EXPORTER)
    }

    /// Whether the names of Prometheus' JMX exporter are wanted.
    pub fn has_jmx_exporter(&self) -> bool {
        self.names.iter().any(|name| name == JMX_EXPORTER)
    }
}

/// The HTTP port.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    /// `host:port`; `None`: there is no such port.
    pub listen: Option<String>,
    /// The TLS options, if the port uses TLS.
    pub tls: Option<TlsOptions>,
    /// `http.password`
    pub password: Option<Secret>,
    /// Whether it serves the console.
    pub console: bool,
    /// `console.anonymous.changes`
    pub anonymous_changes: bool,
    /// `console.cluster.name`
    pub cluster_name: Option<String>,
    /// The registry with which the console and tables decode records.
    pub schema_registry: SchemaRegistryOptions,
    /// What `/metrics` includes.
    pub metrics: MetricsOptions,
}

pub(super) fn check(raw: &RawConfig, node: &NodeOptions, problems: &mut Problems) -> Option<HttpSettings> {
    let options: HttpOptions = read(raw, problems)?;
    let listen = problems.keep(listen(raw, node));
    let protocol = match options.protocol.as_str() {
        "SSL" => SecurityProtocol::Ssl,
        _ => SecurityProtocol::Plaintext,
    };
    let tls = problems.keep(security::tls(raw, LISTENER, protocol));
    let metrics = read(raw, problems);
    let registry: Option<SchemaRegistryOptions> = read(raw, problems);
    let schema_registry = registry.and_then(|options| problems.keep(options.checked(raw)));
    Some(HttpSettings {
        listen: listen?,
        tls: tls?,
        password: options.password,
        console: options.console,
        anonymous_changes: options.anonymous_changes,
        cluster_name: options.cluster_name.filter(|name| !name.is_empty()),
        schema_registry: schema_registry?,
        metrics: metrics?,
    })
}

fn listen(raw: &RawConfig, options: &NodeOptions) -> Result<Option<String>, OptionError> {
    let port = |address: &String| address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    match options.http_listen.as_ref().is_none_or(|address| port(address).is_some()) {
        true => Ok(options.http_listen.clone()),
        false => Err(raw.invalid("http.listen", "host:port".to_owned())),
    }
}
