use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Command, Image, Outcome, Rejection, UpdateFeatures};
use aquifer_quorum::{Described, Effect, ReadIndexError};
use aquifer_runtime::{Backoff, OnEnd, Random, TaskGroup};
use aquifer_types::LogIndex;
use futures::future::BoxFuture;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::warn;

use crate::entries::{Entries, Tapped};
use crate::error::{Behind, ProposeError};
use crate::follower::Follower;
use crate::source::Source;

/// Backoff for retrying a proposal that certainly had no effect.
const RETRY: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(250)];
/// Backoff for retrying a proposal whose outcome is unknown.
const ASK_AGAIN: [Duration; 2] = [Duration::from_millis(20), Duration::from_secs(1)];
/// Interval between log messages about a proposal that is still being retried.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The lag below which a starting broker counts as current.
const CURRENT_WITHIN: Duration = Duration::from_secs(2);

/// Settings of a [`MetadataClient`].
#[derive(Clone, Copy, Debug)]
pub struct ClientConfig {
    /// Total time limit of a proposal, including retries, the commit and the update of the local image.
    pub propose_limit: Duration,
    /// How long startup waits for the cluster to form. `None` waits indefinitely, as with several
    /// controllers.
    pub form_limit: Option<Duration>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self { propose_limit: Duration::from_secs(15), form_limit: Some(Duration::from_secs(15)) }
    }
}

/// A broker's view of the metadata. Cheap to clone.
#[derive(Clone)]
pub struct MetadataClient {
    source: Source,
    images: watch::Receiver<Arc<Image>>,
    tap: broadcast::Sender<Tapped>,
    config: ClientConfig,
    random: Random,
}

