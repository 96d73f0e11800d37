use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use aquifer_kafka_client::{
    Client, ClientConfig, ClientError, ClientFile, ConfigError, SchemaRegistryOptions,
};
use clap::Args;
use serde::Serialize;

use crate::output::{note, quoted, report, warn};
use crate::profile::{ProfileStore, Selection, Sources, select};
use crate::risk::Risk;
use crate::{OutputFormat, local_broker, show};

/// The heading of these options, which all commands have.
const HEADING: &str = "Connection and output options";

/// The options of a schema registry in a profile or a client properties file, if it has any.
pub(crate) type ConfiguredRegistry = Option<Result<SchemaRegistryOptions, String>>;

/// The connection and output flags of all commands that use the Kafka protocol.
#[derive(Clone, Debug, Args)]
pub struct ConnectionArgs {
    /// Brokers for the initial connection. Default: bootstrap.servers in the profile or the --command-config file,
    /// then $AQUIFER_BOOTSTRAP_SERVER, then 127.0.0.1:9092 or the listener in /etc/aquifer/aquifer.properties.
    #[arg(long, short = 'b', value_name = "HOST:PORT,…", value_delimiter = ',', global = true, help_heading = HEADING)]
    pub(crate) bootstrap_server: Vec<String>,
    /// Client properties file in Kafka or kcat format, for security.protocol, sasl.* and ssl.*. Default:
    /// $AQUIFER_COMMAND_CONFIG.
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING)]
    pub(crate) command_config: Option<PathBuf>,
    /// Named connection settings from `aquifer profile`. Default, if no other option or variable selects a cluster:
    /// $AQUIFER_PROFILE, then the profile selected by `aquifer profile use`.
    #[arg(long, value_name = "NAME", global = true, help_heading = HEADING)]
    pub(crate) profile: Option<String>,
    /// Output format.
    #[arg(long, value_enum, default_value = "text", global = true, help_heading = HEADING)]
    pub format: OutputFormat,
}

impl ConnectionArgs {
    /// The options in the selected profile or client properties file.
    pub(super) fn config(&self) -> Result<ClientConfig, ConfigError> {
        Ok(read(&self.selection()?)?.config)
    }

    /// Whether a flag, rather than the environment or the current profile, selects the cluster.
    pub fn names_cluster(&self) -> bool {
        !self.bootstrap_server.is_empty() || self.command_config.is_some() || self.profile.is_some()
    }

    /// The profile that `$AQUIFER_PROFILE` or `aquifer profile use` selects for this command. A command that works on the local
    /// node by default must not ignore it silently.
    ///
    /// # Errors
    /// The selection is ambiguous, or the profile does not exist.
    pub fn implicit_profile(&self) -> Result<Option<String>, ClientError> {
        Ok(self.selection()?.profile.filter(|_| self.profile.is_none()))
    }

    /// The flags with which a suggested command reaches `address` with the same credentials.
    pub(crate) fn flags_for(&self, address: &str) -> Result<String, ConfigError> {
        let credentials = match self.selection()? {
            Selection { profile: Some(name), .. } => format!(" --profile {}", quoted(&name)),
            Selection { file: Some(file), .. } => {
                format!(" --command-config {}", quoted(&file.to_string_lossy()))
            }
            _ => String::new(),
        };
        Ok(format!("--bootstrap-server {address}{credentials}"))
    }

    fn selection(&self) -> Result<Selection, ConfigError> {
        let flags = Sources {
            servers: self.bootstrap_server.clone(),
            file: self.command_config.clone(),
            profile: self.profile.clone(),
        };
        select(flags, Sources::from_environment(), &ProfileStore::of_user()).map_err(ConfigError::Selection)
    }

    /// A client of the selected cluster.
    ///
    /// # Errors
    /// The client configuration cannot be read or used.
    pub fn client(&self) -> Result<Client, ClientError> {
        Ok(self.client_and_registry()?.0)
    }

