use std::fmt;
use std::sync::Arc;

/// Who a connection acts for. Shown as Kafka writes it: `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    name: Arc<str>,
}

impl Principal {
    /// The user of that name.
    pub fn user(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into() }
    }

    /// Whoever comes without a login.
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
