//! Control groups that limit a node's memory or disk, on cgroup v1 and v2.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use aquifer_harness::Node;

const ROOT: &str = "/sys/fs/cgroup";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A control group with one controller. It is removed when it is dropped.
#[derive(Debug)]
pub struct Cgroup {
    path: PathBuf,
    version: Version,
}

impl Cgroup {
    /// Creates a group whose processes can use `bytes` of memory, including the page cache.
    ///
    /// # Errors
    /// If the machine has no memory controller, or this user cannot create groups.
    pub fn with_memory_limit(bytes: u64) -> io::Result<Self> {
        let group = Self::create(Path::new(ROOT), "memory", "memory")?;
        fs::write(group.file("memory.limit_in_bytes", "memory.max"), bytes.to_string())?;
        Ok(group)
    }

    /// Creates a group for [`Self::limit_writes`].
    ///
    /// # Errors
    /// If the kernel cannot throttle block devices, or this user cannot create groups.
    pub fn with_io_controller() -> io::Result<Self> {
        let group = Self::create(Path::new(ROOT), "blkio", "io")?;
        fs::metadata(group.write_limit_file())?;
        Ok(group)
    }

    /// A controller belongs to one version at a time, also on machines that mount both.
    fn create(root: &Path, v1_controller: &str, v2_controller: &str) -> io::Result<Self> {
        let offers_controller = |parent: &PathBuf| {
            let controllers = fs::read_to_string(parent.join("cgroup.controllers")).unwrap_or_default();
            controllers.split_whitespace().any(|controller| controller == v2_controller)
        };
        let (parent, version) =
            match [root.to_owned(), root.join("unified")].into_iter().find(offers_controller) {
                Some(parent) => {
                    fs::write(parent.join("cgroup.subtree_control"), format!("+{v2_controller}"))?;
                    (parent, Version::V2)
                }
                None => (root.join(v1_controller), Version::V1),
            };
        let path = parent.join(format!("aquifer-faults-{v2_controller}-{}", std::process::id()));
        // A killed test can leave its group behind.
        let _ = fs::remove_dir(&path);
        fs::create_dir(&path)?;
        Ok(Self { path, version })
    }

    /// Runs the node in this group from its next start on.
    pub fn confine(&self, node: &mut Node) {
        let processes = self.path.join("cgroup.procs");
        node.start_through(&[
            "sh",
            "-c",
            &format!("echo $$ > {} && exec \"$0\" \"$@\"", processes.display()),
        ]);
    }

    /// Limits the write requests per second to `device` (`MAJOR:MINOR`). `None` removes the limit.
    ///
    /// # Panics
    /// If the kernel rejects the limit.
    pub fn limit_writes(&self, device: &str, per_second: Option<u32>) {
        let rule = match (self.version, per_second) {
            (Version::V1, limit) => format!("{device} {}", limit.unwrap_or(0)),
            (Version::V2, Some(limit)) => format!("{device} wiops={limit}"),
            (Version::V2, None) => format!("{device} wiops=max"),
        };
        fs::write(self.write_limit_file(), rule).expect("the kernel accepts the limit");
    }

    /// How many processes the kernel has killed because the group was out of memory.
    #[must_use]
    pub fn oom_kills(&self) -> u64 {
        counter(&self.file("memory.oom_control", "memory.events"), "oom_kill ")
    }

    /// How often the group has reached its memory limit.
    #[must_use]
    pub fn memory_limit_hits(&self) -> u64 {
        let prefix = if self.version == Version::V1 { "" } else { "max " };
        counter(&self.file("memory.failcnt", "memory.events"), prefix)
    }

    fn write_limit_file(&self) -> PathBuf {
        self.file("blkio.throttle.write_iops_device", "io.max")
    }

    fn file(&self, v1_name: &str, v2_name: &str) -> PathBuf {
        self.path.join(if self.version == Version::V1 { v1_name } else { v2_name })
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // This fails only if the group still has processes.
        let _ = fs::remove_dir(&self.path);
    }
}

/// The number after `prefix` in a line of the file.
fn counter(file: &Path, prefix: &str) -> u64 {
    let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let number = text.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok());
    number.unwrap_or_else(|| panic!("{} has no counter '{prefix}': {text}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: PathBuf) -> String {
        fs::read_to_string(path).expect("it was written")
    }

    #[test]
    fn version_2_is_used_if_it_has_the_controller() {
        let root = tempfile::tempdir().expect("a directory");
        fs::write(root.path().join("cgroup.controllers"), "cpu io memory\n").expect("written");
        let group = Cgroup::create(root.path(), "blkio", "io").expect("a group");
        assert_eq!(read(root.path().join("cgroup.subtree_control")), "+io");
        for (limit, rule) in [(Some(20), "7:1 wiops=20"), (None, "7:1 wiops=max")] {
            group.limit_writes("7:1", limit);
            assert_eq!(read(group.path.join("io.max")), rule);
        }
        let events = "low 0\nhigh 0\nmax 17\noom 3\noom_kill 2\noom_group_kill 0\n";
        fs::write(group.path.join("memory.events"), events).expect("written");
        assert_eq!((group.memory_limit_hits(), group.oom_kills()), (17, 2));
    }

    #[test]
    fn version_1_is_used_if_version_2_lacks_the_controller() {
        let root = tempfile::tempdir().expect("a directory");
        for directory in ["unified", "blkio"] {
            fs::create_dir(root.path().join(directory)).expect("created");
        }
        fs::write(root.path().join("unified/cgroup.controllers"), "hugetlb\n").expect("written");
        let group = Cgroup::create(root.path(), "blkio", "io").expect("a group");
        group.limit_writes("7:1", None);
        assert_eq!(read(group.path.join("blkio.throttle.write_iops_device")), "7:1 0");
        assert!(Cgroup::create(root.path(), "memory", "memory").is_err(), "no version has this controller");
    }
}
