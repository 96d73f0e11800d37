//! What a request may name only once. What it names again is answered once, as an error, and nothing is done about it, as in Kafka.

use std::collections::{BTreeMap, BTreeSet};

/// The first of each name in a request that asks for something: an answer that repeats itself could be of any size.
pub(super) fn distinct<T, K: Ord>(asked: Vec<T>, name: impl Fn(&T) -> K) -> impl Iterator<Item = T> {
    let mut seen = BTreeSet::new();
    asked.into_iter().filter(move |asked| seen.insert(name(asked)))
}

/// The names in a request, each with how often it comes.
pub(super) struct Mentions<K>(BTreeMap<K, usize>);

/// One of the places where a name comes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mention {
    /// There is no other.
    Only,
    /// There are more, and this is the first.
    First,
    /// Answered with the first one.
    Again,
}

impl<K: Ord> Mentions<K> {
    /// What the next place is where this name comes.
    pub(super) fn next(&mut self, name: &K) -> Mention {
        match self.0.get_mut(name) {
            Some(0) => Mention::Again,
            Some(count) if *count > 1 => {
                *count = 0;
                Mention::First
            }
            _ => Mention::Only,
        }
    }
}

impl<K: Ord> FromIterator<K> for Mentions<K> {
    fn from_iter<I: IntoIterator<Item = K>>(names: I) -> Self {
        let mut counts = BTreeMap::new();
        for name in names {
            *counts.entry(name).or_default() += 1;
        }
        Self(counts)
    }
}
