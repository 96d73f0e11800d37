//! Builds the contents of a new profile from the options of `aquifer profile create`.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{PathBuf, absolute};

use aquifer_kafka_client::{Client, ClientFile};
use clap::Args;

use super::store::failed;
use crate::connect::environment;
use crate::consume;
use crate::output::warn;
use crate::user::read_password;

type Options = BTreeMap<String, String>;

#[derive(Debug, Args)]
pub(super) struct NewProfile {
    /// Brokers for the initial connection. Required unless the --from file has them.
    #[arg(long, short = 'b', value_name = "HOST:PORT,…", value_delimiter = ',')]
    bootstrap_server: Vec<String>,
    /// Client properties file in Kafka or kcat format whose options are copied.
    #[arg(long, value_name = "FILE", alias = "command-config")]
    from: Option<PathBuf>,
    /// A client option, such as security.protocol=SSL. May be repeated. Overrides the --from file.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// User name for SCRAM or PLAIN. Prompts for the password unless --password-file is set. Implies
    /// security.protocol=SASL_SSL and sasl.mechanism=SCRAM-SHA-512, unless these options are set.
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// File whose first line is the password, or `-` for standard input.
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

impl NewProfile {
    /// The contents of the profile's file, after the checks that need no connection.
    pub(super) fn contents(&self) -> Result<String, Box<dyn Error>> {
        let text = ClientFile::encode(&self.options()?)?;
        let ClientFile { config, warnings, schema_registry } =
            ClientFile::parse(text.as_bytes(), &environment())?;
        if config.options.bootstrap_servers.is_empty() {
            return Err("a profile must name its brokers; pass --bootstrap-server".into());
        }
        Client::new(&config)?;
        warnings.iter().for_each(|warning| warn(warning));
        // Only `consume` needs the registry, so the profile is useful without it.
        if let Some(Err(problem)) = schema_registry.map(|options| options.and_then(consume::registry)) {
            warn(&problem);
        }
        Ok(text)
    }

    fn options(&self) -> Result<Options, Box<dyn Error>> {
        let mut options = Options::new();
        if let Some(path) = &self.from {
            let bytes = std::fs::read(path).map_err(|error| failed("read", path, &error))?;
            options = ClientFile::decode(&bytes).map_err(|reason| format!("{}: {reason}", path.display()))?;
        }
        for setting in &self.set {
            // The text is not quoted, because it may be a secret.
            let (name, value) =
                setting.split_once('=').ok_or("the argument of --set must have the form NAME=VALUE")?;
            options.insert(name.trim().to_owned(), value.trim().to_owned());
        }
        if !self.bootstrap_server.is_empty() {
            options.remove("metadata.broker.list");
            options.insert("bootstrap.servers".to_owned(), self.bootstrap_server.join(","));
        }
        if let Some(user) = &self.user {
            add_login(&mut options, user, &self.password(user)?);
        }
        // A profile must work in any directory.
        for (name, value) in &mut options {
            let is_path = name.ends_with(".location") || name == "sasl.kerberos.keytab";
            if is_path && !["", "probe"].contains(&value.trim()) && !value.contains("${") {
                *value = absolute(value.trim())?.display().to_string();
            }
        }
        Ok(options)
    }

    fn password(&self, user: &str) -> Result<String, String> {
        match &self.password_file {
            Some(path) => read_password(path),
            None => rpassword::prompt_password(format!("Password for '{user}': ")).map_err(|error| {
                format!("cannot prompt for a password without a terminal: {error}; use --password-file")
            }),
        }
    }
}

/// Stores the credentials in Java's format, so that Kafka's tools can use the file too.
fn add_login(options: &mut Options, user: &str, password: &str) {
    options.retain(|name, _| name != "sasl.username" && name != "sasl.password");
    options.entry("security.protocol".to_owned()).or_insert_with(|| "SASL_SSL".to_owned());
    let fallback = options.remove("sasl.mechanisms").unwrap_or_else(|| "SCRAM-SHA-512".to_owned());
    let module = match options.entry("sasl.mechanism".to_owned()).or_insert(fallback).as_str() {
        "PLAIN" => "plain.PlainLoginModule",
        _ => "scram.ScramLoginModule",
    };
    let [user, password] = [user, password].map(|text| text.replace('\\', "\\\\").replace('"', "\\\""));
    let jaas = format!(
        "org.apache.kafka.common.security.{module} required username=\"{user}\" password=\"{password}\";"
    );
    options.insert("sasl.jaas.config".to_owned(), jaas);
}
