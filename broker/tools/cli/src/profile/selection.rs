//! Decides which cluster a command connects to. Flags precede variables, and variables precede the current profile.
//!
//! A profile that no flag names is never combined with other sources, so its credentials reach only its own cluster.

use std::env;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use super::ProfileStore;

const SERVERS: &str = "AQUIFER_BOOTSTRAP_SERVER";
const CONFIG: &str = "AQUIFER_COMMAND_CONFIG";
const PROFILE: &str = "AQUIFER_PROFILE";

/// The three ways to name a cluster, as flags or as environment variables.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    pub(crate) servers: Vec<String>,
    pub(crate) file: Option<PathBuf>,
    pub(crate) profile: Option<String>,
}

impl Sources {
    pub(crate) fn from_environment() -> Self {
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        let servers = env::var(SERVERS).unwrap_or_default();
        let servers = servers.split(',').map(str::trim).filter(|server| !server.is_empty());
        Self {
            servers: servers.map(str::to_owned).collect(),
            file: variable(CONFIG).map(PathBuf::from),
            profile: variable(PROFILE).map(|name| name.to_string_lossy().into_owned()),
        }
    }

    /// The first variable other than `$AQUIFER_PROFILE` that names a cluster.
    fn cluster_variable(&self) -> Option<&'static str> {
        (!self.servers.is_empty()).then_some(SERVERS).or(self.file.as_ref().map(|_| CONFIG))
    }

    /// The first variable that takes precedence over the current profile.
    pub(super) fn overriding_variable(&self) -> Option<&'static str> {
        self.profile.as_ref().map(|_| PROFILE).or(self.cluster_variable())
    }
}

/// The settings that a command uses.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// The client properties file, which may be that of a profile.
    pub(crate) file: Option<PathBuf>,
    pub(crate) profile: Option<String>,
    pub(crate) warnings: Vec<String>,
    /// Brokers that take precedence over those in the file.
    preferred: Vec<String>,
    /// Brokers that apply if the file has none.
    fallback: Vec<String>,
}

impl Selection {
    /// The bootstrap servers, given those in the selected file. Empty if nothing names any.
    pub(crate) fn servers(&self, in_file: &[String]) -> Result<Vec<String>, String> {
        let found = [&self.preferred[..], in_file, &self.fallback[..]]
            .into_iter()
            .find(|servers| !servers.is_empty());
        match (found, &self.profile) {
            (Some(servers), _) => Ok(servers.to_vec()),
            (None, None) => Ok(Vec::new()),
            (None, Some(name)) => {
                Err(format!("profile '{name}' has no bootstrap.servers; add the option to its file"))
            }
        }
    }

    fn of_profile(name: String, store: &ProfileStore, preferred: Vec<String>) -> Result<Self, String> {
        let path = store.find(&name)?;
        let is_shared = path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o077 != 0);
        let warning = is_shared
            .then(|| format!("other users can access profile '{name}'; run `chmod 600 {}`", path.display()));
        Ok(Self {
            file: Some(path),
            profile: Some(name),
            warnings: Vec::from_iter(warning),
            preferred,
            fallback: Vec::new(),
        })
    }
}

pub(crate) fn select(flags: Sources, variables: Sources, store: &ProfileStore) -> Result<Selection, String> {
    match flags {
        Sources { profile: Some(_), file: Some(_), .. } => {
            Err("--profile and --command-config cannot be used together; remove one of them".to_owned())
        }
        Sources { profile: Some(name), servers, .. } => Selection::of_profile(name, store, servers),
        Sources { file: Some(file), servers, .. } => {
            let profile =
                variables.profile.or_else(|| store.current().ok().flatten()).filter(|_| servers.is_empty());
            let warning = profile
                .map(|name| format!("profile '{name}' is not used, because --command-config is given"));
            let warnings = Vec::from_iter(warning);
            Ok(Selection {
                file: Some(file),
                profile: None,
                warnings,
                preferred: servers,
                fallback: variables.servers,
            })
        }
        Sources { servers, .. } if !servers.is_empty() => {
            Ok(Selection { file: variables.file, preferred: servers, ..Selection::default() })
        }
        _ => without_flags(variables, store),
    }
}

fn without_flags(variables: Sources, store: &ProfileStore) -> Result<Selection, String> {
    match (variables.cluster_variable(), variables.profile) {
        (Some(other), Some(_)) => Err(format!(
            "both ${PROFILE} and ${other} select a cluster; unset one of them, or pass --profile"
        )),
        (None, Some(name)) => {
            Selection::of_profile(name, store, Vec::new()).map_err(|error| format!("${PROFILE}: {error}"))
        }
        (Some(variable), None) => {
            let current = store.current().ok().flatten();
            let warning = current
                .map(|name| format!("the current profile '{name}' is not used, because ${variable} is set"));
            let (file, preferred) = (variables.file, variables.servers);
            Ok(Selection { file, preferred, warnings: Vec::from_iter(warning), ..Selection::default() })
        }
        (None, None) => match store.current()? {
            Some(name) => Selection::of_profile(name, store, Vec::new()).map_err(|error| {
                format!("cannot use the current profile (change it with `aquifer profile use`): {error}")
            }),
            None => Ok(Selection::default()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources(server: &str, file: &str, profile: &str) -> Sources {
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Sources {
            servers: Vec::from_iter(given(server)),
            file: given(file).map(PathBuf::from),
            profile: given(profile),
        }
    }

    #[test]
    fn without_profiles_flags_precede_the_named_file_and_the_variables() {
        let server = |flags, variables, in_file: &[String]| {
            select(flags, variables, &ProfileStore(None))
                .and_then(|chosen| chosen.servers(in_file))
                .expect("valid")
                .concat()
        };
        let in_file = ["file".to_owned()];
        assert_eq!(server(sources("flag", "f", ""), sources("variable", "", ""), &in_file), "flag");
        assert_eq!(server(sources("", "f", ""), sources("variable", "", ""), &in_file), "file");
        assert_eq!(server(sources("", "f", ""), sources("variable", "", ""), &[]), "variable");
        assert_eq!(server(Sources::default(), sources("variable", "f", ""), &in_file), "variable");
        assert_eq!(server(Sources::default(), sources("", "f", ""), &in_file), "file");
        assert_eq!(server(Sources::default(), Sources::default(), &[]), "");
    }

    #[test]
    fn a_profile_is_not_mixed_with_other_sources_and_has_no_default_broker() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = ProfileStore(Some(directory.path().to_owned()));
        store.write(&store.path("prod").expect("valid"), "").expect("written");
        store.set_current(Some("prod")).expect("written");
        let chosen = |flags, variables| select(flags, variables, &store);
        assert_eq!(chosen(sources("other", "", ""), sources("", "", "prod")).expect("valid").file, None);
        assert!(chosen(Sources::default(), sources("other", "", "prod")).is_err());
        assert!(chosen(sources("", "f", "prod"), Sources::default()).is_err());
        let overridden = chosen(Sources::default(), sources("other", "", "")).expect("valid");
        assert_eq!((overridden.file, overridden.warnings.len()), (None, 1));
        assert!(
            chosen(sources("", "", "prod"), sources("other", "", "")).expect("valid").servers(&[]).is_err()
        );
    }
}
