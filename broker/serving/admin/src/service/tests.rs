//! The permissions and audit events that releases have offered. An existing row never changes.

use serde_json::{Value, json};

use super::*;
use crate::permissions::required;

/// Request: permissions on a client listener; log level; action, resource and details of the audit event.
const ROUTES: &str = "\
GET /v1/state: local; INFO
GET /v1/legacy-clients: local; INFO
GET /v1/conditions: Describe; INFO
GET /v1/cluster/bundle: Alter; INFO; bundle cluster
GET /v1/nodes/7: Describe; INFO
GET /v1/nodes/7/safe-to-stop: Describe; INFO
GET /v1/nodes/7/recovery: Describe; INFO
GET /v1/nodes/7/bundle: Alter; INFO; bundle node:7
POST /v1/nodes/7/drain: Alter; INFO; drain node:7
POST /v1/nodes/7/resume: Alter; INFO; resume node:7
POST /v1/nodes/7/decommission: Alter; INFO; decommission node:7
POST /v1/nodes/7/accept-loss: Alter; INFO; accept-loss node:7
GET /v1/balance: Describe; INFO
GET /v1/balance/plan: Describe; INFO
POST /v1/balance/pause: Alter; INFO; pause balance
POST /v1/balance/resume: Alter; INFO; resume balance
POST /v1/topics/orders/unpin: Alter, Describe orders; INFO; unpin topic:orders partitions [1,2]
GET /v1/deleted-topics: Describe; INFO
POST /v1/topics/orders/undelete: Alter, Delete orders; INFO; undelete topic:orders body
POST /v1/topics/orders/purge: Alter, Delete orders; INFO; purge topic:orders body
GET /v1/restores: Alter; DEBUG
POST /v1/restores/plan: Alter; INFO
POST /v1/restores/begin: Alter; INFO
POST /v1/topics/orders/cancel-restore: Alter; INFO; cancel-restore topic:orders
GET /v1/erasure: Describe; INFO
POST /v1/purged-topics/erase: Alter; INFO; erase purged-topics
GET /v1/tables: Describe; INFO
GET /v1/tables/orders: Describe; DEBUG
POST /v1/tables/orders/resume: Alter; INFO; resume table:orders
POST /v1/tables/orders/drop: Alter, Delete orders; INFO; drop table:orders body
GET /v1/store: Describe; INFO
GET /v1/store/progress: Describe; DEBUG
GET /v1/store/points: Describe; INFO
POST /v1/store/drop-points: Alter; INFO; drop-points store body
POST /v1/store/jobs/step: Alter; INFO
POST /v1/store/jobs/verify: Alter; INFO
POST /v1/store/jobs/accept-loss: Alter; INFO
POST /v1/store/jobs/take-back: Alter; INFO
GET /v1/store/jobs/9/progress: Alter; DEBUG
GET /v1/links/progress: Describe; DEBUG
POST /v1/links/old/change: Alter; INFO; change link:old body
GET /v1/links/old/role: Describe; DEBUG
POST /v1/links/old/demote: Alter; INFO; demote link:old body
POST /v1/users/import: Alter; INFO; import users
POST /v1/users/export: Alter, login; INFO; export users
POST /v1/access: local; INFO; /v1/access cluster
POST /v1/access/preview: local; INFO
POST /v1/acls/explain: Describe; INFO
POST /v1/principals/explain: Describe; INFO";

const UNKNOWN_PATHS_AND_WRONG_METHODS: &str = "\
GET v1/balance: local; INFO
POST /v1/unknown: local; INFO; /v1/unknown cluster
POST /v1/nodes/7/drain/: local; INFO;  node:7/drain
POST /v1/nodes/7/8/drain: local; INFO; drain node:7/8
GET /v1/nodes/7/drain: local; INFO
GET /v1/users/export: local; INFO
POST /v1/balance/plan: local; INFO; plan balance
DELETE /v1/nodes/7: local; INFO; 7 nodes";

fn check(row: &str, response: Result<Value, String>) {
    let (request, expected) = row.split_once(": ").unwrap();
    let (method, path) = request.split_once(' ').unwrap();
    let method = method.parse().unwrap();
    let permissions = required(&method, path).map_or("local".to_owned(), |it| {
        let topic = it.on_topic.map(|(operation, topic)| format!(", {operation:?} {topic}"));
        let login = if it.needs_login { ", login" } else { "" };
        format!("{:?}{}{login}", it.on_cluster, topic.unwrap_or_default())
    });
    let (level, event) = recorded(&Actor::default(), &method, path, b"body", &response.clone().into());
    let event = event.map_or(String::new(), |Event { action, resource, details, error, .. }| {
        assert_eq!(error, response.err(), "{request}");
        format!("; {action} {resource} {details}")
    });
    assert_eq!(format!("{permissions}; {level}{event}").trim_end(), expected, "{request}");
}

#[test]
fn requests_keep_their_permissions_log_levels_and_audit_events() {
    assert_eq!(ROUTES.lines().count(), crate::routes::ALL.len(), "every route needs a row");
    for row in ROUTES.lines().chain(UNKNOWN_PATHS_AND_WRONG_METHODS.lines()) {
        let field = if row.contains("/unpin") { "unpinned" } else { "credentials" };
        check(row, Ok(json!({ field: [1, 2] })));
    }
    check("POST /v1/users/export: Alter, login; DEBUG", Ok(json!({ "credentials": null })));
    check("POST /v1/nodes//drain: Alter; INFO; drain node:", Err("invalid node".to_owned()));
}
