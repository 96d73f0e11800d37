//! The version and commit of this binary. `build.rs` determines the commit.

use aquifer_admin::BuildInfo;

pub(crate) const BUILD: BuildInfo =
    BuildInfo { version: env!("CARGO_PKG_VERSION"), commit: env!("AQUIFER_COMMIT") };

/// What `--version` prints after the program's name. The packaging script reads the first word as the version.
pub(crate) const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("AQUIFER_COMMIT"), ")");
