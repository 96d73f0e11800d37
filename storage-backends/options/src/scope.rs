use crate::read::Texts;
use crate::spec::{Reach, Spec};

/// The prefix of per-listener options.
const LISTENER: &str = "listener.name.";

/// The option that `name` means, with or without a listener's prefix.
pub fn find(specs: impl Iterator<Item = Spec> + Clone, name: &str) -> Option<Spec> {
    let exact = specs.clone().find(|spec| spec.name == name);
    // If several option names match the suffix, the longest wins.
    exact.or_else(|| specs.filter(|spec| is_scoped(spec, name)).max_by_key(|spec| spec.name.len()))
}

fn is_scoped(spec: &Spec, name: &str) -> bool {
    Scope::of(name, spec.name).is_some_and(|scope| match spec.reach {
        Reach::Node => false,
        Reach::Listener => scope.mechanism.is_none(),
        Reach::Mechanism => true,
    })
}

/// The prefix of an option that is set for one listener, or for one of its SASL mechanisms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope<'a> {
    /// The listener's name as the option spells it.
    pub listener: &'a str,
    /// The mechanism's name as the option spells it.
    pub mechanism: Option<&'a str>,
}

impl<'a> Scope<'a> {
    /// The scope of `name`, if it is the option `base` with a prefix.
    pub fn of(name: &'a str, base: &str) -> Option<Self> {
        let scope = name.strip_prefix(LISTENER)?.strip_suffix(base)?.strip_suffix('.')?;
        let mut parts = scope.split('.');
        let (listener, mechanism) = (parts.next()?, parts.next());
        let is_whole = parts.next().is_none() && !listener.is_empty() && mechanism != Some("");
        is_whole.then_some(Self { listener, mechanism })
    }
}

/// The options of one listener or SASL mechanism. Its own values override the node's.
pub struct Scoped<'a> {
    texts: &'a dyn Texts,
    /// In order of precedence.
    prefixes: Vec<String>,
}

impl<'a> Scoped<'a> {
    /// The options of the listener `name`.
    pub fn listener(texts: &'a dyn Texts, name: &str) -> Self {
        Self { texts, prefixes: vec![format!("{LISTENER}{}.", name.to_lowercase())] }
    }

    /// The options of a SASL mechanism of this listener.
    pub fn mechanism(&self, name: &str) -> Self {
        let mut prefixes = self.prefixes.clone();
        prefixes.insert(0, format!("{}{}.", self.prefixes[self.prefixes.len() - 1], name.to_lowercase()));
        Self { texts: self.texts, prefixes }
    }

    /// The full name under which the option `name` was given for this scope, for error messages.
    pub fn source(&self, name: &str) -> String {
        let mut names = self.prefixes.iter().map(|prefix| format!("{prefix}{name}"));
        names.find(|name| self.texts.text(name).is_some()).unwrap_or_else(|| name.to_owned())
    }
}

impl Texts for Scoped<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        let own = self.prefixes.iter().find_map(|prefix| self.texts.text(&format!("{prefix}{name}")));
        own.or_else(|| self.texts.text(name))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{Kind, kafka};

    const SPECS: &[Spec] = &[
        kafka("ssl.keystore.location", Kind::Text).per_listener(),
        kafka("sasl.jaas.config", Kind::Secret).per_mechanism(),
        kafka("node.id", Kind::Text),
    ];

    #[test]
    fn a_name_with_a_listener_prefix_resolves_to_its_option() {
        let found = |name: &str| find(SPECS.iter().copied(), name).map(|spec| spec.name);
        assert_eq!(found("listener.name.internal.ssl.keystore.location"), Some("ssl.keystore.location"));
        assert_eq!(found("listener.name.internal.scram-sha-256.sasl.jaas.config"), Some("sasl.jaas.config"));
        assert_eq!(
            found("listener.name.internal.plain.ssl.keystore.location"),
            None,
            "TLS has no mechanisms"
        );
        assert_eq!(found("listener.name.internal.node.id"), None, "a node has one id");
        assert_eq!(found("listener.name.ssl.keystore.location"), None, "no listener is named");
    }

    #[test]
    fn the_most_specific_scope_wins() {
        let texts: BTreeMap<String, String> = [
            ("sasl.jaas.config", "all"),
            ("listener.name.out.sasl.jaas.config", "listener"),
            ("listener.name.out.plain.sasl.jaas.config", "mechanism"),
        ]
        .map(|(name, text)| (name.to_owned(), text.to_owned()))
        .into();
        let out = Scoped::listener(&texts, "OUT");
        assert_eq!(out.text("sasl.jaas.config"), Some("listener"));
        assert_eq!(out.mechanism("PLAIN").text("sasl.jaas.config"), Some("mechanism"));
        assert_eq!(out.mechanism("SCRAM-SHA-256").text("sasl.jaas.config"), Some("listener"));
        assert_eq!(Scoped::listener(&texts, "IN").text("sasl.jaas.config"), Some("all"));
    }
}
