//! The certificate of the internal port: reloaded when its files change, and reported before it expires.

use std::convert::Infallible;
use std::sync::Arc;

use aquifer_peer::NodeTls;
use aquifer_runtime::{Clock, OnEnd, TaskGroup};
use aquifer_tls::{Renewable, StoreSource, ValidityProblem, keep_current};
use tracing::{error, info, warn};

struct InternalCertificate(Arc<NodeTls>);

/// Keeps the certificate current until `tasks` stop.
pub(crate) fn watch(tls: Arc<NodeTls>, tasks: &TaskGroup) {
    let stopping = tasks.stopping().child_token();
    tasks.spawn("internal certificates", OnEnd::Continue, async move {
        stopping.run_until_cancelled(keep_current(Arc::new(InternalCertificate(tls)))).await;
        Ok::<_, Infallible>(())
    });
}

/// A current or imminent problem with the certificate's validity period.
pub(crate) fn concern(tls: &NodeTls) -> Option<ValidityProblem> {
    ValidityProblem::of(&place(tls), tls.validity(), Clock::system().wall_ms() / 1000)
}

fn place(tls: &NodeTls) -> StoreSource {
    StoreSource {
        option: "listener.name.controller.ssl.keystore.location",
        path: Some(tls.files().certificate.clone()),
    }
}

impl Renewable for InternalCertificate {
    fn renew(&self) -> bool {
        let previous_refusal = self.0.refusal();
        match self.0.reload() {
            Ok(false) => false,
            Ok(true) => {
                let revoked = self.0.truststore().revoked();
                info!(
                    ends_at = self.0.validity().1,
                    revoked,
                    "reloaded TLS certificates: {}",
                    place(&self.0)
                );
                if let Some(rejection) = self.0.own_rejection() {
                    warn!("other nodes with the same files will not accept this node: {rejection}");
                }
                true
            }
            Err(error) => {
                if self.0.refusal() != previous_refusal {
                    error!(
                        "cannot load the changed certificates of the internal port; the previous ones remain in use: {error}"
                    );
                }
                false
            }
        }
    }

    fn expiry_concern(&self) -> Option<ValidityProblem> {
        concern(&self.0)
    }
}
