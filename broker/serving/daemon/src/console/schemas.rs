//! The schema registry with which the console decodes records.

use aquifer_console::{Registry, RegistryConfig};
use aquifer_settings::HttpSettings;

/// Creates the client, without connecting. Returns `None` if no registry is configured, or if the console is disabled.
pub(crate) fn schema_registry(http: &HttpSettings) -> Result<Option<Registry>, String> {
    let options = &http.schema_registry;
    let Some(url) = options.url.clone().filter(|_| http.console) else { return Ok(None) };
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
