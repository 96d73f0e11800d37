//! `aquifer erase`: the status, for which every broker is queried, and the erasure of purged topics.

use std::sync::Arc;
use std::time::Duration;

use aquifer_erasure::{BrokerReport, EraseStatus};
use aquifer_heartbeat::Port;
use aquifer_peer::codec::{Empty, PackedMap};
use aquifer_peer::{Declined, Rpc, channels};
use aquifer_types::NodeId;
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::open_broker::OpenBroker;
use super::{Router, routes};

const REPORT: Rpc<Empty, PackedMap<BrokerReport>> = Rpc::on(&channels::ERASURE);
const QUERY_LIMIT: Duration = Duration::from_secs(5);

/// The result of `aquifer erase purged`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct StartedErasure {
    /// When all copies must be gone.
    pub deadline_ms: i64,
}

struct Erasures {
    node: NodeId,
    broker: OpenBroker,
    port: Option<Port>,
}

/// Adds the routes of erasures, and responds to the other brokers for as long as the router exists.
pub(super) fn handlers(router: Router, node: NodeId, broker: &OpenBroker, port: Option<&Port>) -> Router {
    let erasures = Arc::new(Erasures { node, broker: broker.clone(), port: port.cloned() });
    if let Some(port) = port {
        REPORT.serve(&port.listener, Arc::downgrade(&erasures), |erasures, _, ()| async move {
            let broker = erasures.upgrade().and_then(|erasures| erasures.broker.get().ok());
            Ok(broker.ok_or_else(|| Declined("it is starting or stopping".to_owned()))?.eraser.report())
        });
    }
    router
        .route(
            routes::ERASURE,
            &erasures,
            |it, _| async move { Ok(Box::pin(it.status()).await?) },
        )
        .route(routes::ERASE_PURGED, broker, |broker, _| async move {
            Ok(StartedErasure { deadline_ms: broker.get()?.eraser.erase_purged().await? })
        })
}

impl Erasures {
    async fn status(&self) -> Result<EraseStatus, String> {
        let broker = self.broker.get()?;
        let (eraser, image) = (&broker.eraser, broker.metadata.image());
        let live: Vec<_> = image.brokers().filter(|it| it.is_live()).map(|it| it.node).collect();
        let queries = live.into_iter().map(|node| async move {
            let Some(port) = self.port.as_ref().filter(|_| node != self.node) else {
                return (node, Ok(eraser.report()));
            };
            match REPORT.call(&port.peers, node, &(), QUERY_LIMIT).await {
                Err(error) if error.is_unknown_channel() => {
                    (node, Err("it runs an earlier release".to_owned()))
                }
                report => (node, report.map_err(|error| error.to_string())),
            }
        });
        eraser.status(&join_all(queries).await.into_iter().collect()).await
    }
}
