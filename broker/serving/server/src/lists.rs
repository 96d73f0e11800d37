//! Helpers for requests that name a list of resources.
//!
//! As in Kafka, a duplicated name gets one error in the response and is not acted on.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use futures::{StreamExt, stream};

/// Maximum number of coordinator calls in progress for one request. Each may wait for a different log.
const MAX_CONCURRENT_CALLS: usize = 64;

/// Runs a bounded number of `futures` at a time, and returns their results in the original order.
pub async fn join_bounded<F: Future + Send>(futures: Vec<F>) -> Vec<F::Output>
where
    F::Output: Send,
{
    let mut results = Vec::new();
    results.resize_with(futures.len(), || None);
    store_results(futures, &mut results).await;
    results.into_iter().flatten().collect()
}

/// Erases the type of the futures, so that the code that schedules them is compiled once.
fn store_results<'a, F: Future + Send + 'a>(
    futures: Vec<F>,
    results: &'a mut [Option<F::Output>],
) -> BoxFuture<'a, ()>
where
    F::Output: Send,
{
    let (mut futures, mut results) = (futures.into_iter(), results.iter_mut());
    run_bounded(Box::new(move || {
        let (future, result) = (futures.next()?, results.next()?);
        Some(Box::pin(async move { *result = Some(future.await) }))
    }))
}

fn run_bounded<'a>(next: Box<dyn FnMut() -> Option<BoxFuture<'a, ()>> + Send + 'a>) -> BoxFuture<'a, ()> {
    Box::pin(stream::iter(std::iter::from_fn(next)).buffered(MAX_CONCURRENT_CALLS).collect())
}

/// Keeps the first item with each `name`. Otherwise a small request that repeats a name could cause a response of any size.
pub fn distinct<T, K: Ord>(items: Vec<T>, name: impl Fn(&T) -> K) -> impl Iterator<Item = T> {
    let mut seen = BTreeSet::new();
    items.into_iter().filter(move |item| seen.insert(name(item)))
}

/// How often each name occurs in a request.
pub struct Occurrences<K>(BTreeMap<K, usize>);

/// One occurrence of a name.
#[derive(Debug, PartialEq, Eq)]
pub enum Occurrence {
    /// The name is unique.
    Only,
    /// The first of several occurrences.
    First,
    /// A later occurrence, which gets no entry in the response.
    Again,
}

impl<K: Ord> Occurrences<K> {
    /// Classifies the next occurrence of `name`.
    pub fn next(&mut self, name: &K) -> Occurrence {
        match self.0.get_mut(name) {
            Some(0) => Occurrence::Again,
            Some(count) if *count > 1 => {
                *count = 0;
                Occurrence::First
            }
            _ => Occurrence::Only,
        }
    }
}

impl<K: Ord> FromIterator<K> for Occurrences<K> {
    fn from_iter<I: IntoIterator<Item = K>>(names: I) -> Self {
        let mut counts = BTreeMap::new();
        for name in names {
            *counts.entry(name).or_default() += 1;
        }
        Self(counts)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn results_keep_their_order_and_concurrency_is_bounded() {
        let began = Instant::now();
        let call = |number| async move {
            let started_s = began.elapsed().as_secs();
            sleep(Duration::from_secs(if number == 0 { 2 } else { 1 })).await;
            (number, started_s)
        };
        let results = join_bounded((0..=MAX_CONCURRENT_CALLS).map(call).collect()).await;
        let expected = (0..MAX_CONCURRENT_CALLS).map(|number| (number, 0)).chain([(MAX_CONCURRENT_CALLS, 2)]);
        assert_eq!(results, expected.collect::<Vec<_>>());
    }
}
