//! Marks of unfinished work, and words that do not belong in the project.

use aquifer_house::{expect_none, files, product_lines, rust_files};

/// Written in two parts, so that this file does not match its own rules.
fn word(first: &str, second: &str) -> String {
    format!("{first}{second}")
}

#[test]
fn the_code_has_no_markers_of_unfinished_work() {
    let marks = [word("todo", "!("), word("unimplemented", "!("), word("TO", "DO"), word("FIX", "ME")];
    let mut offences = Vec::new();
    for file in rust_files() {
        for (number, line) in (1..).zip(file.text.lines()) {
            if marks.iter().any(|mark| line.contains(mark.as_str())) {
                offences.push(format!("{}:{number}: {}", file.path, line.trim()));
            }
        }
    }
    expect_none("unfinished work", &offences);
}

/// Replaces libc's getrandom for the simulator's process, which only the C interface can.
const SIMULATED_ENTROPY: &str = "tests/sim/src/entropy.rs";

/// Calls MIT's Kerberos library, which is loaded at run time (decision 0014).
const KERBEROS_LIBRARY: &str = "broker/security/kerberos/src/library.rs";
/// Sets a socket option that no library wraps.
const LOW_WATER_MARK: &str = "storage-backends/runtime/src/low_water.rs";
/// Sets when the allocator returns memory, which no library wraps.
const ALLOCATOR: &str = "broker/serving/daemon/src/memory/allocator.rs";
/// Keeps the last results of the C library's resolver, which belongs to the process.
const RESOLVER: &str = "storage-backends/runtime/src/resolver.rs";
/// Receives a signal through the logger of the `log` crate, which belongs to the process.
const HDFS_CORRUPTION: &str = "storage-backends/objects/src/backend/hdfs/corruption.rs";

#[test]
fn unsafe_code_is_confined_to_the_allowed_files() {
    let block = word("unsafe", " {");
    let mut offences = Vec::new();
    let allowed = |path: &str| {
        path.starts_with("storage-backends/disk/")
            || [SIMULATED_ENTROPY, KERBEROS_LIBRARY, LOW_WATER_MARK, ALLOCATOR].contains(&path)
    };
    for file in rust_files().iter().filter(|file| !allowed(&file.path)) {
        for (number, line) in (1..).zip(file.text.lines()) {
            if line.contains(&block)
                || line.contains(&word("unsafe", " fn"))
                || line.contains(&word("unsafe", " impl"))
            {
                offences.push(format!("{}:{number}: {}", file.path, line.trim()));
            }
        }
    }
    expect_none("unsafe outside the files that may have it", &offences);
}

#[test]
fn there_are_no_globals() {
    let markers = [word("static mut", " "), word("thread_", "local!"), word("lazy_", "static!")];
    let mut offences = Vec::new();
    for file in rust_files().into_iter().filter(|file| ![HDFS_CORRUPTION, RESOLVER].contains(&&*file.path)) {
        for (number, line) in product_lines(&file) {
            let declares =
                line.trim_start().starts_with("static ") || line.trim_start().starts_with("pub static ");
            if declares && !line.contains("GlobalAlloc") && !line.contains("MiMalloc")
                || markers.iter().any(|marker| line.contains(marker.as_str()))
            {
                offences.push(format!("{}:{number}: {}", file.path, line.trim()));
            }
        }
    }
    expect_none("state belongs to an owner, not to the process", &offences);
}

#[test]
fn no_registry_and_no_path_of_a_developers_machine_is_named() {
    let words = [
        word("index.crates", ".io"),
        word("static.crates", ".io"),
        word("repo1.maven", ".org"),
        word("repo.maven.apache", ".org"),
        word("files.pythonhosted", ".org"),
        word("proxy.golang", ".org"),
        word("registry.npmjs", ".org"),
        word("deb.debian", ".org"),
        word("/work", "/main"),
        word("/work", "/shared"),
        word("/root", "/."),
    ];
    let mut offences = Vec::new();
    for file in files() {
        for (number, line) in (1..).zip(file.text.lines()) {
            if words.iter().any(|word| line.contains(word.as_str())) {
                offences.push(format!("{}:{number}: {}", file.path, line.trim()));
            }
        }
    }
    expect_none("names that belong to one machine", &offences);
}
