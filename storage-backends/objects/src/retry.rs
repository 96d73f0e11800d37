use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{Backoff, Random};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{debug, warn};

use crate::error::{AttemptError, Effect, ErrorKind, StoreError};
use crate::lookups::LookupAllowance;
use crate::metrics::{Metrics, Operation};
use crate::options::{RetryLimits, StoreOptions};
use crate::pressure::Pressure;
use crate::refusal::Refusals;

/// The lowest rate at which a store may assemble or sync an object when its upload is completed.
const COMPLETION_BYTES_PER_SECOND: u64 = 64 << 20;

/// Runs attempts of one store: time limit, retries with back-off and jitter, back-pressure, metrics.
#[derive(Debug)]
pub(crate) struct Retrier {
    pub(crate) store: Arc<str>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) refusals: Mutex<Refusals>,
    pressure: Pressure,
    pub(crate) random: Random,
    retry: RetryLimits,
    time_limit: Duration,
    lookups: LookupAllowance,
    slowest_bytes_per_second: u64,
}

/// A call's operation, key, size and retry policy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    pub(crate) operation: Operation,
    pub(crate) key: &'a str,
    /// The payload. For [`Operation::Upload`], which has none, the size of the object that the store must assemble.
    pub(crate) bytes: u64,
    pub(crate) repeat: RetryPolicy,
}

/// Whether a second attempt may follow a failed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryPolicy {
    /// It only reads: a failure has no effect, and it may be repeated.
    Read,
    /// Repeating it does no harm.
    Idempotent,
    /// The call fails after the first failed attempt.
    Never,
}

/// The outcome of the earlier attempts of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PriorAttempts {
    /// Attempts before this one.
    pub(crate) attempts: u32,
    /// Those that failed while data was transferred.
    pub(crate) failed_transfers: u32,
    /// An earlier attempt may have taken effect.
    pub(crate) unknown: bool,
}

