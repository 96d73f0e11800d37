//! Checks the protection that DataNodes offer. `hdfs-native` accepts any offer, and does not report it.
//!
//! A DataNode names its levels in the first message of its SASL handshake, so a short connection of our own reveals them.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use aquifer_runtime::Resolver;
use futures::future::join_all;
use hadoop_native::proto::common::TokenProto;
use hadoop_native::security::DigestSaslSession;
use hadoop_native::security::sasl::SaslSession;
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::layout::{Block, DataNode};
use super::security::{Protection, Security, TRANSFER_PROTECTION};
use super::site::{self, Properties};
use crate::error::{AttemptError, ErrorKind};

/// A DataNode is checked again after this time, because it may have restarted with other settings.
const CHECK_LASTS: Duration = Duration::from_secs(300);
/// Clients skip the handshake with a DataNode on a lower port.
const FIRST_UNPRIVILEGED_PORT: u32 = 1024;
const SASL_MAGIC: [u8; 4] = 0xDEAD_BEEF_u32.to_be_bytes();
const MAX_MESSAGE_BYTES: usize = 16 << 10;

/// A DataNode's response to the start of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Offer {
    /// The strongest of its levels, which `hdfs-native` chooses.
    Sasl(Protection),
    /// No handshake takes place.
    PrivilegedPort,
    /// It has closed the connection, as a DataNode without SASL does.
    Closed,
    Unreachable,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Accepted,
    /// No data would be transferred anyway.
    Unknown,
    Rejected(ErrorKind, String),
}

fn judge(offer: Offer, minimum: Protection, uses_sasl: bool) -> Verdict {
    let weak = |what: &str| {
        let cause = format!(
            "{what}, but {TRANSFER_PROTECTION} is {minimum}; set the same level on the DataNodes and in hdfs-site.xml"
        );
        Verdict::Rejected(ErrorKind::Unprotected, cause)
    };
    match offer {
        Offer::Sasl(_) if !uses_sasl => Verdict::Rejected(
            ErrorKind::Denied,
            format!("requires SASL; set {TRANSFER_PROTECTION} in hdfs-site.xml as on the DataNodes"),
        ),
        Offer::Sasl(level) if level < minimum => weak(&format!("offers only {level}")),
        Offer::PrivilegedPort if minimum > Protection::Authentication => {
            weak("uses a privileged port instead of SASL")
        }
        Offer::Sasl(_) | Offer::PrivilegedPort => Verdict::Accepted,
        Offer::Closed if !uses_sasl => Verdict::Accepted,
        Offer::Closed | Offer::Unreachable => Verdict::Unknown,
    }
}

#[derive(Clone, Debug)]
struct Target {
    port: u32,
    token: TokenProto,
}

/// The results of the checks, by the addresses of the DataNodes.
#[derive(Debug, Default)]
struct Results {
    accepted: BTreeMap<String, Instant>,
    rejected: BTreeMap<String, Target>,
}

#[derive(Debug)]
pub(super) struct DataNodes {
    minimum: Protection,
    uses_sasl: bool,
    uses_host_names: bool,
    resolver: Resolver,
    time_limit: Duration,
    results: Mutex<Results>,
}

impl DataNodes {
    pub(super) fn new(
        config: &Properties,
        security: &Security,
        resolver: Resolver,
        time_limit: Duration,
    ) -> Self {
        Self {
            minimum: security.transfers,
            uses_sasl: security.uses_transfer_sasl,
            uses_host_names: site::uses_datanode_names(config),
            resolver,
            time_limit,
            results: Mutex::default(),
        }
    }

    /// The `host:port` to which the client connects.
    pub(super) fn address(&self, datanode: &DataNode) -> String {
        let host = if self.uses_host_names { &datanode.host } else { &datanode.ip };
        format!("{host}:{}", datanode.port)
    }

    /// Makes the resolver watch the names of the DataNodes of `blocks`, if the client uses them.
    pub(super) fn prefetch(&self, blocks: &[Block]) {
        if self.uses_host_names {
            blocks
                .iter()
                .flat_map(Block::datanodes)
                .for_each(|datanode| self.resolver.prefetch(&datanode.host));
        }
    }

    /// Whether a DataNode has been accepted recently, and none is known to be unacceptable.
    pub(super) fn are_trusted(&self) -> bool {
        let mut results = self.results.lock();
        results.accepted.retain(|_, at| at.elapsed() < CHECK_LASTS);
        !results.accepted.is_empty() && results.rejected.is_empty()
    }

    /// Checks the DataNodes of `blocks` that have not been accepted recently.
    pub(super) async fn check(&self, blocks: &[Block]) -> Result<(), AttemptError> {
        self.check_all(self.unchecked(blocks)).await.map(drop)
    }

    /// Establishes trust before a write, which may go to any DataNode. `sample` is the block of a file without records.
    pub(super) async fn check_before_write(&self, sample: &[Block]) -> Result<(), AttemptError> {
        let mut targets = self.results.lock().rejected.clone();
        targets.extend(self.unchecked(sample));
        let offers = self.check_all(targets).await?;
        if self.are_trusted() {
            return Ok(());
        }
        Err(match offers.iter().find(|(_, offer)| *offer == Offer::Closed) {
            Some((address, _)) => AttemptError::none(
                ErrorKind::Unprotected,
                format!(
                    "the DataNode {address} does not support SASL; set {TRANSFER_PROTECTION} on the DataNodes"
                ),
            ),
            None => {
                AttemptError::none(ErrorKind::Unavailable, "the DataNode of a new block cannot be reached")
            }
        })
    }

