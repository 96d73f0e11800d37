//! Keystores and truststores that are changed while the broker runs, as `listener.name.NAME.ssl.keystore.location`.
//!
//! The change is a dynamic config of this broker, so it outlives a restart. Passwords are never stored in the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_client::MetadataClient;
use aquifer_image::{ConfigResource, Configs};
use aquifer_runtime::{blocking, in_place};
use aquifer_tls::{StoreOverrides, Tls};
use aquifer_types::NodeId;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tracing::warn;

use crate::errors::{ApiError, invalid};

/// The TLS of each listener, by the prefix of the listener's options.
#[derive(Debug, Default)]
pub struct Keystores(Mutex<BTreeMap<String, Arc<Tls>>>);

/// Listeners whose stores a change concerns.
#[derive(Debug, Default)]
pub struct Affected(Vec<Arc<Tls>>);

impl Keystores {
    /// Applies the dynamic configs to a listener, now and whenever it checks its files.
    pub(crate) fn register(&self, listener: &str, tls: &Arc<Tls>, metadata: &MetadataClient, node: NodeId) {
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        self.0.lock().insert(prefix.clone(), tls.clone());
        let metadata = metadata.clone();
        tls.follow(move || {
            let image = metadata.image();
            let configs = image.configs(&ConfigResource::Broker(Some(node)));
            StoreOverrides::read(|name| configs?.get(&format!("{prefix}{name}")).cloned())
        });
        in_place(|| tls.reload());
    }

    /// Whether `name=value` repeats a password of the configuration file. Renewal scripts send those along with the location.
    pub fn repeats_password(&self, name: &str, value: &str) -> bool {
        self.listeners().iter().any(|(prefix, tls)| {
            let options = tls.options();
            let password = match name.strip_prefix(prefix) {
                Some("ssl.keystore.password") => options.keystore_password.as_ref(),
                Some("ssl.key.password") => {
                    options.key_password.as_ref().or(options.keystore_password.as_ref())
                }
                Some("ssl.truststore.password") => options.truststore_password.as_ref(),
                _ => None,
            };
            password.is_some_and(|password| password.reveal() == value)
        })
    }

    /// Opens the stores that listeners would have once `changes` are applied to the broker's `present` configs.
    pub fn check<'a>(
        &'a self,
        present: Option<&'a Configs>,
        changes: &'a [(String, Option<String>)],
    ) -> BoxFuture<'a, Result<Affected, ApiError>> {
        Box::pin(async move {
            let listeners = self.listeners();
            let mut changed = BTreeMap::new();
            for (name, value) in changes {
                let Some(prefix) = StoreOverrides::names().find_map(|option| name.strip_suffix(option))
                else {
                    continue;
                };
                match listeners.get(prefix) {
                    Some(tls) => drop(changed.insert(prefix, tls.clone())),
                    // The configs of a listener that no longer exists can still be deleted.
                    None if value.is_none() => {}
                    None => return Err(no_such_listener(name, &listeners)),
                }
            }
            for (prefix, tls) in &changed {
                let overrides = StoreOverrides::read(|option| {
                    let name = format!("{prefix}{option}");
                    match changes.iter().find(|(changed, _)| *changed == name) {
                        Some((_, value)) => value.clone(),
                        None => present?.get(&name).cloned(),
                    }
                });
                let tls = tls.clone();
                let checked =
                    blocking(move || tls.check_overrides(overrides).map_err(|error| error.to_string())).await;
                checked.unwrap_or_else(|error| Err(error.to_string())).map_err(|error| {
                    invalid(format!("The listener keeps its current certificates: {prefix}{error}"))
                })?;
            }
            Ok(Affected(changed.into_values().collect()))
        })
    }

    fn listeners(&self) -> BTreeMap<String, Arc<Tls>> {
        self.0.lock().clone()
    }
}

impl Affected {
    /// Loads the new stores, so that they are in use when the change is acknowledged.
    pub fn reload(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            for tls in self.0 {
                if let Err(error) = blocking(move || tls.reload()).await {
                    warn!(
                        "could not reload the TLS certificates; the next periodic check will retry: {error}"
                    );
                }
            }
        })
    }
}

fn no_such_listener(name: &str, listeners: &BTreeMap<String, Arc<Tls>>) -> ApiError {
    let prefixes: Vec<_> = listeners.keys().map(String::as_str).collect();
    invalid(format!(
        "Cannot update {name} dynamically: the name must start with the prefix of one of this broker's TLS client listeners [{}]. The \
         internal port and the HTTP port reload their files when the files change.",
        prefixes.join(", ")
    ))
}
