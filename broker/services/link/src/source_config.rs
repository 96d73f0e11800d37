//! The client configurations of sources.

use std::path::PathBuf;

use aquifer_kafka_client::{ClientConfig, ClientFile};

/// Provides the client configurations of sources.
pub trait SourceConfigs: Send + Sync {
    /// The configuration for a link's source, and bytes that change whenever it does.
    ///
    /// # Errors
    /// A message for the operator.
    fn read(&self, link: &str) -> std::result::Result<(ClientConfig, Vec<u8>), String>;
}

/// A directory with the file `NAME.properties` for each link.
#[derive(Clone, Debug)]
pub struct ConfigDirectory(pub PathBuf);

impl SourceConfigs for ConfigDirectory {
    fn read(&self, link: &str) -> std::result::Result<(ClientConfig, Vec<u8>), String> {
        let path = self.0.join(format!("{link}.properties"));
        let failed = |reason: String| format!("{}: {reason}", path.display());
        let bytes = std::fs::read(&path).map_err(|error| {
            failed(format!(
                "{error}; every broker needs the source's client configuration in this file (link.config.dir)"
            ))
        })?;
        let environment = std::env::vars_os();
        let environment =
            environment.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let config = ClientFile::parse(&bytes, &environment.collect()).map_err(failed)?.config;
        if config.options.bootstrap_servers.is_empty() {
            return Err(failed("bootstrap.servers is missing".to_owned()));
        }
        Ok((config, bytes))
    }
}
