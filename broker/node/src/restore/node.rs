//! The configuration of the stopped controller on this host.

use std::error::Error;
use std::time::Duration;

use aquifer_daemon::{file_modes, fit_defaults, logging, open_stores};
use aquifer_runtime::{Clock, Random};
use aquifer_settings::{RawConfig, Settings, StorageSettings};
use aquifer_stream::StoreSet;

use super::guards;
use crate::arguments::Installed;
use crate::installed;

/// A node waits longer for its store, but an operator needs to see the error.
const STORE_RETRIES: Duration = Duration::from_secs(20);

pub(super) struct Controller {
    raw: RawConfig,
    pub(super) settings: Settings,
}

impl Controller {
    /// Reads the configuration, and makes this process create files as the node does.
    ///
    /// # Errors
    /// The configuration is invalid or not a controller's, or the node could not read the files of this user.
    pub(super) fn load(installed: &Installed) -> Result<Self, Box<dyn Error>> {
        file_modes::create_private();
        logging::start("error");
        let mut raw = installed::options(installed)?;
        if raw.is_blank() {
            return Err(
                format!("{}; name the node's file with --config", installed::no_config_message()).into()
            );
        }
        fit_defaults(&mut raw);
        let controller = Self::new(raw)?;
        guards::check_user("metadata.dir", &controller.settings.metadata_dir)?;
        Ok(controller)
    }

    pub(super) fn new(raw: RawConfig) -> Result<Self, Box<dyn Error>> {
        let settings = Settings::from_raw(&raw)?;
        if !settings.roles.controller {
            let node = settings.node;
            return Err(format!(
                "node {node} is not a controller (process.roles); run this command on a controller"
            )
            .into());
        }
        Ok(Self { raw, settings })
    }

    /// The address of the internal port for other nodes. It is empty without such a port, as in a quorum that the node founds itself.
    pub(super) fn address(&self) -> String {
        let Some(internal) = &self.settings.cluster.internal else { return String::new() };
        match &internal.advertised {
            Some((host, port)) if host.contains(':') => format!("[{host}]:{port}"),
            Some((host, port)) => format!("{host}:{port}"),
            None => internal.listen.clone(),
        }
    }

    /// The options of the stores. A controller that is not a broker needs them only for these commands.
    pub(super) fn storage(&self) -> Result<StorageSettings, Box<dyn Error>> {
        let mut storage = match &self.settings.storage {
            Some(storage) => storage.clone(),
            None => self.storage_of_a_broker()?,
        };
        for store in
            std::iter::once(&mut storage.store).chain(storage.secondary.as_mut().map(|it| &mut it.store))
        {
            store.retry.within = store.retry.within.min(STORE_RETRIES);
        }
        Ok(storage)
    }

    /// The storage of a standalone broker with this node's `store.*` options. Its directories are never opened.
    fn storage_of_a_broker(&self) -> Result<StorageSettings, Box<dyn Error>> {
        let mut raw = RawConfig::default();
        for assignment in ["node.id=0", "metadata.dir=metadata", "wal.dir=wal"] {
            raw.set(assignment);
        }
        for (name, value, _) in self.raw.all() {
            let is_of_store = name.starts_with("store.") && !name.starts_with("store.offload.");
            if is_of_store || name.starts_with("config.providers") {
                raw.set(&format!("{name}={value}"));
            }
        }
        Ok(Settings::from_raw(&raw)?.storage.expect("a node is a broker by default"))
    }
}

/// Opens the configured stores. Unlike a starting node, this does not create the directory of a `file://` store.
pub(super) async fn open_existing(storage: &StorageSettings) -> Result<StoreSet, Box<dyn Error>> {
    guards::check_store_directory("store.url", &storage.url)?;
    if let Some(secondary) = &storage.secondary {
        guards::check_store_directory("store.secondary.url", &secondary.url)?;
    }
    Ok(open_stores(storage, Clock::system(), Random::from_os(), Default::default()).await?)
}

/// A controller with its directories below `dir`, and with further options.
#[cfg(test)]
pub(super) fn configured(dir: &std::path::Path, options: &[&str]) -> Result<Controller, Box<dyn Error>> {
    let (mut raw, dir) = (RawConfig::default(), dir.display());
    let places = [
        format!("metadata.dir={dir}/metadata"),
        format!("wal.dir={dir}/wal"),
        format!("store.url=file://{dir}/store"),
    ];
    for assignment in places.iter().map(String::as_str).chain(["node.id=1"]).chain(options.iter().copied()) {
        raw.set(assignment);
    }
    Controller::new(raw)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const BOTH_PORTS: &str = "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093";

    #[test]
    fn a_broker_that_is_no_controller_is_refused() {
        let options = ["process.roles=broker", BOTH_PORTS, "controller.quorum.bootstrap.servers=127.0.0.1:1"];
        let error = configured(Path::new("/d"), &options).err().expect("refused");
        assert!(error.to_string().starts_with("node 1 is not a controller"), "{error}");
    }

    #[test]
    fn the_address_is_the_advertised_one_and_empty_for_a_standalone_node() {
        let address = |options: &[&str]| configured(Path::new("/d"), options).expect("valid").address();
        assert_eq!(address(&[]), "");
        assert_eq!(address(&[BOTH_PORTS]), "127.0.0.1:9093");
        assert_eq!(address(&[BOTH_PORTS, "advertised.listeners=CONTROLLER://[::1]:7"]), "[::1]:7");
    }

    #[test]
    fn a_dedicated_controller_uses_the_store_options_too() {
        let options = ["process.roles=controller", "listeners=CONTROLLER://127.0.0.1:9093"];
        let storage = configured(Path::new("/d"), &options).expect("valid").storage().expect("valid");
        assert_eq!((storage.url.as_str(), storage.store.retry.within), ("file:///d/store", STORE_RETRIES));
    }
}
