//! Records denied requests and the outcomes of changes in the audit log.

use std::net::IpAddr;

use aquifer_access::{Operation, Resource};
use aquifer_audit::{Actor, Audit, Event, Kind};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ApiKey;

use crate::call::Call;
use crate::errors::NONE;

/// Errors after which a change may nevertheless have taken effect.
const UNCERTAIN: [Code; 6] = [
    Code::RequestTimedOut,
    Code::UnknownServerError,
    Code::KafkaStorageError,
    Code::NotLeaderOrFollower,
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
];

/// APIs whose requests can make an audited change.
const CHANGING: [ApiKey; 23] = [
    ApiKey::Metadata,
    ApiKey::FindCoordinator,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::DeleteRecords,
    ApiKey::WriteTxnMarkers,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::AlterConfigs,
    ApiKey::CreatePartitions,
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::DeleteGroups,
    ApiKey::ElectLeaders,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::OffsetDelete,
    ApiKey::AlterClientQuotas,
    ApiKey::AlterUserScramCredentials,
    ApiKey::UpdateFeatures,
    ApiKey::UnregisterBroker,
    // It creates internal topics.
    ApiKey::StreamsGroupHeartbeat,
];

/// Whether a request with this API key must complete even if its connection closes, so that its change is audited.
pub(crate) fn may_change(key: i16) -> bool {
    CHANGING.iter().any(|api| *api as i16 == key)
}

/// Records a refused login or TLS handshake. `user` is the name that the client gave, if any.
pub(crate) fn refused_login(audit: &Audit, ip: IpAddr, listener: &str, user: &str, reason: String) {
    audit.record(|| {
        let user = if user.is_empty() { String::new() } else { format!("User:{user}") };
        let (address, listener) = (ip.to_string(), listener.to_owned());
        Event::refused_login(Actor { user, address, listener, client_id: String::new() }, reason)
    });
}

impl Call {
    /// Records the outcome of a requested change: the response's error code, the resource, and the details of the change.
    pub fn audit(&self, code: i16, change: impl FnOnce() -> (String, String)) {
        let event = || {
            let (resource, details) = change();
            let error = (code != NONE).then(|| match Code::try_from_code(code) {
                Some(error) => format!("{error:?}"),
                None => format!("error {code}"),
            });
            self.event(Kind::Change, self.api.shape.api.to_owned(), resource, details, error)
        };
        let audit = &self.context.services.audit;
        if code == NONE || UNCERTAIN.iter().any(|uncertain| uncertain.code() == code) {
            audit.record(event);
        } else {
            audit.record_refused(event);
        }
    }

    /// Records a denied operation.
    pub fn audit_denial(&self, operation: Operation, resource: Resource<'_>) {
        self.context.services.audit.record(|| {
            let resource = match resource {
                Resource::Cluster => "cluster".to_owned(),
                Resource::Topic(name) => format!("topic:{name}"),
                Resource::Group(name) => format!("group:{name}"),
                Resource::TransactionalId(name) => format!("transactional-id:{name}"),
                Resource::DelegationToken(name) => format!("token:{name}"),
                Resource::User(name) => format!("user:{name}"),
            };
            self.event(Kind::Access, format!("{operation:?}"), resource, String::new(), None)
        });
    }

    fn event(
        &self,
        kind: Kind,
        action: String,
        resource: String,
        details: String,
        error: Option<String>,
    ) -> Event {
        Event { kind, actor: self.actor(), action, resource, details, error }
    }

    /// The caller, as the audit log records it.
    pub fn actor(&self) -> Actor {
        self.peer.actor(self.client_id.as_deref().unwrap_or_default())
    }
}
