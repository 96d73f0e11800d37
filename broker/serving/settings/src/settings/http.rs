use aquifer_image::SecurityProtocol;
use aquifer_options::{Kind, Secret, options, ours};
use aquifer_tls::TlsOptions;

use super::node::NodeOptions;
use super::{read, security};
use crate::problems::{OptionError, Problems};
use crate::raw::RawConfig;

/// What the port is called among options of one listener.
pub(super) const LISTENER: &str = "http";

/// Values of `metrics.exporter.names`.
const KAFKA_EXPORTER: &str = "kafka_exporter";
const JMX_EXPORTER: &str = "jmx_exporter";

options! {
    /// How the HTTP port is protected.
    pub struct HttpOptions {
        /// Whether the HTTP port speaks TLS. It takes the keystore of `ssl.*`, or one of its own from `listener.name.http.ssl.*`, where
        /// `ssl.client.auth` can ask for certificates too.
        protocol: String =
            ours("http.security.protocol", Kind::Choice(&["PLAINTEXT", "SSL"])).default("PLAINTEXT"),
        /// What `/metrics` asks for: as password of HTTP's basic authentication, with any user name, or as bearer token. `/livez` and
        /// `/readyz` then tell strangers yes or no, without the reason. Without it everybody may read everything.
        password: Option<Secret> = ours("http.password", Kind::Secret),
        /// Whether the port serves the web console. Where clients log in, its users do so too; else it only shows, to the node's own
        /// machine or for `http.password`.
        console: bool = ours("console.enable", Kind::Bool).default("true"),
    }
}

options! {
    /// What `/metrics` has.
    #[derive(Clone, Debug)]
    pub struct MetricsOptions {
        /// Names of exporters for Apache Kafka under which `/metrics` tells the same once more, for dashboards and alerts that a site has
        /// already. `kafka_exporter`: `kafka_consumergroup_lag`, `kafka_topic_partition_current_offset` and so on; `jmx_exporter`:
        /// `kafka_server_brokertopicmetrics_bytesin_total`, `kafka_log_log_size` and so on.
        names: Vec<String> =
            ours("metrics.exporter.names", Kind::ListOf(&[KAFKA_EXPORTER, JMX_EXPORTER])).default(""),
        /// The most series that a metric has of topics, partitions or groups. The first ones by name have them, and
        /// `aquifer_metrics_left_out` counts what lacks them.
        pub max_series: usize =
            ours("metrics.max.series", Kind::Int { min: 0, max: 1_000_000 }).default("5000"),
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
    /// The certificate that it shows, if it speaks TLS.
    pub tls: Option<TlsOptions>,
    /// What who wants to read metrics must know.
    pub password: Option<Secret>,
    /// Whether it serves the console.
    pub console: bool,
    /// What `/metrics` includes.
    pub metrics: MetricsOptions,
}

pub(super) fn check(given: &RawConfig, node: &NodeOptions, problems: &mut Problems) -> Option<HttpSettings> {
    let options: HttpOptions = read(given, problems)?;
    let listen = problems.keep(listen(given, node));
    let protocol = match options.protocol.as_str() {
        "SSL" => SecurityProtocol::Ssl,
        _ => SecurityProtocol::Plaintext,
    };
    let tls = problems.keep(security::tls(given, LISTENER, protocol));
    let metrics = read(given, problems);
    Some(HttpSettings {
        listen: listen?,
        tls: tls?,
        password: options.password,
        console: options.console,
        metrics: metrics?,
    })
}

fn listen(given: &RawConfig, options: &NodeOptions) -> Result<Option<String>, OptionError> {
    let port = |address: &String| address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    match options.http_listen.as_ref().is_none_or(|address| port(address).is_some()) {
        true => Ok(options.http_listen.clone()),
        false => Err(given.invalid("http.listen", "host:port".to_owned())),
    }
}
