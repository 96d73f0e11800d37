//! The resource usage of this process, as the kernel reports it.

use std::fs;
use std::path::Path;

/// Clock ticks per second in /proc (USER_HZ). The kernel's interface fixes this value, regardless of the timer frequency.
const TICKS_PER_SECOND: f64 = 100.0;

/// Cumulative and current resource usage. A field is `None` if /proc does not provide it.
#[derive(Debug, Default)]
pub(crate) struct ProcessUse {
    pub(crate) cpu_seconds: Option<f64>,
    pub(crate) resident_bytes: Option<u64>,
    pub(crate) open_fds: Option<u64>,
    pub(crate) max_fds: Option<u64>,
}

impl ProcessUse {
    pub(crate) fn now() -> Self {
        Self {
            cpu_seconds: cpu_seconds(),
            resident_bytes: resident_bytes(),
            open_fds: fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u64),
            max_fds: max_fds("self"),
        }
    }
}

/// The most files that a process, by its id, may have open; `None` if there is no limit or no such process.
pub fn max_fds(process: &str) -> Option<u64> {
    soft_fds(&fs::read_to_string(format!("/proc/{process}/limits")).ok()?)
}

/// The memory limit of this process: the lowest limit of its cgroup and that cgroup's ancestors, or else the machine's memory.
/// `None` if the kernel reports neither.
pub fn memory_limit() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| kib(&text, "MemTotal:"));
    let machine = machine.or_else(|| memory_of_numa_nodes(Path::new("/sys/devices/system/node")));
    let group = fs::read_to_string("/proc/self/cgroup")
        .ok()
        .and_then(|text| group_limit(&text, Path::new("/sys/fs/cgroup")));
    machine.into_iter().chain(group).min()
}

/// The machine's memory according to sysfs, which stays visible when a unit's `ProcSubset=pid` hides `/proc/meminfo`.
fn memory_of_numa_nodes(nodes: &Path) -> Option<u64> {
    let sizes = fs::read_dir(nodes).ok()?.flatten().filter_map(|node| {
        let text = fs::read_to_string(node.path().join("meminfo")).ok()?;
        kib(&text[text.find("MemTotal:")?..], "MemTotal:")
    });
    Some(sizes.sum()).filter(|bytes| *bytes > 0)
}

/// The lowest memory limit of the cgroups (v1 or v2) that `/proc/self/cgroup` lists.
fn group_limit(groups: &str, mount: &Path) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, files) = match controllers {
            // Above `memory.high`, the kernel stalls the process.
            "" => (mount.to_owned(), &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (mount.join("memory"), &["memory.limit_in_bytes"][..])
            }
            _ => return None,
        };
        let group = root.join(path.trim_start_matches('/'));
        let around = group.ancestors().take_while(|group| group.starts_with(&root));
        let files = around.flat_map(|group| files.iter().map(move |file| group.join(file)));
        // The value "max" means no limit. The root cgroup has no such file.
        files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok()).min()
    });
    limits.min()
}

/// Clock ticks in user and system mode. The program name, which precedes these fields, may contain spaces and parentheses.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some(ticks()? + ticks()?)
}

/// The CPU time of this process.
pub(crate) fn cpu_seconds() -> Option<f64> {
    Some(cpu_ticks(&fs::read_to_string("/proc/self/stat").ok()?)? as f64 / TICKS_PER_SECOND)
}

/// The resident memory of this process.
pub(crate) fn resident_bytes() -> Option<u64> {
    kib(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// The bytes that this process has read from and written to block devices.
pub(crate) fn disk_bytes() -> Option<(u64, u64)> {
    let text = fs::read_to_string("/proc/self/io").ok()?;
    let value = |name| text.lines().find_map(|line| line.strip_prefix(name))?.trim().parse().ok();
    Some((value("read_bytes:")?, value("write_bytes:")?))
}

/// The value of the line `name`, in bytes. The kernel's "kB" means KiB.
fn kib(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// The soft limit; `None` if there is none.
fn soft_fds(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_texts_are_understood() {
        let stat = "42 (a) b) S 1 2 3 4 5 6 7 8 9 10 150 25 0 0 20 0 30 0 12345 999 555";
        assert_eq!(cpu_ticks(stat), Some(175));
        assert_eq!(kib("VmHWM:\t  900 kB\nVmRSS:\t  250 kB\nThreads:\t9\n", "VmRSS:"), Some(250 << 10));
        let limits = "Limit  Soft Limit  Hard Limit  Units\nMax open files            1024                 524288               files\n";
        assert_eq!(soft_fds(limits), Some(1024));
        assert_eq!(
            soft_fds("Max open files            unlimited            unlimited            files\n"),
            None
        );
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let mount = tempfile::tempdir().expect("a directory");
        for (file, limit) in [
            ("slice/unit/memory.max", "max"),
            ("slice/unit/memory.high", "500"),
            ("slice/memory.max", "700"),
            ("memory/memory.limit_in_bytes", "900"),
        ] {
            let file = mount.path().join(file);
            fs::create_dir_all(file.parent().expect("a cgroup")).expect("created");
            fs::write(file, limit).expect("written");
        }
        let groups = ["0::/slice/unit", "0::/slice/other", "4:cpu,memory:/docker/id\n0::/", "0::/"];
        assert_eq!(
            groups.map(|text| group_limit(text, mount.path())),
            [Some(500), Some(700), Some(900), None]
        );
    }

    #[test]
    fn the_resource_usage_of_this_process_is_measured() {
        let used = ProcessUse::now();
        assert!(
            used.cpu_seconds.is_some() && used.open_fds > Some(0) && used.max_fds > used.open_fds,
            "{used:?}"
        );
        assert!(used.resident_bytes > Some(1 << 20), "{used:?}");
    }

    #[test]
    fn the_memory_of_all_numa_nodes_is_added_up() {
        let nodes = tempfile::tempdir().expect("a directory");
        assert_eq!(memory_of_numa_nodes(nodes.path()), None);
        fs::write(nodes.path().join("online"), "0-1\n").expect("written");
        for node in 0..2 {
            let directory = nodes.path().join(format!("node{node}"));
            fs::create_dir(&directory).expect("created");
            let text = format!("Node {node} MemTotal:       262144 kB\nNode {node} MemFree:   9 kB\n");
            fs::write(directory.join("meminfo"), text).expect("written");
        }
        assert_eq!(memory_of_numa_nodes(nodes.path()), Some(512 << 20));
    }
}
