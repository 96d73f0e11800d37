//! CI cannot be passed by luck: no test is retried, every skip is counted, and `tests/run` reports every failure.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;
use std::{env, fs};

use aquifer_house::{expect_none, files, root, rust_files};

#[test]
fn no_test_is_retried() {
    let mut offences = Vec::new();
    let is_gate = |path: &str| [".config/", ".ci/", "tests/run"].iter().any(|start| path.starts_with(start));
    for file in files().iter().filter(|file| is_gate(&file.path)) {
        for (number, line) in (1..).zip(file.text.lines()) {
            if line.replace("--retries 0 ", "").to_lowercase().contains("retries") {
                offences.push(format!("{}:{number}: {}", file.path, line.trim()));
            }
        }
    }
    expect_none(
        "a flaky test is a bug in the product or in the test; fix it instead of retrying it",
        &offences,
    );
}

#[test]
fn skips_are_reported_only_by_the_function_that_counts_them() {
    let mut offences = Vec::new();
    let exempt = ["tests/services/src/skip.rs", "tests/house/tests/house/gates.rs"];
    for file in rust_files().iter().filter(|file| !exempt.contains(&file.path.as_str())) {
        for (number, line) in (1..).zip(file.text.lines()) {
            let prints = line.contains("println!") || line.contains("stderr()");
            if prints && line.to_lowercase().contains("\"skip") {
                offences.push(format!("{}:{number}: {}", file.path, line.trim()));
            }
        }
    }
    expect_none(
        "ignore a test that may be unable to run, and report a reduced one with aquifer_services::skip",
        &offences,
    );
}

#[test]
fn a_test_is_ignored_only_for_what_it_needs() {
    let mut offences = Vec::new();
    for file in rust_files() {
        for (number, line) in (1..).zip(file.text.lines().map(str::trim)) {
            if line.starts_with("#[ignore") && !line.starts_with("#[ignore = \"needs ") {
                offences.push(format!("{}:{number}: {line}", file.path));
            }
        }
    }
    expect_none("tests/run runs every ignored test; write #[ignore = \"needs …\"]", &offences);
}

/// Stands in for every program that `tests/run` calls. It logs its command line, fails if that contains `$FAIL`, and
/// otherwise writes the files that the real program would write.
const STUB: &str = r#"#!/usr/bin/env bash
line="$(basename "$0") $*"
echo "$line" >>commands
failure=
[[ -z $FAIL || $line != *"$FAIL"* ]] || failure='<failure type="test failure"/>
<system-err>the client has failed

thread &apos;second&apos; panicked at second.rs:1:1:
a record was lost
'$(seq 40)'
the last error</system-err>'
case $line in
  *--no-run*) mkdir -p target/debug && cp "$0" target/debug/aquifer-sim ;;
  "cargo test "*)
    printf '%s\n' 'test one ... ok' 'test two ... ignored, needs root'
    [ -z "$failure" ] || printf '%s\n' 'test three ... FAILED' '---- three stdout ----' 'a frame was lost' ;;
  "cargo nextest run --profile "*)
    mkdir -p "target/nextest/$4" "$AQUIFER_EVIDENCE"/{first,kills.second}
    touch "$AQUIFER_EVIDENCE"/{first,kills.second}/node.log
    printf '%s\n' '<testsuite><testcase name="first" time="1"/><testcase classname="faults" name="kills::second" time="20">' \
      "$failure" '</testcase></testsuite>' >"target/nextest/$4/junit.xml"
    [ -z "$SKIP" ] || echo "SKIPPED: $SKIP" >>"$AQUIFER_SKIP_LOG" ;;
  "id -u") echo "${USER_ID:-0}" ;;
  "git rev-"*) echo "${COMMIT:-1234567}" ;;
  "git merge-base"*) [[ ! $3 > $4 ]] || exit 1 ;;
  "git log"*) date +%s ;;
  "git diff"*" ${CHANGED:-nothing} "*) echo "$CHANGED" ;;
esac
[ -z "$failure" ]
"#;

const STUBBED_PROGRAMS: &str = "cargo git id losetup unshare";
const STUBBED_SCRIPTS: [&str; 3] =
    ["deploy/bare-metal/packages/build", "tests/services/install.sh", "tests/lint-scripts"];
/// The step in which the tests with real clients run together.
const CLIENTS: &str = "compat+faults+upgrade-0.5";

/// A directory with the real scripts, and stubs for the programs that they call.
struct Sandbox(PathBuf);

