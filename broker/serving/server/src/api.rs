//! What the table of APIs says of each.

use std::ops::RangeInclusive;

use aquifer_access::Operation;
use aquifer_guard::Shape;

use crate::dispatch::{Answer, Call};
use crate::errors::Failure;

/// One API of the broker: a row of [`APIS`](crate::APIS).
#[derive(Debug)]
pub struct Api {
    /// Kafka's API key.
    pub key: i16,
    /// What ApiVersions says.
    pub(crate) advertised: RangeInclusive<i16>,
    /// First version that is really answered; below it the connection is closed.
    pub(crate) served_from: i16,
    /// Layout of the request, for the guard.
    pub shape: &'static Shape,
    /// What its caller must be allowed to do with the cluster; APIs without it ask for each topic or group that they name.
    pub(crate) needs: Option<Need>,
    /// Starts the answer. Effects that need request order happen before it returns.
    pub(crate) handle: fn(Call) -> Answer,
}

/// An operation on the cluster, and how the API answers who may not do it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    pub(crate) operation: Operation,
    pub(crate) refuse: fn(Call, Failure) -> Answer,
}

impl Api {
    /// An API whose advertised versions are all served.
    pub(crate) const fn new(
        key: i16,
        versions: RangeInclusive<i16>,
        shape: &'static Shape,
        handle: fn(Call) -> Answer,
    ) -> Self {
        let served_from = *versions.start();
        Self { key, advertised: versions, served_from, shape, needs: None, handle }
    }

    /// Closes the connection for versions below this one, although they are advertised.
    pub(crate) const fn served_from(self, version: i16) -> Self {
        Self { served_from: version, ..self }
    }

    /// Serves only those who may do `operation` with the cluster.
    pub(crate) const fn needs(self, operation: Operation, refuse: fn(Call, Failure) -> Answer) -> Self {
        Self { needs: Some(Need { operation, refuse }), ..self }
    }

    /// The versions that are answered.
    pub fn served(&self) -> RangeInclusive<i16> {
        self.served_from..=*self.advertised.end()
    }
}
