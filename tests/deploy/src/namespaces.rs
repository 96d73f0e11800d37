use std::path::PathBuf;

use aquifer_services::Artifact;

/// Reruns the current test in its own namespaces. Outside of them, returns `None` after the test has passed.
///
/// Inside, returns a directory beside the Debian root, because /tmp may not support overlays.
///
/// # Panics
/// If the test fails inside.
pub fn in_own_namespaces() -> Option<PathBuf> {
    let root = Artifact::Hosts.path();
    aquifer_harness::in_own_namespaces(root.parent().expect("the root has a parent"))
}