    fn unchecked(&self, blocks: &[Block]) -> BTreeMap<String, Target> {
        let (results, mut targets) = (self.results.lock(), BTreeMap::new());
        for block in blocks {
            for datanode in block.datanodes() {
                let address = self.address(datanode);
                if results.accepted.get(&address).is_none_or(|at| at.elapsed() >= CHECK_LASTS) {
                    targets.insert(
                        address,
                        Target { port: datanode.port, token: block.token.clone().unwrap_or_default() },
                    );
                }
            }
        }
        targets
    }

    async fn check_all(
        &self,
        targets: BTreeMap<String, Target>,
    ) -> Result<Vec<(String, Offer)>, AttemptError> {
        let offers = join_all(targets.iter().map(|(address, target)| self.offer(address, target))).await;
        let (mut results, mut outcome) = (self.results.lock(), Ok(()));
        for ((address, target), offer) in targets.iter().zip(&offers) {
            results.rejected.remove(address);
            match judge(*offer, self.minimum, self.uses_sasl) {
                Verdict::Accepted => drop(results.accepted.insert(address.clone(), Instant::now())),
                Verdict::Unknown => {}
                Verdict::Rejected(kind, cause) => {
                    results.rejected.insert(address.clone(), target.clone());
                    outcome = Err(AttemptError::none(kind, format!("the DataNode {address} {cause}")));
                }
            }
        }
        outcome.map(|()| targets.into_keys().zip(offers).collect())
    }

    async fn offer(&self, address: &str, target: &Target) -> Offer {
        if target.port < FIRST_UNPRIVILEGED_PORT {
            return Offer::PrivilegedPort;
        }
        let Ok(addresses) = self.resolver.resolve_with_port(address).await else { return Offer::Unreachable };
        let asking = async {
            let Ok(mut stream) = TcpStream::connect(&addresses[..]).await else { return Offer::Unreachable };
            let Ok(challenge) = exchange(&mut stream, &SASL_MAGIC, Vec::new()).await else {
                return Offer::Closed;
            };
            // A DataNode logs an error for a handshake that is not completed.
            let mut session = DigestSaslSession::from_token(
                "hdfs".to_owned(),
                "0".to_owned(),
                &target.token.clone().into(),
            );
            if let Ok((response, _)) = session.step(Some(&challenge)) {
                let _ = exchange(&mut stream, &[], response).await;
            }
            Offer::Sasl(strongest_level(&String::from_utf8_lossy(&challenge)))
        };
        timeout(self.time_limit, asking).await.unwrap_or(Offer::Unreachable)
    }
}

/// The strongest level in the `qop` directive of a DIGEST-MD5 challenge (RFC 2831).
fn strongest_level(challenge: &str) -> Protection {
    let levels =
        challenge.split_once("qop=\"").and_then(|(_, rest)| rest.split('"').next()).unwrap_or_default();
    if levels.contains("auth-conf") {
        Protection::Privacy
    } else if levels.contains("auth-int") {
        Protection::Integrity
    } else {
        Protection::Authentication
    }
}

/// Sends one message of the handshake, and returns the payload of the response.
async fn exchange(stream: &mut TcpStream, prefix: &[u8], payload: Vec<u8>) -> io::Result<Vec<u8>> {
    let message = Handshake { status: 0, payload: Some(payload) }.encode_length_delimited_to_vec();
    stream.write_all(&[prefix, &message].concat()).await?;
    let mut received = Vec::new();
    while received.len() < MAX_MESSAGE_BYTES && stream.read_buf(&mut received).await? > 0 {
        if let Ok(response) = Handshake::decode_length_delimited(&received[..]) {
            return response
                .payload
                .filter(|payload| !payload.is_empty())
                .ok_or(io::ErrorKind::InvalidData.into());
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// `DataTransferEncryptorMessageProto` of Hadoop's `datatransfer.proto`.
#[derive(Message)]
struct Handshake {
    #[prost(int32, required, tag = "1")]
    status: i32,
    #[prost(bytes = "vec", optional, tag = "2")]
    payload: Option<Vec<u8>>,
}

#[cfg(test)]
mod tests {
    use super::Protection::{Authentication, Integrity, Privacy};
    use super::*;

    #[test]
    fn a_datanode_must_offer_at_least_the_configured_protection() {
        for (offer, minimum, uses_sasl, expected) in [
            (Offer::Sasl(Privacy), Integrity, true, "accepted"),
            (Offer::Sasl(Integrity), Integrity, true, "accepted"),
            (Offer::Sasl(Integrity), Privacy, true, "unprotected"),
            (Offer::Sasl(Authentication), Authentication, false, "denied"),
            (Offer::PrivilegedPort, Authentication, true, "accepted"),
            (Offer::PrivilegedPort, Integrity, true, "unprotected"),
            (Offer::Closed, Authentication, false, "accepted"),
            (Offer::Closed, Privacy, true, "unknown"),
            (Offer::Unreachable, Privacy, true, "unknown"),
        ] {
            let verdict = match judge(offer, minimum, uses_sasl) {
                Verdict::Accepted => "accepted",
                Verdict::Unknown => "unknown",
                Verdict::Rejected(kind, _) => kind.label(),
            };
            assert_eq!(verdict, expected, "{offer:?}, {minimum}");
        }
    }

    #[test]
    fn only_the_qop_directive_of_a_challenge_counts() {
        for (challenge, expected) in [
            (r#"realm="auth-conf",qop="auth",charset=utf-8"#, Authentication),
            (r#"realm="0",qop="auth,auth-int""#, Integrity),
            (r#"qop="auth-conf,auth",cipher="3des""#, Privacy),
            ("", Authentication),
        ] {
            assert_eq!(strongest_level(challenge), expected);
        }
    }
}