struct Run {
    code: Option<i32>,
    /// With single spaces between words.
    summary: String,
    errors: String,
    commands: String,
}

impl Sandbox {
    fn new(name: &str) -> Self {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("gates-{name}"));
        let _ = fs::remove_dir_all(&dir);
        for directory in ["deploy/bare-metal/packages", "tests/services", "tests/sim", "bin"] {
            fs::create_dir_all(dir.join(directory)).expect("created");
        }
        for file in ["tests/run", "tests/allowed-skips.txt"] {
            std::os::unix::fs::symlink(root().join(file), dir.join(file)).expect("linked");
        }
        fs::write(dir.join("tests/sim/regression-seeds.txt"), "31 --balancing # A comment\n")
            .expect("written");
        let tools: Vec<_> = STUBBED_PROGRAMS.split(' ').map(|tool| format!("bin/{tool}")).collect();
        for file in tools.iter().map(String::as_str).chain(STUBBED_SCRIPTS) {
            fs::write(dir.join(file), STUB).expect("written");
            fs::set_permissions(dir.join(file), fs::Permissions::from_mode(0o755)).expect("made executable");
        }
        Self(dir)
    }

    fn run(&self, arguments: &[&str], variables: &[(&str, &str)]) -> Run {
        fs::write(self.0.join("commands"), "").expect("written");
        let output = Command::new(self.0.join("tests/run"))
            .args(arguments)
            .env_clear()
            .env("PATH", format!("{}/bin:{}", self.0.display(), env::var("PATH").expect("PATH is set")))
            .env("AQUIFER_TEST_CACHE", self.0.join("cache"))
            .envs(variables.iter().copied())
            .output()
            .expect("tests/run starts");
        let text = String::from_utf8_lossy(&output.stdout);
        let (_, summary) = text.split_once("== pieces").or(text.split_once("== summary")).unwrap_or_default();
        Run {
            code: output.status.code(),
            summary: summary.split_whitespace().collect::<Vec<_>>().join(" "),
            errors: String::from_utf8_lossy(&output.stderr).into_owned(),
            commands: fs::read_to_string(self.0.join("commands")).expect("written"),
        }
    }
}

