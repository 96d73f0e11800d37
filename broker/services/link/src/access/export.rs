//! Transfers the SCRAM credentials of an Aquifer cluster to its standby, through the admin API.
//!
//! The standby requests one page after the other with a digest of its own copy of that page, and receives only the pages that differ.
//! A log index could not replace the digest, because a restored source uses its indexes again.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::ScramKeys;
use aquifer_kafka_client::{AclOperation, RemoteResponse};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::users::follows_users;
use crate::broker::Broker;
use crate::view::View;
use crate::{ErrorKind, Result, other, remote};

/// The admin route of [`Links::export_users`](crate::Links::export_users).
pub const EXPORT_USERS: &str = "/v1/users/export";
const CREDENTIALS_PER_PAGE: usize = 2_000;
/// Short, because the standby's ACLs and quotas wait for the same round.
const QUORUM_LIMIT: Duration = Duration::from_secs(3);

/// A user's name, and Kafka's number of a mechanism.
pub(super) type CredentialId = (String, i8);
pub(super) type Credentials = BTreeMap<CredentialId, Arc<ScramKeys>>;
/// The error says why the source exports no credentials, and what to do.
type Exported<T> = std::result::Result<T, &'static str>;

/// Requests one page of credentials.
#[derive(Default, Serialize, Deserialize)]
pub struct ExportRequest {
    /// The source's cluster id. Its address may lead to a new, empty cluster before the link notices.
    source: String,
    /// The standby's cluster id.
    standby: String,
    after: Option<CredentialId>,
    digest: Vec<u8>,
}

/// The response to an [`ExportRequest`].
#[derive(Serialize, Deserialize)]
pub struct ExportPage {
    /// `None` if the request has their digest.
    credentials: Option<Vec<(CredentialId, Arc<ScramKeys>)>>,
    /// Where the page ends, unless it is the last one.
    end: Option<CredentialId>,
}

/// Answers the request of a standby.
pub(crate) async fn respond(broker: &Broker, request: ExportRequest) -> Result<ExportPage> {
    broker.parts.metadata.catch_up(QUORUM_LIMIT).await.map_err(other)?;
    let image = broker.image();
    if image.cluster_id().is_none_or(|own| own.to_string() != request.source) {
        return Err(other("the broker belongs to another cluster"));
    }
    if image.links().any(|link| follows_users(link) && link.source == request.standby) {
        return Err(other(
            "each cluster is a standby of the other, and would undo its changes; set --no-access on one of the two links",
        ));
    }
    Ok(page(image.security().scram.range::<_, CredentialId>((request.start(), Unbounded)), &request.digest))
}

impl ExportRequest {
    fn start(&self) -> Bound<CredentialId> {
        self.after.clone().map_or(Unbounded, Excluded)
    }

    /// Stores a response in `copy`, and becomes the request for the next page. Returns whether there is one.
    fn advance(
        &mut self,
        ExportPage { credentials, end }: ExportPage,
        copy: &mut Credentials,
    ) -> Result<bool> {
        if end.is_some() && end <= self.after {
            return Err(other("the source's pages of users are out of order"));
        }
        if let Some(credentials) = credentials {
            copy.extract_if((self.start(), end.clone().map_or(Unbounded, Included)), |_, _| true)
                .for_each(drop);
            copy.extend(credentials);
        }
        self.after = end;
        self.digest = digest(copy.range((self.start(), Unbounded)));
        Ok(self.after.is_some())
    }

    async fn send(&self, view: &View, broker: Option<i32>) -> Result<Exported<ExportPage>> {
        let Some(broker) = broker else {
            return Ok(Err(
                "the source does not export passwords; for Kafka, run `aquifer link import-users --replace` after each change, \
                 and delete users on both clusters",
            ));
        };
        let body = serde_json::to_string(self).map_err(other)?;
        let RemoteResponse { status, body } =
            remote::send(&view.client, broker, "POST", EXPORT_USERS.to_owned(), body).await?;
        // The parser's error could quote a key.
        let malformed = |_| other("the source's list of users is malformed");
        match status {
            200 => serde_json::from_value(body).map(Ok).map_err(malformed),
            403 if !view.client.cluster_permissions().await?.contains(&AclOperation::Alter) => {
                Err(ErrorKind::Permission.error(
                    "the link's user needs the Alter permission on the source cluster, to read SCRAM keys",
                ))
            }
            403 => Ok(Err(
                "the source does not permit their export; it needs an authorizer and admin.remote.access=authorized, and the \
                 link must log in",
            )),
            404 => Ok(Err("the source's release cannot export them; upgrade it to Aquifer 0.5 or later")),
            _ => {
                Err(other(body["error"].as_str().unwrap_or_default())
                    .about("the source cannot export its users"))
            }
        }
    }
}

