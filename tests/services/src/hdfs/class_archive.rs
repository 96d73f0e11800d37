//! A class-data-sharing archive, with which a JVM need not unpack and parse Hadoop's classes. The first cluster lists the classes
//! that it loads, and creates the archive beside the jars.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::QUICK_JVM;
use crate::artifact::on_path;

#[derive(Debug)]
pub(super) struct ClassArchive {
    lib: PathBuf,
    path: PathBuf,
    /// The directory with one list of loaded classes for each JVM.
    lists: PathBuf,
}

impl ClassArchive {
    pub(super) fn new(lib: &Path, lists: PathBuf) -> io::Result<Self> {
        let java = on_path("java").ok_or_else(|| io::Error::other("java is not on the PATH"))?;
        // An archive is valid only for the JVM and the jars from which it was created.
        let name = format!("classes-{}-{}.jsa", java.metadata()?.mtime(), lib.metadata()?.mtime());
        fs::create_dir(&lists)?;
        Ok(Self { lib: lib.to_owned(), path: lib.with_file_name(name), lists })
    }

    /// The option for a JVM whose class path starts with the jars.
    pub(super) fn jvm_option(&self) -> String {
        match self.path.exists() {
            true => format!("-XX:SharedArchiveFile={}", self.path.display()),
            false => format!("-XX:DumpLoadedClassList={}/%p", self.lists.display()),
        }
    }

    /// Archives the classes that have been loaded so far, unless the archive exists or another test is creating it.
    pub(super) fn create(&self) -> io::Result<()> {
        let lock = File::open(&self.lib)?;
        if lock.try_lock().is_err() || self.path.exists() {
            return Ok(());
        }
        let lists = fs::read_dir(&self.lists)?.map(|list| fs::read_to_string(list?.path()));
        let lists = lists.collect::<io::Result<Vec<_>>>()?;
        // A running JVM may not have completed its last line. Newer JVMs number their classes, each in its own order.
        let lines = lists.iter().flat_map(|list| list.rsplit_once('\n').unwrap_or_default().0.lines());
        let mut seen = BTreeSet::new();
        let classes: Vec<_> =
            lines.filter_map(|line| line.split(" id: ").next()).filter(|class| seen.insert(*class)).collect();
        let (list, partial) = (self.lists.join("all"), self.path.with_extension("partial"));
        fs::write(&list, classes.join("\n"))?;
        let output = Command::new("java")
            .args(QUICK_JVM)
            .args(["-Xmx512m", "-Xshare:dump", "-cp"])
            .arg(self.lib.join("*"))
            .arg(format!("-XX:SharedClassListFile={}", list.display()))
            .arg(format!("-XX:SharedArchiveFile={}", partial.display()))
            .output()?;
        if !output.status.success() {
            return Err(io::Error::other(format!("java failed: {output:?}")));
        }
        fs::rename(partial, &self.path)
    }
}
