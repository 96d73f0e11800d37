use std::fmt;
use std::net::IpAddr;

use aquifer_sasl::Principal;

use crate::{Operation, Resource};

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// The authenticated user.
    pub principal: &'a Principal,
    /// The client's address.
    pub host: IpAddr,
}

/// Decides who may do what.
///
/// It is asked for each resource of each request, on the threads that serve clients: an answer comes from memory, at once. An answer
/// holds for this request; the next one asks again, so that changed rules hold for connections that are open.
pub trait Authorizer: fmt::Debug + Send + Sync {
    /// Whether `requester` may do this now.
    fn allows(&self, requester: Requester<'_>, operation: Operation, resource: Resource<'_>) -> bool;

    /// Whether `requester` may do this with some resource of that kind. `kind` has the name that means all, `*`.
    fn allows_any(&self, requester: Requester<'_>, operation: Operation, kind: Resource<'_>) -> bool {
        self.allows(requester, operation, kind)
    }

    /// Whether it decides by the cluster's ACLs, so that they can be read and changed.
    fn keeps_acls(&self) -> bool {
        false
    }

    /// Whether `requester` may do everything with every resource. All such principals may be given the same answer.
    fn is_unlimited(&self, requester: Requester<'_>) -> bool;
}

/// Everybody may do everything: a cluster without an authorizer.
#[derive(Clone, Copy, Debug, Default)]
pub struct AllowAll;

impl Authorizer for AllowAll {
    fn allows(&self, _: Requester<'_>, _: Operation, _: Resource<'_>) -> bool {
        true
    }

    fn is_unlimited(&self, _: Requester<'_>) -> bool {
        true
    }
}
