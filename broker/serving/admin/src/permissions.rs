//! Decides which admin requests a client listener accepts, and which permissions they require.

use aquifer_access::Operation;
use aquifer_server::RemoteAccess;
use hyper::Method;
use serde_json::Value;

use super::redact::HIDDEN;
use super::router::find;
use super::routes::Permission;

/// The permissions that a request requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Required<'a> {
    /// `Describe` for a query, and `Alter` for all other requests.
    pub(super) on_cluster: Operation,
    pub(super) on_topic: Option<(Operation, &'a str)>,
    /// Whether the client must log in and have an ACL even with `admin.remote.access=all`.
    pub(super) needs_login: bool,
    /// Whether `admin.remote.access=authorized` also accepts a client that has not logged in.
    pub(super) is_confirmed_otherwise: bool,
}

/// Returns `None` for a request that client listeners do not accept.
pub(super) fn required<'a>(method: &Method, path: &'a str) -> Option<Required<'a>> {
    let (route, parameter) = find(method, path).ok()?;
    let (on_cluster, on_topic) = match route.permission {
        Permission::Local => return None,
        Permission::Describe => (Operation::Describe, None),
        Permission::Alter | Permission::AlterAndLogin | Permission::AlterForStandby => {
            (Operation::Alter, None)
        }
        Permission::AlterAndTopic(operation) => (Operation::Alter, Some((operation, parameter))),
    };
    let needs_login = route.permission == Permission::AlterAndLogin;
    let is_confirmed_otherwise = route.permission == Permission::AlterForStandby;
    Some(Required { on_cluster, on_topic, needs_login, is_confirmed_otherwise })
}

/// Why `admin.remote.access` excludes a request before any ACL is evaluated, if it does.
pub(super) fn exclusion(
    access: RemoteAccess,
    on_cluster: Operation,
    has_authorizer: bool,
    is_anonymous: bool,
) -> Option<&'static str> {
    match access {
        RemoteAccess::None => Some(
            "the broker accepts no node commands on its listeners (admin.remote.access=none); run the command on \
             the host of a node",
        ),
        _ if on_cluster == Operation::Describe => None,
        RemoteAccess::Read => Some(
            "the broker accepts only queries on its listeners (admin.remote.access=read); run the command on the \
             host of a node",
        ),
        RemoteAccess::Authorized if !has_authorizer => Some(
            "the broker has no authorizer, so it accepts only queries on its listeners; run the command on the \
             host of a node with --config FILE instead of --bootstrap-server, configure authorizer.class.name, or set admin.remote.access=all to allow the command \
             for every client",
        ),
        RemoteAccess::Authorized if is_anonymous => Some(
            "a client that has not authenticated can only run queries (admin.remote.access); log \
             in with --command-config or --profile, or run the command on the host of a node",
        ),
        RemoteAccess::Authorized | RemoteAccess::All => None,
    }
}

/// Removes the topics that the caller may not describe from the response to a query.
///
/// A list of topics omits them. Elsewhere only the name is replaced, so that loads and moves remain complete.
pub(super) fn hide_topics(response: &mut Value, may_describe: &impl Fn(&str) -> bool) {
    if let Value::Array(topics) = response {
        topics.retain(|row| row["topic"].as_str().is_none_or(may_describe));
    }
    hide_names(response, may_describe);
}

fn hide_names(value: &mut Value, may_describe: &impl Fn(&str) -> bool) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| hide_names(item, may_describe)),
        Value::Object(fields) => {
            for (name, field) in fields {
                match field {
                    Value::String(topic) if name == "topic" && !may_describe(topic) => {
                        HIDDEN.clone_into(topic);
                    }
                    other => hide_names(other, may_describe),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_authenticated_and_authorized_clients_make_changes_by_default() {
        let accepts = |access, operation| {
            [(false, true), (false, false), (true, true), (true, false)]
                .map(|(authorizer, anonymous)| exclusion(access, operation, authorizer, anonymous).is_none())
        };
        assert_eq!(accepts(RemoteAccess::Authorized, Operation::Alter), [false, false, false, true]);
        assert_eq!(accepts(RemoteAccess::Authorized, Operation::Describe), [true; 4]);
        assert_eq!(accepts(RemoteAccess::All, Operation::Alter), [true; 4]);
        assert_eq!(accepts(RemoteAccess::Read, Operation::Alter), [false; 4]);
        assert_eq!(accepts(RemoteAccess::Read, Operation::Describe), [true; 4]);
        assert_eq!(accepts(RemoteAccess::None, Operation::Describe), [false; 4]);
    }

    #[test]
    fn topics_without_permission_are_omitted_or_lose_their_names() {
        let hidden = |mut response: Value| {
            hide_topics(&mut response, &|topic| topic == "mine");
            response
        };
        assert_eq!(hidden(json!([{"topic": "mine"}, {"topic": "other"}])), json!([{"topic": "mine"}]));
        assert_eq!(
            hidden(json!({"moves": [{"topic": "other", "to": 2}, {"topic": "mine"}]})),
            json!({"moves": [{"topic": "(hidden)", "to": 2}, {"topic": "mine"}]})
        );
    }
}
