use std::env;
use std::ffi::OsString;
use std::io::Write as _;
use std::path::PathBuf;

use aquifer_kafka_client::{Client, ClientConfig, ClientError, ClientFile, ConfigError};
use clap::Args;
use serde::Serialize;

use crate::show;
use crate::{DEFAULT_ADDRESS, OutputFormat};

/// The heading of these options, which all commands have.
const HEADING: &str = "Connection and output options";
/// Variables for who does not want to name the same cluster each time.
const SERVERS: &str = "AQUIFER_BOOTSTRAP_SERVER";
const CONFIG: &str = "AQUIFER_COMMAND_CONFIG";

/// The connection and output flags of all commands that use the Kafka protocol.
#[derive(Clone, Debug, Args)]
pub struct ConnectionArgs {
    /// Brokers for the initial connection. Default: bootstrap.servers in the --command-config file, then
    /// $AQUIFER_BOOTSTRAP_SERVER, then 127.0.0.1:9092.
    #[arg(long, short = 'b', value_name = "HOST:PORT,…", value_delimiter = ',', global = true, help_heading = HEADING)]
    pub(crate) bootstrap_server: Vec<String>,
    /// Client properties file in Kafka or kcat format, for security.protocol, sasl.* and ssl.*. Default:
    /// $AQUIFER_COMMAND_CONFIG.
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING)]
    pub(crate) command_config: Option<PathBuf>,
    /// Output format.
    #[arg(long, value_enum, default_value = "text", global = true, help_heading = HEADING)]
    pub format: OutputFormat,
}

impl ConnectionArgs {
    /// What the --command-config file says.
    pub(super) fn config(&self) -> Result<ClientConfig, ConfigError> {
        Ok(self.file()?.config)
    }

    fn file(&self) -> Result<ClientFile, ConfigError> {
        let text =
            |(name, value): (OsString, OsString)| name.into_string().ok().zip(value.into_string().ok());
        let usual = || env::var_os(CONFIG).filter(|path| !path.is_empty()).map(PathBuf::from);
        match self.command_config.clone().or_else(usual) {
            Some(path) => ClientFile::read(&path, &env::vars_os().filter_map(text).collect()),
            None => Ok(ClientFile::default()),
        }
    }

    /// Whether a flag, rather than the environment or the current profile, selects the cluster.
    pub fn names_cluster(&self) -> bool {
        !self.bootstrap_server.is_empty() || self.command_config.is_some()
    }

    /// A client of the selected cluster.
    ///
    /// # Errors
    /// The client configuration cannot be read or used.
    pub fn client(&self) -> Result<Client, ClientError> {
        let ClientFile { mut config, warnings } = self.file()?;
        for warning in warnings {
            // A closed standard error is no reason to fail the command.
            let _ = writeln!(std::io::stderr(), "aquifer: warning: {warning}");
        }
        let usual = env::var(SERVERS).unwrap_or_default();
        let usual = usual.split(',').map(str::trim).filter(|server| !server.is_empty()).map(str::to_owned);
        let servers = match self.bootstrap_server.is_empty() {
            // A file that was named knows its cluster.
            true if self.command_config.is_some() && !config.options.bootstrap_servers.is_empty() => {
                Vec::new()
            }
            true => usual.collect(),
            false => self.bootstrap_server.clone(),
        };
        if !servers.is_empty() {
            config.options.bootstrap_servers = servers;
        }
        if config.options.bootstrap_servers.is_empty() {
            config.options.bootstrap_servers.push(DEFAULT_ADDRESS.to_owned());
        }
        Client::new(&config)
    }

    /// Answers as text or as one line of JSON.
    pub(crate) fn say(&self, answer: &impl Serialize, text: impl ToString) {
        match self.format {
            OutputFormat::Text => show(&text.to_string()),
            OutputFormat::Json => {
                show(&serde_json::to_string(answer).expect("texts and numbers always encode"));
            }
        }
    }

    /// Says what became of each thing that was to be changed; the first failure is the command's.
    pub(crate) fn say_changes(
        &self,
        results: impl IntoIterator<Item = Result<Change, ClientError>>,
    ) -> Result<(), ClientError> {
        let mut failed = None;
        let mut changes = Vec::new();
        for result in results {
            match result {
                Ok(change) => changes.push(change),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        if !changes.is_empty() {
            let text: Vec<&str> = changes.iter().map(|change| change.message.as_str()).collect();
            let changed = changes.iter().any(|change| change.changed);
            self.say(&Changes { changed, changes: &changes }, text.join("\n"));
        }
        failed.map_or(Ok(()), Err)
    }
}

/// What became of one thing that was to be changed.
#[derive(Debug, Serialize)]
pub(crate) struct Change {
    /// Its name.
    pub(crate) name: String,
    /// False if it was as wanted already.
    pub(crate) changed: bool,
    /// The same for people.
    pub(crate) message: String,
}

impl Change {
    pub(crate) fn new(name: &str, changed: bool, message: String) -> Self {
        Self { name: name.to_owned(), changed, message }
    }
}

/// Tools such as Ansible look at `changed`.
#[derive(Debug, Serialize)]
struct Changes<'a> {
    changed: bool,
    changes: &'a [Change],
}
