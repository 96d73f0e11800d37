use std::fmt;
use std::sync::Arc;

/// The user that a connection acts as. Displayed as in Kafka: `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    name: Arc<str>,
}

impl Principal {
    /// The user of that name.
    pub fn user(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into() }
    }

    /// The principal of unauthenticated clients.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// The name without its type.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "User:{}", self.name)
    }
}
