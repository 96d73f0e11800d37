use std::path::PathBuf;

use aquifer_services::{Artifact, or_skip};

/// Reruns the current test in its own namespaces, if the prerequisites for hosts and Ansible are installed.
///
/// Inside, returns a directory beside the Debian root, because /tmp may not support overlays.
///
/// # Panics
/// If the test fails inside.
pub fn in_own_namespaces() -> Option<PathBuf> {
    let root = or_skip(Artifact::Hosts.find())?;
    or_skip(Artifact::Ansible.find())?;
    aquifer_harness::in_own_namespaces(root.parent().expect("the root has a parent"))
}