impl MetadataClient {
    /// Follows `source` in a task of `tasks`, and waits until the cluster is bootstrapped. `random` adds
    /// jitter to retries.
    ///
    /// # Errors
    /// [`ProposeError::Unavailable`] if the quorum stops first, or the cluster does not form in time.
    pub fn start<'a>(
        source: impl Into<Source>,
        config: ClientConfig,
        random: &'a Random,
        tasks: &'a TaskGroup,
    ) -> BoxFuture<'a, Result<Self, ProposeError>> {
        Self::start_from(source.into(), config, random, tasks)
    }

    fn start_from<'a>(
        source: Source,
        config: ClientConfig,
        random: &'a Random,
        tasks: &'a TaskGroup,
    ) -> BoxFuture<'a, Result<Self, ProposeError>> {
        Box::pin(async move {
            let (follower, images) = Follower::new(source.clone());
            let tap = follower.tap.clone();
            let on_end = match source {
                // The feed ends only when the quorum member stops, which the member's own task handles.
                Source::Member(_) => OnEnd::Continue,
                // This release cannot follow the cluster, or the broker's metadata differs from the quorum's.
                Source::Remote(_) => OnEnd::StopGroup,
            };
            tasks.spawn("metadata-follower", on_end, follower.run(tasks.stopping().clone()));
            if let Source::Remote(quorum) = source.clone() {
                let stopping = tasks.stopping().clone();
                tasks.spawn("metadata-controllers", OnEnd::Continue, async move {
                    stopping.run_until_cancelled(quorum.watch_controllers()).await.map_or(Ok(()), Err)
                });
            }
            let client = Self { source, images, tap, config, random: random.clone() };
            let mut changes = client.changes();
            let formed = changes.wait_for(|image| image.cluster_id().is_some());
            let formed = match config.form_limit {
                None => formed.await,
                Some(limit) => match timeout(limit, formed).await {
                    Ok(formed) => formed,
                    Err(_) => {
                        let reason = format!("the cluster was not formed within {limit:?}");
                        return Err(ProposeError::Unavailable { reason });
                    }
                },
            };
            formed.map_err(|_| feed_ended())?;
            Ok(client)
        })
    }

    /// The image as of the last entry applied here. Never waits.
    pub fn image(&self) -> Arc<Image> {
        self.images.borrow().clone()
    }

    /// Watches the latest image; a slow reader skips images. The channel closes when the feed ends.
    pub fn changes(&self) -> watch::Receiver<Arc<Image>> {
        self.images.clone()
    }

    /// The current image, and a reader of all commands that follow it.
    pub fn follow(&self) -> (Arc<Image>, Entries) {
        let tap = self.tap.subscribe();
        let image = self.image();
        let position = image.applied();
        (image, Entries { source: self.source.clone(), tap, position })
    }

    /// Proposes `command` and waits until it has taken effect in [`MetadataClient::image`].
    ///
    /// An attempt that certainly had no effect is retried until the time limit; other attempts are not. A
    /// command that needs a higher level than the cluster's is rejected locally, because the controllers may
    /// be unable to decode it.
    pub fn propose(&self, command: impl Into<Command>) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        self.propose_command(Arc::new(command.into()))
    }

    fn propose_command(&self, command: Arc<Command>) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(async move {
            self.image().check_level(&command)?;
            let level = self.image().level();
            let deadline = Instant::now() + self.config.propose_limit;
            let mut backoff = JitteredBackoff::new(RETRY);
            loop {
                let proposed = timeout_at(deadline, self.source.propose(command.clone(), level)).await;
                let Ok(proposed) = proposed else {
                    return Err(ProposeError::Unknown {
                        reason: format!("no response within {:?}", self.config.propose_limit),
                    });
                };
                match proposed {
                    Ok((index, verdict)) => {
                        self.applied(index, deadline).await?;
                        return verdict.map_err(ProposeError::Rejected);
                    }
                    Err(aquifer_quorum::ProposeError::TooLarge { bytes, limit }) => {
                        // No retry can succeed, so this must not look like an unavailable quorum.
                        let what =
                            "the request must be split into smaller ones; bytes of its metadata change"
                                .to_owned();
                        let (given, most) = (bytes as u64, limit as u64);
                        return Err(Rejection::OutOfLimits { what, given, least: 0, most }.into());
                    }
                    Err(error) if error.effect() == Effect::Unknown => {
                        return Err(ProposeError::Unknown { reason: error.to_string() });
                    }
                    Err(error) => {
                        let pause = backoff.next(&self.random);
                        if !is_passing(&error) || Instant::now() + pause >= deadline {
                            return Err(ProposeError::Unavailable { reason: error.to_string() });
                        }
                        sleep(pause).await;
                    }
                }
            }
        })
    }

    /// Proposes `command` until its outcome is known, without a time limit.
    ///
    /// Only for idempotent commands. Dropping the future leaves the outcome unknown. `what` describes the
    /// command in log messages.
    ///
    /// # Errors
    /// The image refused the command.
    pub fn propose_until_known<'a>(
        &'a self,
        command: impl Into<Command>,
        what: &'a str,
    ) -> BoxFuture<'a, Result<Outcome, Rejection>> {
        self.repeat_until_known(Arc::new(command.into()), what)
    }

    fn repeat_until_known<'a>(
        &'a self,
        command: Arc<Command>,
        what: &'a str,
    ) -> BoxFuture<'a, Result<Outcome, Rejection>> {
        Box::pin(async move {
            let (began, mut told) = (Instant::now(), None::<Instant>);
            let mut backoff = JitteredBackoff::new(ASK_AGAIN);
            loop {
                let error = match self.propose_command(command.clone()).await {
                    Ok(outcome) => return Ok(outcome),
                    Err(ProposeError::Rejected(rejection)) => return Err(rejection),
                    Err(error @ (ProposeError::Unavailable { .. } | ProposeError::Unknown { .. })) => error,
                };
                if told.is_none_or(|told| told.elapsed() >= LOG_INTERVAL) {
                    told = Some(Instant::now());
                    warn!(%error, waited_s = began.elapsed().as_secs(), "could not confirm {what}; proposing it again");
                }
                sleep(backoff.next(&self.random)).await;
            }
        })
    }

    /// Waits until [`MetadataClient::image`] contains every entry that was committed before this call.
    ///
    /// # Errors
    /// The image did not catch up within `limit`, for example because this broker is isolated or the quorum
    /// has no leader.
    pub fn catch_up(&self, limit: Duration) -> BoxFuture<'_, Result<(), Behind>> {
        Box::pin(async move {
            let caught_up = async {
                let index = self.source.read_index().await.map_err(|error| error.to_string())?;
                let mut changes = self.changes();
                let there = changes.wait_for(|image| image.applied() >= index).await;
                there.map(drop).map_err(|_| "metadata replication to this node has stopped".to_owned())
            };
            let late = |_| Err(format!("no response from the metadata quorum within {limit:?}"));
            timeout(limit, caught_up).await.unwrap_or_else(late).map_err(Behind)
        })
    }

    /// Waits, without a time limit, until the image lags behind the quorum by no more than a moment.
    ///
    /// A broker calls this before it registers. Its session starts with the registration, but its heartbeats start only after it has
    /// applied that entry, so a long backlog of entries would get the broker fenced.
    pub async fn wait_until_current(&self) {
        let mut backoff = JitteredBackoff::new(RETRY);
        while self.catch_up(CURRENT_WITHIN).await.is_err() {
            sleep(backoff.next(&self.random)).await;
        }
    }

    /// The quorum's members and their replication progress, as reported by its leader.
    ///
    /// # Errors
    /// No leader is known, or it does not answer. Ends within a second or two.
    pub async fn describe_quorum(&self) -> Result<Described, ReadIndexError> {
        self.source.describe().await
    }

    /// Changes feature levels. With `only_ask`, only validates the change.
    ///
    /// The change is also rejected if a controller does not support it, which the image alone cannot
    /// determine.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub fn update_features(
        &self,
        command: UpdateFeatures,
        only_ask: bool,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            if !self.image().check_features(&command)? {
                return Ok(());
            }
            let described = self.describe_quorum().await;
            let described =
                described.map_err(|error| ProposeError::Unavailable { reason: error.to_string() })?;
            let controllers = described.members.into_iter().map(|member| (member.node, member.supported));
            self.image().check_controllers(&controllers.collect::<Vec<_>>(), &command)?;
            match only_ask {
                true => Ok(()),
                false => self.propose(command).await.map(drop),
            }
        })
    }

    /// Waits until the image here covers entry `index`.
    async fn applied(&self, index: LogIndex, deadline: Instant) -> Result<(), ProposeError> {
        let mut changes = self.changes();
        let there = changes.wait_for(|image| image.applied() >= index);
        match timeout_at(deadline, there).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ProposeError::Unknown {
                reason: format!(
                    "the change was committed as entry {index}, but metadata replication to this node has stopped"
                ),
            }),
            Err(_) => Err(ProposeError::Unknown {
                reason: format!(
                    "the change was committed as entry {index}, which has not been replicated to this node yet"
                ),
            }),
        }
    }
}