impl Run {
    #[track_caller]
    fn assert_ends_with(&self, code: i32, phrases: &[&str]) {
        let complete = phrases.iter().all(|phrase| self.summary.contains(phrase));
        assert!(
            self.code == Some(code) && complete,
            "{:?}: {}\n{}\n{}",
            self.code,
            self.summary,
            self.errors,
            self.commands
        );
    }
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn the_standard_tier_has_all_fault_tests_and_installs_only_what_it_uses() {
    let run = Sandbox::new("passes").run(&[], &[("CI", "true")]);
    let slowest = "the slowest tests 20 s kills::second";
    run.assert_ends_with(0, &[slowest, &format!("{CLIENTS} passed"), "0 skipped"]);
    assert!(run.commands.contains(" or ((package(aquifer-faults)) and not "), "{}", run.commands);
    assert!(run.commands.contains("--balancing --seeds 31..32"), "{}", run.commands);
    assert!(!run.commands.contains(" ansible") && !run.summary.contains("ansible"), "{}", run.commands);
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn a_failed_part_fails_the_run_and_the_other_parts_still_run() {
    let sandbox = Sandbox::new("fails");
    for (command, part) in [
        ("cargo fmt", "lint"),
        ("cargo clippy", "lint"),
        ("check advisories", "advisories"),
        ("cargo run", "features"),
        (" released-26b5416", "install"),
        ("lint-scripts", "scripts"),
        ("--no-fail-fast", "unit"),
        ("--run-ignored only", "ignored"),
        ("or ((package(aquifer-faults))", CLIENTS),
        ("--seeds 50..500", "sim"),
        ("--seeds 1500..2000", "seeds-3"),
    ] {
        let run = sandbox.run(&["standard", "extended"], &[("FAIL", command)]);
        run.assert_ends_with(1, &[&format!("{part} FAILED"), "ansible-site passed"]);
        assert!(run.summary.ends_with(&format!("FAILED: {part}")), "{}", run.summary);
        assert!(run.commands.contains("cargo clippy"), "lint continues after a failed check");
    }
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn a_failed_test_leaves_evidence_that_later_runs_keep() {
    let sandbox = Sandbox::new("evidence");
    let run = sandbox.run(&["faults"], &[("FAIL", "-E")]);
    let cause = "the client has failed thread 'second' panicked at second.rs:1:1: a record was lost";
    run.assert_ends_with(1, &["1 tests passed, 1 failed", cause, "40 the last error evidence:"]);
    run.assert_ends_with(1, &["0 skipped faults failed: faults kills::second"]);
    sandbox.run(&["faults"], &[]).assert_ends_with(0, &[]);

    let runs: Vec<_> = fs::read_dir(sandbox.0.join("target/evidence")).expect("exists").flatten().collect();
    let [failed_run] = &runs[..] else { panic!("only the failed run is kept: {runs:?}") };
    let evidence = failed_run.path().join("kills.second");
    run.assert_ends_with(1, &[&format!("{}/kills.second", failed_run.file_name().display())]);
    assert!(fs::read_to_string(evidence.join("output.txt")).expect("exists").contains("a record was lost"));
    assert!(evidence.join("node.log").exists() && !failed_run.path().join("first").exists());
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn all_missing_prerequisites_are_named_before_anything_is_installed() {
    let run = Sandbox::new("prerequisites").run(&[], &[("USER_ID", "1000"), ("FAIL", "losetup")]);
    assert_eq!(run.code, Some(1));
    assert!(
        run.errors.contains("  root permissions") && run.errors.contains("  loop devices"),
        "{}",
        run.errors
    );
    assert!(
        !run.commands.replace("install.sh --prerequisites", "").contains("install.sh"),
        "{}",
        run.commands
    );
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn the_unit_tests_and_the_simulation_need_only_cargo() {
    let run = Sandbox::new("portable").run(&["unit", "sim"], &[("USER_ID", "1000"), ("FAIL", "git ")]);
    run.assert_ends_with(0, &["tests: 1 passed, 0 failed"]);
    assert!(!run.commands.contains("install.sh") && !run.commands.contains("nextest"), "{}", run.commands);
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn ci_runs_the_test_command_of_the_readme() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect("the file exists");
    assert!(read("README.md").contains("\ncargo test\n"));
    assert!(read(".ci/run").contains("\ntests/run \"${@:---due}\""));
    let run = Sandbox::new("readme").run(&["--due"], &[("FAIL", "cargo test --locked --no-fail-fast")]);
    run.assert_ends_with(1, &["unit FAILED", "failed: three a frame was lost"]);
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn the_suites_of_nextest_are_the_crates_that_cargo_test_leaves_out() {
    let metadata = crate::arrows::metadata();
    let default = metadata["workspace_default_members"].as_array().expect("an array");
    let packages = metadata["packages"].as_array().expect("an array").iter();
    let mut others: Vec<_> = packages
        .filter(|package| !default.contains(&package["id"]))
        .filter_map(|package| package["name"].as_str()?.strip_prefix("aquifer-"))
        .collect();
    others.sort_unstable();
    let commands = Sandbox::new("suites").run(&["ignored"], &[]).commands;
    assert!(commands.contains(&format!("-E not package(/^aquifer-({})$/)", others.join("|"))), "{commands}");
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn ci_runs_the_extended_parts_that_a_change_touches_and_the_others_in_turn() {
    let sandbox = Sandbox::new("due");
    let cache = sandbox.0.join("cache");
    let passed = || fs::read_dir(&cache).expect("exists").flatten().map(|record| record.file_name());
    sandbox.run(&["extended"], &[]).assert_ends_with(0, &[]);
    let all: BTreeSet<_> = passed().collect();
    for keeps_cache in [true, false] {
        let mut seen = BTreeSet::new();
        for turn in 0..all.len() {
            if turn == 0 || !keeps_cache {
                fs::remove_dir_all(&cache).expect("removed");
            }
            let commit = format!("{:07x}", if keeps_cache { 0 } else { turn });
            sandbox.run(&["--due", "build"], &[("COMMIT", &commit)]);
            seen.extend(passed());
        }
        assert_eq!(seen, all);
    }
    for _ in 0..2 {
        let run = sandbox.run(&["--due"], &[("CHANGED", "tests/deploy")]);
        run.assert_ends_with(0, &["ansible-site passed", "packages passed"]);
    }
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn suites_do_not_run_against_an_outdated_binary() {
    let sandbox = Sandbox::new("outdated");
    sandbox.run(&["build"], &[]).assert_ends_with(0, &["build passed"]);
    let run = sandbox.run(&[], &[("FAIL", "--no-run")]);
    run.assert_ends_with(1, &["build FAILED", "lint passed", "compat NOT RUN", "sim NOT RUN"]);
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn only_listed_skips_are_allowed() {
    let sandbox = Sandbox::new("skips");
    let listed = sandbox.run(&["faults"], &[("SKIP", "a_test: postponed to the next run for lack of time")]);
    listed.assert_ends_with(0, &["1 skipped allowed: a_test"]);
    let unlisted = sandbox.run(&["faults"], &[("SKIP", "a_test: MinIO is not installed")]);
    unlisted.assert_ends_with(1, &["faults passed", "1 skipped NOT ALLOWED: a_test"]);
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn arguments_select_parts_tests_and_seeds() {
    let sandbox = Sandbox::new("arguments");
    let faults = sandbox.run(&["faults", "--full", "power_cuts"], &[]).commands;
    assert!(faults.contains("--profile full") && faults.contains("and test(power_cuts)"), "{faults}");
    let sim = sandbox.run(&["sim", "5..9"], &[]).commands;
    assert!(sim.contains("--seeds 5..9") && !sim.contains("nextest run --profile"), "{sim}");
    sandbox.run(&["upgrade"], &[]).assert_ends_with(0, &["upgrade-0.1 passed", "upgrade-0.5 passed"]);
    assert_eq!(sandbox.run(&["sim", "17..17"], &[]).code, Some(2));
    assert_eq!(sandbox.run(&["unknown"], &[]).code, Some(2));
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn the_full_run_tests_the_build_of_the_package_script() {
    let run = Sandbox::new("packages").run(&["--full", "faults-soak"], &[("FAIL", "build --sysroot")]);
    run.assert_ends_with(1, &["failed: the build for packages", "faults-soak NOT RUN"]);
}

#[test]
#[ignore = "needs Python, bash and io_uring"]
fn the_full_run_resumes_with_the_pieces_that_have_not_passed() {
    let sandbox = Sandbox::new("full");
    let repeats_seeds = |run: &Run| run.commands.contains("--seeds 2500..3500");
    let failing = [("COMMIT", "1"), ("FAIL", "and test(/^soak::/)")];
    for is_first in [true, false] {
        let run = sandbox.run(&["--full"], &failing);
        run.assert_ends_with(1, &["not passed yet: faults-soak ==", "FAILED: faults-soak"]);
        assert_eq!(repeats_seeds(&run), is_first);
    }
    let resume = ["--full", "--since", "1"];
    let skipping = sandbox.run(&resume, &[("COMMIT", "2"), ("SKIP", "first: MinIO is not installed")]);
    skipping.assert_ends_with(1, &["not passed yet: faults-soak =="]);
    let fixed = sandbox.run(&resume, &[("COMMIT", "2")]);
    fixed.assert_ends_with(0, &["faults-damage 1 ", "faults-soak 2 ", "not passed yet: none"]);
    assert!(!repeats_seeds(&fixed) && repeats_seeds(&sandbox.run(&["--full"], &[("COMMIT", "2")])));

    let again = sandbox.run(&["--full", "lint"], &[("COMMIT", "2"), ("FAIL", "cargo fmt")]);
    again.assert_ends_with(1, &["not passed yet: lint =="]);
}

#[test]
#[ignore = "needs Python"]
fn ci_tests_an_exact_copy_in_which_unchanged_files_keep_their_time() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("gates-copy");
    let _ = fs::remove_dir_all(&dir);
    let (clone, copy) = (dir.join("clone"), dir.join("copy"));
    let clone_and_mirror = |files: &[(&str, &str)]| {
        let _ = fs::remove_dir_all(&clone);
        for (path, text) in files {
            fs::create_dir_all(clone.join(path).parent().expect("has a parent")).expect("created");
            fs::write(clone.join(path), text).expect("written");
        }
        let status = Command::new(root().join(".ci/mirror.py")).args([&clone, &copy]).status();
        assert!(status.expect("the script starts").success());
    };
    clone_and_mirror(&[("src/same", "1"), ("src/changed", "1"), ("deleted/file", "1"), ("target/file", "1")]);
    for path in ["src/same", "src/changed"] {
        fs::File::open(copy.join(path)).and_then(|file| file.set_modified(UNIX_EPOCH)).expect("backdated");
    }
    clone_and_mirror(&[("src/same", "1"), ("src/changed", "2")]);

    let modified = |path| fs::metadata(copy.join(path)).and_then(|file| file.modified()).expect("exists");
    assert_eq!(modified("src/same"), UNIX_EPOCH);
    assert!(modified("src/changed") > UNIX_EPOCH);
    assert_eq!(fs::read_to_string(copy.join("src/changed")).expect("exists"), "2");
    assert!(!copy.join("deleted").exists() && !copy.join("target").exists());
}
