//! The table of APIs: which keys and versions the broker serves, and the handler of each.

use std::ops::RangeInclusive;
use std::sync::Arc;

use aquifer_access::Operation;
use aquifer_guard::Shape;

use crate::dispatch::{Answer, Call};
use crate::errors::ApiError;
use crate::handlers::CORE_APIS;
use crate::legacy::oldest_in_kafka_4;

/// Everything about an API except its handler.
#[derive(Debug)]
pub struct ApiSpec {
    /// Kafka's API key.
    pub key: i16,
    /// The versions that ApiVersions lists.
    pub(crate) advertised: RangeInclusive<i16>,
    /// The first version that is not a legacy version.
    pub(crate) current_from: i16,
    /// Whether the handler sees a request in a legacy version as a request in version `current_from`.
    converts_legacy: bool,
    /// Layout of the request, for the guard.
    pub shape: &'static Shape,
    /// The cluster permission that the API requires. Handlers of other APIs authorize each resource that the request names.
    pub(crate) needs: Option<ClusterPermission>,
}

impl ApiSpec {
    /// The versions that are served.
    pub fn served(&self) -> RangeInclusive<i16> {
        self.advertised.clone()
    }

    /// The version to which a request in `version` is converted for the handler, if it is converted.
    pub fn converted_version(&self, version: i16) -> Option<i16> {
        (self.converts_legacy && version < self.current_from).then_some(self.current_from)
    }
}

/// An operation on the cluster, and the function that responds to a client without permission for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterPermission {
    pub(crate) operation: Operation,
    pub(crate) refuse: fn(Call, ApiError) -> Answer,
}

/// One row of an [`ApiTable`]. `S` is the state that its handler receives with each request, such as a coordinator.
#[derive(Debug)]
pub struct Api<S = ()> {
    /// Key, versions and request layout.
    pub spec: ApiSpec,
    handle: HandlerFn<S>,
}

#[derive(Debug)]
enum HandlerFn<S> {
    Stateless(fn(Call) -> Answer),
    Stateful(fn(Call, S) -> Answer),
}

impl<S> Api<S> {
    /// An API whose handler needs only the [`Call`]. Effects that must follow request order happen before `handle` returns.
    pub const fn new(
        key: i16,
        versions: RangeInclusive<i16>,
        shape: &'static Shape,
        handle: fn(Call) -> Answer,
    ) -> Self {
        Self::row(key, versions, shape, HandlerFn::Stateless(handle))
    }

    /// An API whose handler also receives a clone of the state that was passed to [`ApiTable::with`].
    pub const fn with_state(
        key: i16,
        versions: RangeInclusive<i16>,
        shape: &'static Shape,
        handle: fn(Call, S) -> Answer,
    ) -> Self {
        Self::row(key, versions, shape, HandlerFn::Stateful(handle))
    }

    const fn row(
        key: i16,
        advertised: RangeInclusive<i16>,
        shape: &'static Shape,
        handle: HandlerFn<S>,
    ) -> Self {
        let (current_from, converts_legacy) = (oldest_in_kafka_4(key), false);
        let spec = ApiSpec { key, advertised, current_from, converts_legacy, shape, needs: None };
        Self { spec, handle }
    }

    /// Converts requests in legacy versions to the oldest version of Kafka 4, and their responses back. The handler needs no code for them.
    pub const fn converting_legacy(mut self) -> Self {
        self.spec.converts_legacy = true;
        self
    }

    /// Requires permission for `operation` on the cluster. `refuse` responds to a client without that permission.
    pub const fn needs(mut self, operation: Operation, refuse: fn(Call, ApiError) -> Answer) -> Self {
        self.spec.needs = Some(ClusterPermission { operation, refuse });
        self
    }
}

/// A handler together with its state.
#[derive(Clone)]
pub(crate) enum Handler {
    /// A plain function, so that Produce and Fetch touch no shared reference count.
    Stateless(fn(Call) -> Answer),
    Stateful(Arc<dyn Fn(Call) -> Answer + Send + Sync>),
}

impl Handler {
    pub(crate) fn run(self, call: Call) -> Answer {
        match self {
            Self::Stateless(handle) => handle(call),
            Self::Stateful(handle) => handle(call),
        }
    }
}

/// All APIs that a server serves, ordered by key. Both dispatch and ApiVersions read it, so they cannot disagree.
pub struct ApiTable(Vec<(&'static ApiSpec, Handler)>);

impl ApiTable {
    /// A table of the APIs that this crate implements.
    pub fn core() -> Self {
        Self(Vec::new()).with(CORE_APIS, ())
    }

    /// Adds `apis`. Their handlers receive a clone of `state` with each request, so it must be cheap to clone.
    ///
    /// # Panics
    /// If an API key is in the table already.
    #[must_use]
    pub fn with<S: Clone + Send + Sync>(mut self, apis: &'static [Api<S>], state: S) -> Self {
        for Api { spec, handle } in apis {
            let handler = match *handle {
                HandlerFn::Stateless(handle) => Handler::Stateless(handle),
                HandlerFn::Stateful(handle) => {
                    let state = state.clone();
                    Handler::Stateful(Arc::new(move |call| handle(call, state.clone())))
                }
            };
            match self.position(spec.key) {
                Ok(_) => panic!("API key {} has two handlers", spec.key),
                Err(position) => self.0.insert(position, (spec, handler)),
            }
        }
        self
    }

    pub(crate) fn get(&self, key: i16) -> Option<(&'static ApiSpec, &Handler)> {
        let (spec, handler) = &self.0[self.position(key).ok()?];
        Some((spec, handler))
    }

    pub(crate) fn specs(&self) -> impl Iterator<Item = &'static ApiSpec> {
        self.0.iter().map(|(spec, _)| *spec)
    }

    fn position(&self, key: i16) -> Result<usize, usize> {
        self.0.binary_search_by_key(&key, |(spec, _)| spec.key)
    }
}

#[cfg(test)]
mod tests {
    use aquifer_guard::shapes;

    use super::*;

    fn unused(_: Call, _: u8) -> Answer {
        unreachable!("no request is dispatched")
    }

    #[test]
    fn added_apis_are_ordered_by_key() {
        const ADDED: &[Api<u8>] = &[
            Api::with_state(16, 0..=5, &shapes::LIST_GROUPS, unused),
            Api::with_state(12, 0..=4, &shapes::HEARTBEAT, unused),
        ];
        assert!(ApiTable::core().get(12).is_none());
        let table = ApiTable::core().with(ADDED, 0);
        assert!(table.specs().map(|spec| spec.key).is_sorted());
        assert_eq!(table.specs().count(), CORE_APIS.len() + 2);
        assert_eq!(table.get(12).map(|(spec, _)| spec.served()), Some(0..=4));
    }

    #[test]
    #[should_panic(expected = "API key 0 has two handlers")]
    fn a_key_cannot_have_two_handlers() {
        let _ = ApiTable::core().with(CORE_APIS, ());
    }
}
