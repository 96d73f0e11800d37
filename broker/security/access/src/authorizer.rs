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

/// Decides whether a client may perform an operation on a resource.
///
/// It is called for each resource of each request, on the threads that serve clients, so it must decide from memory without
/// blocking. Decisions are not cached between requests, so changed rules apply to open connections.
pub trait Authorizer: fmt::Debug + Send + Sync {
    /// Whether `requester` may perform the operation on the resource.
    fn allows(&self, requester: Requester<'_>, operation: Operation, resource: Resource<'_>) -> bool;

    /// Whether `requester` may perform the operation on at least one resource of this type. `kind` has the wildcard name `*`.
    fn allows_any(&self, requester: Requester<'_>, operation: Operation, kind: Resource<'_>) -> bool {
        self.allows(requester, operation, kind)
    }

    /// Whether this authorizer uses the cluster's ACLs, so that clients can describe and change them.
    fn keeps_acls(&self) -> bool {
        false
    }

    /// Whether `requester` may do everything with every resource. All such principals may be given the same answer.
    fn is_unlimited(&self, requester: Requester<'_>) -> bool;
}

/// Allows all operations, for a cluster without an authorizer.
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