/// Makes `copy` equal to the source's credentials.
pub(super) async fn refresh(view: &View, standby: String, copy: &mut Credentials) -> Result<Exported<()>> {
    let (source, broker) = (view.cluster.clone(), view.client.admin_broker().await?);
    let mut request = ExportRequest { source, standby, after: None, digest: digest(copy.iter()) };
    loop {
        let page = match request.send(view, broker).await? {
            Ok(page) => page,
            Err(reason) => return Ok(Err(reason)),
        };
        if !request.advance(page, copy)? {
            return Ok(Ok(()));
        }
    }
}

/// Why a standby could not follow the source's users. The requested page is beyond all names, so that no key is transferred.
pub(crate) async fn obstacle(view: &View) -> Option<String> {
    let after = Some((char::MAX.to_string(), i8::MAX));
    let request = ExportRequest { source: view.cluster.clone(), after, ..ExportRequest::default() };
    let sent = async { request.send(view, view.client.admin_broker().await?).await?.map_err(other) };
    sent.await.err().map(String::from)
}

fn page<'a>(rest: impl Iterator<Item = (&'a CredentialId, &'a Arc<ScramKeys>)>, known: &[u8]) -> ExportPage {
    let entries: Vec<_> = rest.take(CREDENTIALS_PER_PAGE).collect();
    ExportPage {
        end: entries.get(CREDENTIALS_PER_PAGE - 1).map(|(id, _)| (*id).clone()),
        credentials: (digest(entries.iter().copied()) != known)
            .then(|| entries.into_iter().map(|(id, keys)| (id.clone(), keys.clone())).collect()),
    }
}

/// The digest of the first page of `rest`.
fn digest<'a>(rest: impl Iterator<Item = (&'a CredentialId, &'a Arc<ScramKeys>)>) -> Vec<u8> {
    let mut hash = Context::new(&SHA256);
    for ((user, mechanism), keys) in rest.take(CREDENTIALS_PER_PAGE) {
        let (mechanism, iterations) = (mechanism.to_be_bytes(), keys.iterations.to_be_bytes());
        for field in
            [user.as_bytes(), &mechanism, &iterations, &keys.salt, &keys.stored_key, &keys.server_key]
        {
            hash.update(&(field.len() as u64).to_be_bytes());
            hash.update(field);
        }
    }
    hash.finish().as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use aquifer_image::MAX_SCRAM_CREDENTIALS;

    use super::super::users::tests::keys;
    use super::*;

    /// Returns the number of pages that contained keys.
    fn transfer(source: &Credentials, copy: &mut Credentials) -> usize {
        let mut request = ExportRequest { digest: digest(copy.iter()), ..ExportRequest::default() };
        let (mut pages, mut has_more) = (0, true);
        while has_more {
            let page = page(source.range((request.start(), Unbounded)), &request.digest);
            pages += usize::from(page.credentials.as_ref().is_some_and(|it| !it.is_empty()));
            has_more = request.advance(page, copy).unwrap();
        }
        assert!(source.iter().eq(copy.iter()));
        pages
    }

    #[test]
    fn only_the_pages_that_differ_are_transferred() {
        let id = |number: usize| (format!("user-{number:06}"), 1);
        let original: Credentials = (0..MAX_SCRAM_CREDENTIALS).map(|number| (id(number), keys(1))).collect();
        let (mut source, mut copy) = (original.clone(), Credentials::new());
        assert_eq!(transfer(&source, &mut copy), MAX_SCRAM_CREDENTIALS / CREDENTIALS_PER_PAGE);
        assert_eq!(transfer(&source, &mut copy), 0);
        source.remove(&id(CREDENTIALS_PER_PAGE - 1));
        source.insert(id(50_000), keys(2));
        source.remove(&id(MAX_SCRAM_CREDENTIALS - 1));
        assert_eq!(transfer(&source, &mut copy), 3);
        assert_eq!(transfer(&original, &mut copy), 3, "the source was restored");
        assert_eq!(transfer(&Credentials::new(), &mut copy), 0);
    }
}