impl fmt::Debug for MetadataClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MetadataClient").field("applied", &self.image().applied()).finish_non_exhaustive()
    }
}

/// Exponential back-off in which each delay is shortened by up to half, so that brokers do not retry in lockstep.
struct JitteredBackoff(Backoff);

impl JitteredBackoff {
    fn new([first, longest]: [Duration; 2]) -> Self {
        Self(Backoff::new(first, longest))
    }

    fn next(&mut self, random: &Random) -> Duration {
        let pause = self.0.next_delay();
        let micros = u64::try_from(pause.as_micros()).expect("a second at most");
        Duration::from_micros(micros - random.below(micros / 2 + 1))
    }
}

/// Whether the error is transient.
fn is_passing(error: &aquifer_quorum::ProposeError) -> bool {
    matches!(error, aquifer_quorum::ProposeError::NoLeader { .. } | aquifer_quorum::ProposeError::Busy { .. })
}

fn feed_ended() -> ProposeError {
    ProposeError::Unavailable {
        reason: "metadata replication has stopped because the quorum member on this node has stopped"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_to_its_maximum_and_has_jitter() {
        let (random, mut backoff) = (Random::seeded(1), JitteredBackoff::new(ASK_AGAIN));
        let drawn: Vec<u128> = (0..40).map(|_| backoff.next(&random).as_millis()).collect();
        assert!((10..=20).contains(&drawn[0]), "{drawn:?}");
        assert!(drawn[6..].iter().all(|pause| (500..=1_000).contains(pause)), "{drawn:?}");
        assert!(drawn[6..].iter().any(|pause| *pause != drawn[6]), "{drawn:?}");
    }
}
