use std::collections::VecDeque;

/// The maximum number of addresses per node.
const MOST: usize = 4;

/// Where a node may listen, the likeliest first.
///
/// Callers keep reporting a node's old address after the node has moved. An address that is already known
/// therefore does not override one that was confirmed since.
#[derive(Debug, Default)]
pub(crate) struct Addresses(VecDeque<String>);

impl Addresses {
    pub(crate) fn likeliest(&self) -> Option<&str> {
        self.0.front().map(String::as_str)
    }

    /// Records a reported address, and returns whether it is new.
    pub(crate) fn note_reported(&mut self, address: &str) -> bool {
        !self.0.iter().any(|known| known == address) && self.found(address)
    }

    /// Records a confirmed address, and returns whether the preferred address changed.
    pub(crate) fn found(&mut self, address: &str) -> bool {
        if self.likeliest() == Some(address) {
            return false;
        }
        self.0.retain(|known| known != address);
        self.0.push_front(address.to_owned());
        self.0.truncate(MOST);
        true
    }

    /// Records a failed connection to `address`, so that another address is tried first, if there is one.
    pub(crate) fn missed(&mut self, address: &str) {
        if self.likeliest() == Some(address) {
            self.0.rotate_left(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_address_that_is_named_again_does_not_hide_the_new_one() {
        let mut addresses = Addresses::default();
        assert_eq!(addresses.likeliest(), None);
        assert!(addresses.note_reported("old") && addresses.note_reported("new"));
        assert!(!addresses.note_reported("old"));
        assert_eq!(addresses.likeliest(), Some("new"));
        addresses.missed("old");
        assert_eq!(addresses.likeliest(), Some("new"), "nobody looked for it there");
    }

    #[test]
    fn a_node_that_moves_back_is_found_again() {
        let mut addresses = Addresses::default();
        assert!(addresses.note_reported("first") && addresses.note_reported("second"));
        addresses.missed("second");
        assert_eq!(addresses.likeliest(), Some("first"));
        assert!(addresses.found("second") && !addresses.found("second"));
        assert_eq!(addresses.likeliest(), Some("second"));
        (0..9).for_each(|at| _ = addresses.found(&at.to_string()));
        assert_eq!(addresses.0.len(), MOST);
    }
}
