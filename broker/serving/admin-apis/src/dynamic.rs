//! Validates dynamic broker options. As at startup, an option that restricts clients is rejected if it would have no effect.

use aquifer_options::{Effect, Options, Scope, Spec};
use aquifer_server::{ConnectionLimits, ServerConfig};

/// Checks a well-formed `value` for the option `name`, whose definition is `spec`.
///
/// # Errors
/// The message for the client.
pub(crate) fn check(config: &ServerConfig, name: &str, spec: &Spec, value: &str) -> Result<(), String> {
    let refused = |reason: &str| Err(format!("Cannot set {name}: {reason}."));
    if let Some(reason) = spec.refusal(value) {
        return refused(reason);
    }
    if let Some(scope) = Scope::of(name, spec.name).filter(|_| spec.effect == Effect::Full) {
        let prefixes: Vec<_> = config.listeners.iter().map(|listener| listener.to_lowercase()).collect();
        if !prefixes.iter().any(|prefix| prefix == scope.listener) {
            return refused(&format!(
                "the prefix must name a listener in lower case: {}",
                prefixes.join(", ")
            ));
        }
    }
    if name == "max.connections.per.ip" {
        let mut options = config.options.clone();
        options.insert(name.to_owned(), value.to_owned());
        if ConnectionLimits::read(&options).is_ok_and(|limits| limits.admits_no_address()) {
            return refused(
                "no client could connect, because max.connections.per.ip.overrides admits no address",
            );
        }
    }
    config.groups.check_broker_option(name, value)
}
