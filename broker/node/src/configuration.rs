//! Reads a node's configuration from its file, the environment and `--set`.

use std::path::Path;

use aquifer_settings::{OptionError, Problems, RawConfig};

use crate::arguments::ConfigOverrides;

/// What the operator gave; what is wrong with names is in it.
pub(crate) fn given(config: Option<&Path>, overrides: &ConfigOverrides) -> Result<RawConfig, OptionError> {
    let mut given = RawConfig::default();
    if let Some(path) = config {
        given.file(path)?;
    }
    given.environment(std::env::vars());
    overrides.assignments.iter().for_each(|assignment| given.set(assignment));
    Ok(given)
}

/// What the operator gave, for who looks at a few options only: all names are known.
pub(crate) fn known(config: Option<&Path>, overrides: &ConfigOverrides) -> Result<RawConfig, Problems> {
    let given = given(config, overrides)?;
    if given.problems().is_empty() { Ok(given) } else { Err(given.problems().clone()) }
}
