//! Names that occur more than once in a request. As in Kafka, a duplicated name gets one error in the response and is not acted on.

use std::collections::{BTreeMap, BTreeSet};

/// Keeps the first item with each `name`. Otherwise a small request that repeats a name could cause a response of any size.
pub fn distinct<T, K: Ord>(items: Vec<T>, name: impl Fn(&T) -> K) -> impl Iterator<Item = T> {
    let mut seen = BTreeSet::new();
    items.into_iter().filter(move |item| seen.insert(name(item)))
}

/// How often each name occurs in a request.
pub(super) struct Occurrences<K>(BTreeMap<K, usize>);

/// One occurrence of a name.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Occurrence {
    /// The name is unique.
    Only,
    /// The first of several occurrences.
    First,
    /// A later occurrence, which gets no entry in the response.
    Again,
}

impl<K: Ord> Occurrences<K> {
    /// Classifies the next occurrence of `name`.
    pub(super) fn next(&mut self, name: &K) -> Occurrence {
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
