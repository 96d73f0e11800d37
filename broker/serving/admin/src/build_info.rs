//! The identity of the running binary.

/// The version and commit of a binary. The binary crate supplies them, so that a new commit rebuilds no library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BuildInfo {
    /// The release, such as `0.3.0`.
    pub version: &'static str,
    /// The abbreviated commit hash, or `unknown`.
    pub commit: &'static str,
}
