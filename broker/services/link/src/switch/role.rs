//! What the two clusters of a switch request from each other, through their admin APIs.

use std::ops::Range;

use aquifer_image::{Image, LinkSettings, Switch};
use aquifer_kafka_client::RemoteResponse;
use aquifer_types::{LogIndex, TopicId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::view::View;
use crate::{ErrorKind, Result, other, remote};

/// The admin route of [`Links::role`](crate::Links::role).
pub const LINK_ROLE: &str = "/v1/links/{link}/role";
/// The admin route of [`Links::demote`](crate::Links::demote).
pub const DEMOTE: &str = "/v1/links/{link}/demote";

/// A cluster's role towards the other cluster, including every change that was committed before the request.
#[derive(Debug, Serialize, Deserialize)]
pub struct Role {
    pub(crate) cluster: String,
    /// Its link of the requested name. A primary has none.
    pub(crate) link: Option<RemoteLink>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RemoteLink {
    pub(crate) source: String,
    pub(crate) settings: LinkSettings,
    pub(crate) skipped: Vec<String>,
    pub(crate) switch: Option<Switch>,
    pub(crate) has_failed_over: bool,
    pub(crate) has_copied_users: bool,
    pub(crate) next_producer: i64,
    /// While the cluster is demoting: its logs, or why they can still change.
    pub(crate) final_logs: Option<std::result::Result<Vec<FinalLog>, String>>,
}

/// A topic of the old primary that no longer changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinalLog {
    pub(crate) topic: String,
    pub(crate) id: TopicId,
    /// The offsets of each partition.
    pub(crate) offsets: Vec<Range<i64>>,
}

/// Makes a primary read-only. It obeys only after the standby that its own file names has confirmed the switch.
#[derive(Debug, Serialize, Deserialize)]
pub struct DemoteRequest {
    /// The standby's cluster id.
    pub(crate) standby: String,
    /// The id of the switch. Without it, the primary only checks the request.
    pub(crate) switch: Option<LogIndex>,
}

pub(crate) fn cluster_id(image: &Image) -> String {
    image.cluster_id().map(|id| id.to_string()).unwrap_or_default()
}

/// The other cluster's link of this name, if that link's source is the cluster `own`.
pub(super) async fn query(view: &View, name: &str, own: &str) -> Result<Option<RemoteLink>> {
    let Role { cluster, link } = call(view, "GET", LINK_ROLE.replace("{link}", name), String::new()).await?;
    if cluster != view.cluster {
        return Err(other(format!("cluster {cluster} has responded instead of cluster {}", view.cluster)));
    }
    Ok(link.filter(|link| link.source == own))
}

/// Returns the names of the topics that become read-only.
pub(super) async fn demote(view: &View, name: &str, request: &DemoteRequest) -> Result<Vec<String>> {
    let body = serde_json::to_string(request).map_err(other)?;
    call(view, "POST", DEMOTE.replace("{link}", name), body).await
}

async fn call<T: DeserializeOwned>(view: &View, method: &str, path: String, body: String) -> Result<T> {
    let Some(broker) = view.client.admin_broker().await? else {
        return Err(other(
            "the other cluster is not Aquifer, so it cannot become a standby; see docs/operate/standby.md#a-kafka-primary",
        ));
    };
    let RemoteResponse { status, body } = remote::send(&view.client, broker, method, path, body).await?;
    let reason = || format!("the other cluster refuses: {}", body["error"].as_str().unwrap_or_default());
    match status {
        200 => serde_json::from_value(body).map_err(other),
        403 => Err(ErrorKind::Permission.error(reason())),
        404 => Err(other("the other cluster's release cannot switch; upgrade it to Aquifer 0.6 or later")),
        _ => Err(other(reason())),
    }
}
