//! The table of all routes, for both the server and its clients.
//!
//! A released row keeps its method, path and audit action. Each path has one method and at most one parameter.

use std::borrow::Cow;
use std::fmt::Display;

use aquifer_access::Operation;
use hyper::Method;
use tracing::Level;

use self::Audited::{Always, ByJob, IfKeys, Never, WithBody, WithUnpinned};
use self::Permission::{Alter, AlterAndLogin, AlterAndTopic, AlterForStandby, Describe, Local};

/// A request of the admin API.
pub struct Route {
    pub(crate) method: Method,
    pub(crate) path: Cow<'static, str>,
    pub(crate) permission: Permission,
    pub(crate) audited: Audited,
    /// `DEBUG` if a command or a standby may poll for days. A request with an audit event is logged at `INFO`.
    pub(crate) level: Level,
}

/// The permission on the cluster that a client listener requires.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Only the admin socket accepts the request.
    Local,
    Describe,
    /// For changes, and for logs and the results of jobs, which name any topic, group or user.
    Alter,
    /// Also requires this permission on the topic in the path.
    AlterAndTopic(Operation),
    /// Passwords can be guessed from their keys, so no setting gives the keys to every client.
    AlterAndLogin,
    /// Needs no authorizer and no login, because the broker acts only if the standby in its own link file confirms the request.
    AlterForStandby,
}

