//! The table of APIs: which keys and versions the broker serves, and the handler of each.

use std::ops::RangeInclusive;

use aquifer_access::{Operation, Resource};
use aquifer_guard::Shape;

use crate::call::{Answer, Call};
use crate::errors::ApiError;
use crate::spec::{ApiSpec, oldest_in_kafka_4};

/// An operation on the cluster, and the function that responds to a client without permission for it.
#[derive(Clone, Copy, Debug)]
struct ClusterPermission {
    operation: Operation,
    refuse: fn(Call, ApiError) -> Answer,
}

/// One row of an [`ApiTable`]. `S` is the state that its handler receives with each request, such as a coordinator.
#[derive(Debug)]
pub struct Api<S = ()> {
    /// Key, versions and request layout.
    pub spec: ApiSpec,
    /// The cluster permission that the API requires. Handlers of other APIs authorize each resource that the request names.
    needs: Option<ClusterPermission>,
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
        let spec = ApiSpec { key, advertised, current_from, converts_legacy, shape };
        Self { spec, needs: None, handle }
    }

    /// Converts requests in legacy versions to the oldest version of Kafka 4, and their responses back. The handler needs no code for them.
    pub const fn converting_legacy(mut self) -> Self {
        self.spec.converts_legacy = true;
        self
    }

    /// Requires permission for `operation` on the cluster. `refuse` responds to a client without that permission.
    pub const fn needs(mut self, operation: Operation, refuse: fn(Call, ApiError) -> Answer) -> Self {
        self.needs = Some(ClusterPermission { operation, refuse });
        self
    }
}

/// A handler together with its state.
enum Handler {
    Stateless(fn(Call) -> Answer),
    Stateful(Box<dyn Fn(Call) -> Answer + Send + Sync>),
}

/// An [`Api`] whose handler is bound to its state.
pub(crate) struct Route {
    pub(crate) spec: &'static ApiSpec,
    needs: Option<ClusterPermission>,
    handler: Handler,
}

impl Route {
    /// Runs the handler, unless the client lacks a cluster permission that the API requires.
    pub(crate) fn run(&self, mut call: Call) -> Answer {
        if let Some(version) = self.spec.converted_version(call.version)
            && let Err(error) = call.convert_request(version)
        {
            return Answer::Ready(Err(error));
        }
        if let Some(need) = self.needs
            && let Err(failure) = call.allow(need.operation, Resource::Cluster)
        {
            return (need.refuse)(call, failure);
        }
        match &self.handler {
            Handler::Stateless(handle) => handle(call),
            Handler::Stateful(handle) => handle(call),
        }
    }
}

/// All APIs that a server serves, ordered by key. Both dispatch and ApiVersions read it, so they cannot disagree.
#[derive(Default)]
pub struct ApiTable(Vec<Route>);

impl ApiTable {
    /// Adds `apis`. Their handlers receive a clone of `state` with each request, so it must be cheap to clone.
    ///
    /// # Panics
    /// If an API key is in the table already.
    #[must_use]
    pub fn with<S: Clone + Send + Sync>(mut self, apis: &'static [Api<S>], state: S) -> Self {
        for Api { spec, needs, handle } in apis {
            let handler = match *handle {
                HandlerFn::Stateless(handle) => Handler::Stateless(handle),
                HandlerFn::Stateful(handle) => {
                    let state = state.clone();
                    Handler::Stateful(Box::new(move |call| handle(call, state.clone())))
                }
            };
            self.insert(Route { spec, needs: *needs, handler });
        }
        self
    }

    fn insert(&mut self, route: Route) {
        match self.position(route.spec.key) {
            Ok(_) => panic!("API key {} has two handlers", route.spec.key),
            Err(position) => self.0.insert(position, route),
        }
    }

    pub(crate) fn get(&self, key: i16) -> Option<&Route> {
        Some(&self.0[self.position(key).ok()?])
    }

    pub(crate) fn specs(&self) -> impl Iterator<Item = &'static ApiSpec> {
        self.0.iter().map(|route| route.spec)
    }

    fn position(&self, key: i16) -> Result<usize, usize> {
        self.0.binary_search_by_key(&key, |route| route.spec.key)
    }
}

#[cfg(test)]
mod tests {
    use aquifer_guard::shapes;

    use super::*;
    use crate::CORE_APIS;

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
        assert_eq!(table.get(12).map(|route| route.spec.served()), Some(0..=4));
    }

    #[test]
    #[should_panic(expected = "API key 0 has two handlers")]
    fn a_key_cannot_have_two_handlers() {
        let _ = ApiTable::core().with(CORE_APIS, ());
    }
}
