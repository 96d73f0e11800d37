//! The schema registry with which the console and tables decode records.

use aquifer_console::{Registry, RegistryConfig};
use aquifer_settings::Settings;

/// Creates the client, without connecting. Returns `None` if no registry is configured, or if nothing would use it.
pub(crate) fn schema_registry(settings: &Settings) -> Result<Option<Registry>, String> {
    let options = &settings.http.schema_registry;
    let is_used = settings.http.console || settings.has_warehouse();
    let Some(url) = options.url.clone().filter(|_| is_used) else { return Ok(None) };
    let config = RegistryConfig {
        url,
        user_info: options.user_info.clone(),
        option_prefix: "console.",
        truststore: options.truststore.clone(),
    };
    Registry::new(&config).map(Some).map_err(|error| {
        format!("cannot use the schema registry: {error}; check the options 'console.schema.registry.*'")
    })
}
