//! `aquifer man`: generates the manual pages from the definitions of the commands and options.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use aquifer_settings::Format;
use clap::CommandFactory as _;

use crate::commands::Cli;

/// The pages cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write manual pages to {dir}: {source}", dir = dir.display())]
pub(crate) struct WriteError {
    dir: PathBuf,
    source: io::Error,
}

/// Writes `aquifer.1`, a page for each command below it, and `aquifer.properties.5`.
pub(crate) fn write(dir: &Path) -> Result<(), WriteError> {
    let written = fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), dir))
        .and_then(|()| fs::write(dir.join("aquifer.properties.5"), Format::Man.render()));
    written.map_err(|source| WriteError { dir: dir.to_owned(), source })
}

#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_and_each_option_is_in_the_manual() {
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path()).expect("written");
        let page = |name: &str| fs::read_to_string(dir.path().join(name)).expect(name);
        assert!(page("aquifer.1").contains("doctor"));
        assert!(page("aquifer-topic-create.1").contains("partitions"));
        let options = page("aquifer.properties.5").replace("\\", "");
        assert!(options.contains("wal.dir") && options.contains("num.partitions"), "{options}");
    }
}
