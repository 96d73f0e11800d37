//! The members of a group, with the running counts that each join needs. Without the counts, a rebalance
//! would take quadratic time.

use std::collections::{BTreeMap, BTreeSet};

use super::{Member, Subscription};

#[derive(Debug, Default)]
pub(crate) struct Members {
    by_id: BTreeMap<String, Member>,
    /// The number of members that support each protocol.
    speakers: BTreeMap<String, usize>,
    /// The number of members that wait for the generation to form.
    joining: usize,
}

impl Members {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn get(&self, member_id: &str) -> Option<&Member> {
        self.by_id.get(member_id)
    }

    pub(crate) fn contains(&self, member_id: &str) -> bool {
        self.by_id.contains_key(member_id)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &String> {
        self.by_id.keys()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.by_id.values()
    }

    /// The number of members that wait for the generation to form.
    pub(crate) fn joining(&self) -> usize {
        self.joining
    }

    /// Whether every member supports the protocol.
    pub(crate) fn all_support(&self, protocol: &str) -> bool {
        self.speakers.get(protocol).copied().unwrap_or(0) == self.len()
    }

    pub(crate) fn insert(&mut self, member: Member) {
        self.remove(&member.member_id);
        self.joining += usize::from(member.awaiting_join.is_some());
        self.count_protocols(&member.subscription, 1);
        self.by_id.insert(member.member_id.clone(), member);
    }

    pub(crate) fn remove(&mut self, member_id: &str) -> Option<Member> {
        let member = self.by_id.remove(member_id)?;
        self.joining -= usize::from(member.awaiting_join.is_some());
        self.count_protocols(&member.subscription, -1);
        Some(member)
    }

    /// Updates a member. The update must not change its subscription or its id.
    pub(crate) fn update<T>(&mut self, member_id: &str, change: impl FnOnce(&mut Member) -> T) -> Option<T> {
        let member = self.by_id.get_mut(member_id)?;
        self.joining -= usize::from(member.awaiting_join.is_some());
        let result = change(member);
        self.joining += usize::from(member.awaiting_join.is_some());
        Some(result)
    }

    /// Replaces a member's subscription.
    pub(crate) fn subscribe(&mut self, member_id: &str, subscription: Subscription) {
        if let Some(member) = self.by_id.get_mut(member_id) {
            let before = std::mem::replace(&mut member.subscription, subscription.clone());
            self.count_protocols(&before, -1);
            self.count_protocols(&subscription, 1);
        }
    }

    /// The protocol that all members support and most prefer. Ties are broken by name, so that a rejoin
    /// selects the same protocol.
    pub(crate) fn preferred_protocol(&self) -> Option<String> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.iter() {
            let vote = member.subscription.protocols.iter().find(|protocol| self.all_support(&protocol.name));
            if let Some(protocol) = vote {
                *votes.entry(&protocol.name).or_default() += 1;
            }
        }
        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.to_owned())
    }

    fn count_protocols(&mut self, subscription: &Subscription, by: isize) {
        // A protocol that a member lists twice counts once.
        let names: BTreeSet<_> = subscription.protocols.iter().map(|protocol| &protocol.name).collect();
        for name in names {
            let speakers = self.speakers.entry(name.clone()).or_default();
            *speakers = speakers.saturating_add_signed(by);
            if *speakers == 0 {
                self.speakers.remove(name);
            }
        }
    }
}
