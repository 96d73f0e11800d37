//! The permissions of new files and directories. `hdfs-native` does not apply the site's umask.

use super::site::Properties;

/// Files contain records and SCRAM keys, so other users have no access. The umask decides whether the group can read them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Modes {
    pub(super) file: u32,
    pub(super) directory: u32,
}

impl Modes {
    pub(super) fn of(config: &Properties) -> Self {
        let umask = config.get("fs.permissions.umask-mode").map_or("022", String::as_str);
        let group = u32::from_str_radix(umask, 8).map_or_else(|_| granted_to_group(umask), |mask| !mask);
        Self { file: 0o600 | (group & 0o040), directory: 0o700 | (group & 0o050) }
    }
}

/// A symbolic umask, such as `u=rwx,g=rx,o=`, lists the permissions that remain. The last clause for the group applies.
fn granted_to_group(umask: &str) -> u32 {
    let clauses = umask.rsplit(',').map(str::trim);
    let mut parts = clauses.filter_map(|clause| Some(clause.split_at(clause.find(['=', '+', '-'])?)));
    let change =
        parts.find(|(users, _)| users.is_empty() || users.contains(['g', 'a'])).unwrap_or_default().1;
    let bit = |letter, bit| if change.contains(letter) && !change.starts_with('-') { bit } else { 0 };
    bit('r', 0o040) | bit('x', 0o010)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn octal_and_symbolic_umasks_restrict_the_group() {
        for (umasks, expected) in [
            (["0", "22", "0027", "u=rwx, g=rx,o=", "a+rwx"], (0o640, 0o750)),
            (["077", "u=rwx,g=,o=", "u=rwx", "a=rwx,go-rwx", "invalid"], (0o600, 0o700)),
        ] {
            for umask in umasks {
                let modes = Modes::of(&[("fs.permissions.umask-mode".to_owned(), umask.to_owned())].into());
                assert_eq!((modes.file, modes.directory), expected, "{umask}");
            }
        }
    }
}