    /// A client, and the options of the schema registry from the same file. The file can be a pipe, so it is read only once.
    pub(crate) fn client_and_registry(&self) -> Result<(Client, ConfiguredRegistry), ClientError> {
        let selection = self.selection()?;
        let ClientFile { mut config, warnings, schema_registry } = read(&selection)?;
        let mut servers =
            selection.servers(&config.options.bootstrap_servers).map_err(ConfigError::Selection)?;
        selection.warnings.iter().chain(&warnings).for_each(|warning| warn(warning));
        if servers.is_empty() {
            servers
                .push(local_broker::find(&config.options.security_protocol).map_err(ConfigError::Selection)?);
        }
        if let (Some(name), None) = (&selection.profile, &self.profile) {
            note(&format!("aquifer: using profile '{name}' ({})", servers.join(",")));
        }
        config.options.bootstrap_servers = servers;
        Ok((Client::new(&config)?, schema_registry))
    }

    /// Prints a result as text or as one line of JSON.
    pub(crate) fn print_result(&self, answer: &impl Serialize, text: impl ToString) {
        match self.format {
            OutputFormat::Text => show(&text.to_string()),
            OutputFormat::Json => {
                show(&serde_json::to_string(answer).expect("texts and numbers always encode"));
            }
        }
    }

    /// Prints the outcome of each change. The last failure becomes the command's error.
    pub(crate) fn print_changes(
        &self,
        results: impl IntoIterator<Item = Result<Change, ClientError>>,
    ) -> Result<(), ClientError> {
        self.print_changes_with_risks(results, None)
    }

    /// Like [`Self::print_changes`]. A dry run that concerns records also prints the records at risk.
    pub(crate) fn print_changes_with_risks(
        &self,
        results: impl IntoIterator<Item = Result<Change, ClientError>>,
        at_risk: Option<&[Risk]>,
    ) -> Result<(), ClientError> {
        let mut failed = None;
        let mut changes = Vec::new();
        for result in results {
            match result {
                Ok(change) => changes.push(change),
                Err(error) => {
                    if let Some(earlier) = failed.replace(error) {
                        report(&earlier);
                    }
                }
            }
        }
        if !changes.is_empty() {
            let mut text: Vec<_> = changes.iter().map(|change| change.message.clone()).collect();
            text.extend(at_risk.into_iter().flatten().map(Risk::to_string));
            let changed = changes.iter().any(|change| change.changed);
            self.print_result(&Changes { changed, changes: &changes, at_risk }, text.join("\n"));
        }
        failed.map_or(Ok(()), Err)
    }
}

fn read(selection: &Selection) -> Result<ClientFile, ConfigError> {
    selection
        .file
        .as_ref()
        .map_or_else(|| Ok(ClientFile::default()), |path| ClientFile::read(path, &environment()))
}

/// The variables that placeholders in a client properties file can refer to.
pub(crate) fn environment() -> BTreeMap<String, String> {
    let text = |(name, value): (OsString, OsString)| name.into_string().ok().zip(value.into_string().ok());
    env::vars_os().filter_map(text).collect()
}

/// The outcome of one requested change.
#[derive(Debug, Serialize)]
pub(crate) struct Change {
    /// The name of the resource.
    pub(crate) name: String,
    /// False if the resource was already in the requested state.
    pub(crate) changed: bool,
    /// A human-readable description of the outcome.
    pub(crate) message: String,
}

impl Change {
    pub(crate) fn new(name: &str, changed: bool, message: String) -> Self {
        Self { name: name.to_owned(), changed, message }
    }

    /// The outcome of a dry run.
    pub(crate) fn planned(name: &str, action: &str) -> Self {
        Self::new(name, false, format!("would {action} (dry run)"))
    }
}

/// The JSON output of changes. Tools such as Ansible read `changed`.
#[derive(Debug, Serialize)]
pub(crate) struct Changes<'a> {
    pub(crate) changed: bool,
    pub(crate) changes: &'a [Change],
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) at_risk: Option<&'a [Risk]>,
}