/// Whether a request has an audit event, and the event's action.
#[derive(Clone, Copy)]
pub(crate) enum Audited {
    Never,
    /// The job records the event when its result is known.
    ByJob,
    Always(&'static str),
    /// The event includes the request's body, which must contain no secret.
    WithBody(&'static str),
    /// The event lists the partitions that were unpinned.
    WithUnpinned(&'static str),
    /// Only if the response contains a key.
    IfKeys(&'static str),
}

macro_rules! routes {
    ($($constant:ident: $method:ident $path:expr, $permission:expr, $audited:expr, $level:ident;)*) => {
        $(
            #[doc = stringify!($method $path)]
            pub const $constant: Route = Route {
                method: Method::$method,
                path: Cow::Borrowed($path),
                permission: $permission,
                audited: $audited,
                level: Level::$level,
            };
        )*

        pub(crate) const ALL: &[Route] = &[$($constant),*];
    };
}

routes! {
    STATE: GET "/v1/state", Local, Never, INFO;
    LEGACY_CLIENTS: GET "/v1/legacy-clients", Local, Never, INFO;
    CONDITIONS: GET "/v1/conditions", Describe, Never, INFO;
    CLUSTER_BUNDLE: GET "/v1/cluster/bundle", Alter, Always("bundle"), INFO;

    NODE: GET "/v1/nodes/{node}", Describe, Never, INFO;
    SAFE_TO_STOP: GET "/v1/nodes/{node}/safe-to-stop", Describe, Never, INFO;
    RECOVERY: GET "/v1/nodes/{node}/recovery", Describe, Never, INFO;
    NODE_BUNDLE: GET "/v1/nodes/{node}/bundle", Alter, Always("bundle"), INFO;
    DRAIN: POST "/v1/nodes/{node}/drain", Alter, Always("drain"), INFO;
    RESUME_NODE: POST "/v1/nodes/{node}/resume", Alter, Always("resume"), INFO;
    DECOMMISSION: POST "/v1/nodes/{node}/decommission", Alter, Always("decommission"), INFO;
    ACCEPT_NODE_LOSS: POST "/v1/nodes/{node}/accept-loss", Alter, Always("accept-loss"), INFO;

    BALANCE: GET "/v1/balance", Describe, Never, INFO;
    BALANCE_PLAN: GET "/v1/balance/plan", Describe, Never, INFO;
    PAUSE_BALANCE: POST "/v1/balance/pause", Alter, Always("pause"), INFO;
    RESUME_BALANCE: POST "/v1/balance/resume", Alter, Always("resume"), INFO;
    UNPIN: POST "/v1/topics/{topic}/unpin", AlterAndTopic(Operation::Describe), WithUnpinned("unpin"), INFO;

    DELETED_TOPICS: GET "/v1/deleted-topics", Describe, Never, INFO;
    UNDELETE: POST "/v1/topics/{topic}/undelete", AlterAndTopic(Operation::Delete), WithBody("undelete"), INFO;
    PURGE: POST "/v1/topics/{topic}/purge", AlterAndTopic(Operation::Delete), WithBody("purge"), INFO;
    RESTORES: GET "/v1/restores", Alter, Never, DEBUG;
    PLAN_RESTORE: POST "/v1/restores/plan", Alter, Never, INFO;
    BEGIN_RESTORE: POST "/v1/restores/begin", Alter, ByJob, INFO;
    CANCEL_RESTORE: POST "/v1/topics/{topic}/cancel-restore", Alter, Always("cancel-restore"), INFO;
    ERASURE: GET "/v1/erasure", Describe, Never, INFO;
    ERASE_PURGED: POST "/v1/purged-topics/erase", Alter, Always("erase"), INFO;

    TABLES: GET "/v1/tables", Describe, Never, INFO;
    TABLE: GET "/v1/tables/{table}", Describe, Never, DEBUG;
    RESUME_TABLE: POST "/v1/tables/{table}/resume", Alter, Always("resume"), INFO;
    DROP_TABLE: POST "/v1/tables/{table}/drop", AlterAndTopic(Operation::Delete), WithBody("drop"), INFO;

    STORE: GET "/v1/store", Describe, Never, INFO;
    STORE_PROGRESS: GET "/v1/store/progress", Describe, Never, DEBUG;
    POINTS: GET "/v1/store/points", Describe, Never, INFO;
    DROP_POINTS: POST "/v1/store/drop-points", Alter, WithBody("drop-points"), INFO;
    CHANGE_STORE: POST "/v1/store/jobs/step", Alter, ByJob, INFO;
    VERIFY_STORE: POST "/v1/store/jobs/verify", Alter, Never, INFO;
    ACCEPT_STORE_LOSS: POST "/v1/store/jobs/accept-loss", Alter, ByJob, INFO;
    TAKE_STORE_BACK: POST "/v1/store/jobs/take-back", Alter, ByJob, INFO;
    JOB_PROGRESS: GET "/v1/store/jobs/{job}/progress", Alter, Never, DEBUG;

    LINKS: GET "/v1/links/progress", Describe, Never, DEBUG;
    CHANGE_LINK: POST "/v1/links/{link}/change", Alter, WithBody("change"), INFO;
    LINK_ROLE: GET aquifer_link::LINK_ROLE, Describe, Never, DEBUG;
    DEMOTE: POST aquifer_link::DEMOTE, AlterForStandby, WithBody("demote"), INFO;
    IMPORT_USERS: POST "/v1/users/import", Alter, Always("import"), INFO;
    EXPORT_USERS: POST aquifer_link::EXPORT_USERS, AlterAndLogin, IfKeys("export"), DEBUG;

    APPLY_ACCESS: POST "/v1/access", Local, Always("/v1/access"), INFO;
    PREVIEW_ACCESS: POST "/v1/access/preview", Local, Never, INFO;
    EXPLAIN_ACLS: POST "/v1/acls/explain", Describe, Never, INFO;
    EXPLAIN_PRINCIPALS: POST "/v1/principals/explain", Describe, Never, INFO;
}

impl Route {
    /// Fills in the path's parameter. Panics if the path has none.
    pub fn of(self, parameter: impl Display) -> Self {
        let (before, after) = self.around_parameter().expect("the path has a parameter");
        Self { path: format!("{before}{parameter}{after}").into(), ..self }
    }

    /// The parameter in `path`, if `path` belongs to this route. An empty parameter matches, so that the handler
    /// reports it: clients take 404 to mean that the node's release lacks the command.
    pub(crate) fn matches<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((before, after)) = self.around_parameter() else { return (self.path == path).then_some("") };
        path.strip_prefix(before)?.strip_suffix(after).filter(|parameter| !parameter.contains('/'))
    }

    fn around_parameter(&self) -> Option<(&str, &str)> {
        Some((self.path.split_once('{')?.0, self.path.split_once('}')?.1))
    }
}