impl Retrier {
    pub(crate) fn new(
        store: Arc<str>,
        options: &StoreOptions,
        random: Random,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            store,
            metrics,
            refusals: Mutex::default(),
            pressure: Pressure::new(random.clone()),
            random,
            retry: options.retry,
            time_limit: options.time_limit,
            lookups: LookupAllowance::default(),
            slowest_bytes_per_second: options.slowest_bytes_per_second.max(1),
        }
    }

    pub(crate) fn allowing(self, lookups: LookupAllowance) -> Self {
        Self { lookups, ..self }
    }

    /// Calls `attempt` until it succeeds, fails permanently, or the limits are reached.
    pub(crate) async fn run<T, F>(
        &self,
        call: Call<'_>,
        mut attempt: impl FnMut(PriorAttempts) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, AttemptError>>,
    {
        let start = Instant::now();
        let mut before = PriorAttempts { attempts: 0, failed_transfers: 0, unknown: false };
        let mut was_short = false;
        loop {
            let mut failure = match self.once(call, attempt(before)).await {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            before.attempts += 1;
            before.failed_transfers += u32::from(failure.in_transfer);
            if call.repeat == RetryPolicy::Read {
                failure = failure.of_read();
            }
            before.unknown |= failure.effect == Effect::Unknown;
            if before.unknown {
                failure.effect = Effect::Unknown;
            }
            let wait = self.wait_after(before.attempts);
            // A busy or restarting DataNode can shorten one pipeline, but a second short pipeline is no accident.
            let is_short = failure.kind == ErrorKind::UnderReplicated;
            let may_pass = failure.kind.is_transient() || (is_short && !was_short);
            was_short |= is_short;
            let more = may_pass
                && call.repeat != RetryPolicy::Never
                && before.attempts < self.retry.attempts
                && start.elapsed() + wait < self.retry.within;
            if !more {
                return Err(self.error(call, before.attempts, failure));
            }
            warn!(
                operation = call.operation.label(), key = call.key, store = %self.store,
                attempt = before.attempts, kind = failure.kind.label(), detail = failure.detail,
                wait_ms = wait.as_millis() as u64, "an object store request failed; retrying",
            );
            self.metrics.retry(wait);
            tokio::time::sleep(wait).await;
        }
    }

    /// Waits for the next `call.bytes` of a response that an earlier attempt has opened. Returns whether they arrived in time; if they
    /// did not, the caller repeats the request. Stores close idle connections, so this counts as a retry but not as a failure.
    pub(crate) async fn continues(
        &self,
        call: Call<'_>,
        transfer: impl Future<Output = Result<(), AttemptError>>,
    ) -> bool {
        let detail = match tokio::time::timeout(self.limit(call), transfer).await {
            Ok(Ok(())) => return true,
            Ok(Err(failure)) => failure.detail,
            Err(_) => "the transfer timed out".to_owned(),
        };
        debug!(key = call.key, store = %self.store, detail, "a download was interrupted; resuming");
        self.metrics.retry(Duration::ZERO);
        false
    }

    fn limit(&self, call: Call<'_>) -> Duration {
        let bytes_per_second = match call.operation {
            Operation::Upload => COMPLETION_BYTES_PER_SECOND,
            _ => self.slowest_bytes_per_second,
        };
        let transfer = Duration::from_secs_f64(call.bytes as f64 / bytes_per_second as f64);
        self.time_limit + self.lookups.per_request() + transfer
    }

    async fn once<T>(
        &self,
        call: Call<'_>,
        attempt: impl Future<Output = Result<T, AttemptError>>,
    ) -> Result<T, AttemptError> {
        self.pressure.wait().await;
        let limit = self.limit(call);
        let payload = if call.operation == Operation::Upload { 0 } else { call.bytes };
        let start = Instant::now();
        self.metrics.contact.lock().began(call.operation, call.bytes);
        let result = match tokio::time::timeout(limit, attempt).await {
            Ok(result) => result,
            Err(_) => {
                let failure =
                    AttemptError::unknown(ErrorKind::Timeout, format!("{:.1} s", limit.as_secs_f64()));
                Err(AttemptError { in_transfer: payload > 0, ..failure })
            }
        };
        let took = start.elapsed();
        self.metrics.attempt(call.operation, took, result.as_ref().map(|_| payload).map_err(|f| f.kind));
        let is_write =
            matches!(call.operation, Operation::PutNew | Operation::UploadPart | Operation::Upload);
        if is_write && let Err(failure) = &result {
            self.refusals.lock().attempt_failed(failure);
        }
        if let Err(failure) = &result {
            self.refusals.lock().note_failure(self.error(call, 1, failure.clone()));
        }
        match &result {
            Ok(_) => self.pressure.succeeded(),
            Err(failure) if failure.kind == ErrorKind::Throttled => self.pressure.throttled(),
            Err(_) => {}
        }
        debug!(
            operation = call.operation.label(),
            key = call.key,
            bytes = call.bytes,
            took_ms = took.as_millis() as u64,
            ok = result.is_ok(),
            "object store request",
        );
        result
    }

    /// Full jitter: anything between nothing and the doubled wait, so that callers spread out.
    fn wait_after(&self, attempts: u32) -> Duration {
        let ceiling = Backoff::new(self.retry.first_wait, self.retry.longest_wait).nth_delay(attempts - 1);
        Duration::from_micros(
            self.random.below(u64::try_from(ceiling.as_micros()).unwrap_or(u64::MAX).max(1)),
        )
    }

    pub(crate) fn error(&self, call: Call<'_>, attempts: u32, failure: AttemptError) -> StoreError {
        StoreError {
            kind: failure.kind,
            effect: failure.effect,
            operation: call.operation,
            store: Arc::clone(&self.store),
            key: call.key.to_owned(),
            attempts,
            detail: failure.detail,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use aquifer_runtime::{Lookup, NameService, Resolver};
    use std::future::{pending, ready};

    fn attempts() -> Retrier {
        Retrier::new("test:".into(), &StoreOptions::default(), Random::seeded(3), Arc::default())
    }

    const READ: Call<'_> = Call { operation: Operation::Get, key: "k", bytes: 0, repeat: RetryPolicy::Read };
    const WRITE: Call<'_> =
        Call { operation: Operation::PutNew, key: "k", bytes: 0, repeat: RetryPolicy::Idempotent };

    #[tokio::test(start_paused = true)]
    async fn a_transient_failure_is_retried_until_it_succeeds() {
        let attempts = attempts();
        let value = attempts.run(READ, |before| {
            ready(if before.attempts < 3 {
                Err(AttemptError::none(ErrorKind::Unavailable, "down"))
            } else {
                Ok(7)
            })
        });
        assert_eq!(value.await.expect("the fourth succeeds"), 7);
        assert_eq!(attempts.metrics.snapshot().retries, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn rejected_attempts_do_not_count_as_failed_transfers() {
        let attempts = attempts();
        let counted = attempts.run(WRITE, |before| {
            let failure = AttemptError::none(ErrorKind::Unavailable, "safe mode");
            ready(match before.attempts {
                0..6 => Err(failure),
                6 => Err(AttemptError { in_transfer: true, ..failure }),
                _ => Ok(before.failed_transfers),
            })
        });
        assert_eq!(counted.await.expect("the eighth succeeds"), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_failure_is_not_retried() {
        let attempts = attempts();
        let denied = attempts.run(READ, |_| ready(Err::<(), _>(AttemptError::none(ErrorKind::Denied, "no"))));
        assert_eq!(denied.await.expect_err("denied").attempts, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_and_time_are_bounded() {
        let start = Instant::now();
        let error = attempts().run(WRITE, |_| pending::<Result<(), _>>()).await.expect_err("it hangs");
        assert_eq!((error.kind, error.effect), (ErrorKind::Timeout, Effect::Unknown));
        assert!(error.attempts > 1);
        let limits = StoreOptions::default();
        assert!(start.elapsed() <= limits.retry.within + limits.time_limit + limits.retry.longest_wait);
    }

    #[tokio::test(start_paused = true)]
    async fn one_unknown_effect_makes_the_whole_call_unknown() {
        let attempts = attempts();
        let error = attempts.run(WRITE, |before| {
            ready(Err::<(), _>(match before.attempts {
                0 => AttemptError::unknown(ErrorKind::Unavailable, "reset"),
                _ => AttemptError::none(ErrorKind::Denied, "no"),
            }))
        });
        assert_eq!(error.await.expect_err("denied").effect, Effect::Unknown);
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_has_more_time_only_while_lookups_are_slow() {
        #[derive(Default)]
        struct Silent(Mutex<Vec<Lookup>>);
        impl NameService for Silent {
            fn start(&self, lookup: Lookup) {
                self.0.lock().push(lookup);
            }
        }
        let resolver = Resolver::new(Arc::<Silent>::default());
        let attempts = attempts().allowing(LookupAllowance::following(resolver.clone()));
        let four_lookups = || {
            attempts.run(Call { repeat: RetryPolicy::Never, ..READ }, |_| async {
                tokio::time::sleep(Duration::from_secs(20)).await;
                Ok(())
            })
        };
        assert_eq!(four_lookups().await.map_err(|error| error.kind), Err(ErrorKind::Timeout));
        resolver.prefetch("namenode");
        tokio::time::sleep(Duration::from_secs(1)).await;
        four_lookups().await.expect("the lookups fit");
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_transfer_has_more_time() {
        let call = Call { bytes: 400 << 20, ..READ };
        let attempts = attempts();
        let value = attempts.run(call, |_| async {
            tokio::time::sleep(Duration::from_secs(60)).await;
            Ok(1)
        });
        assert_eq!(value.await.map_err(|e| e.kind), Ok(1));
    }
}
