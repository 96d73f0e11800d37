//! Reads a node's configuration from its file, the environment and `--set`.

use std::path::Path;

use aquifer_settings::{OptionError, Problems, RawConfig};

use crate::arguments::ConfigOverrides;

/// Reads the operator's options. Problems with their names are recorded in the result.
pub(crate) fn given(config: Option<&Path>, overrides: &ConfigOverrides) -> Result<RawConfig, OptionError> {
    let mut given = RawConfig::default();
    if let Some(path) = config {
        given.file(path)?;
    }
    given.environment(std::env::vars());
    overrides.assignments.iter().for_each(|assignment| given.set(assignment));
    Ok(given)
}

/// Reads the operator's options and checks only their names, for commands that use few options.
pub(crate) fn known(config: Option<&Path>, overrides: &ConfigOverrides) -> Result<RawConfig, Problems> {
    let given = given(config, overrides)?;
    if given.problems().is_empty() { Ok(given) } else { Err(given.problems().clone()) }
}
