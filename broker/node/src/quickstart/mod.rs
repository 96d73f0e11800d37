//! `aquifer quickstart`: one node in this process, or several as processes of their own, with everything under one directory.

mod advice;
pub(crate) mod balance;
mod cluster;
mod demo;
mod security;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tokio::time::{Duration, Instant, timeout};

use self::advice::{advice, bootstrap, called, cluster_advice, cluster_greeting, ended, greeting};
use self::cluster::{ExistingData, LocalCluster, Plan, found};
use self::security::{QuickstartSecurity, SecurityError};
use crate::arguments::{QUICKSTART_DIR, QUICKSTART_LISTEN, Quickstart};
use crate::configuration::given;
use crate::executor::block_on;
use crate::options_file;
use crate::version::BUILD;
use aquifer_cli::{Outcome, quoted, show};
use aquifer_daemon::LogLevels;
use aquifer_daemon::Node;
use aquifer_daemon::Stop;
use aquifer_daemon::logging;
use aquifer_daemon::memory::MemoryPolicy;
use aquifer_daemon::process::{StopSignals, started, stop, until_stopped};
use aquifer_daemon::{fit_defaults, node_runtime, process_use, runtime};
use aquifer_options::Texts as _;
use aquifer_settings::{RawConfig, Settings, check_values, is_secret};

/// A stop that takes longer is explained.
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// Invalid quickstart arguments.
#[derive(Debug, thiserror::Error)]
enum QuickstartError {
    #[error("cannot create the directory {dir} (--dir): {source}")]
    Directory { dir: String, source: io::Error },
    #[error("cannot write {path}: {source}")]
    Log { path: String, source: io::Error },
    #[error("--listen {0}: expected HOST:PORT, such as {QUICKSTART_LISTEN}")]
    Listen(String),
    #[error(
        "{dir} contains {there}; start it with\n\n    {command}\n\nor choose another directory with --dir"
    )]
    Other { dir: String, there: String, command: String },
}

/// Runs the quickstart until a stop signal arrives or the demo ends.
pub(crate) fn run(arguments: &Quickstart) -> Outcome {
    check_listen(&arguments.listen)?;
    aquifer_daemon::file_modes::create_private();
    let dir = directory(&arguments.dir)?;
    let (found, secured) = (found(&dir)?, security::was_secured(&dir));
    // The command that an error suggests must pass both checks.
    check_found(&Quickstart { secure: secured, ..arguments.clone() }, found)?;
    check_secured(arguments, found, secured)?;
    if arguments.nodes > 1 { block_on(&runtime()?, several(arguments, dir)) } else { one(arguments, &dir) }
}

fn check_listen(listen: &str) -> Result<(), QuickstartError> {
    let port = listen.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    match port.and_then(|(_, port)| port.parse::<u16>().ok()) {
        Some(_) => Ok(()),
        None => Err(QuickstartError::Listen(listen.to_owned())),
    }
}

fn directory(dir: &Path) -> Result<PathBuf, QuickstartError> {
    fs::create_dir_all(dir)
        .and_then(|()| dir.canonicalize())
        .map_err(|source| QuickstartError::Directory { dir: dir.display().to_string(), source })
}

/// Existing data can be resumed only with the same layout, because its nodes know each other by id and port.
fn check_found(arguments: &Quickstart, found: ExistingData) -> Result<(), QuickstartError> {
    let (there, nodes) = match found {
        ExistingData::One if arguments.nodes > 1 => ("a single node".to_owned(), Some(1)),
        ExistingData::Several(Some(nodes)) if arguments.nodes != nodes => {
            (format!("a cluster of {nodes} nodes"), Some(nodes))
        }
        ExistingData::Several(None) if arguments.nodes == 1 => {
            ("a cluster that never became ready".to_owned(), None)
        }
        ExistingData::Nothing | ExistingData::One | ExistingData::Several(_) => return Ok(()),
    };
    let command = again(arguments, nodes);
    Err(QuickstartError::Other { dir: arguments.dir.display().to_string(), there, command })
}

/// `--secure` cannot change between runs, because the users are created together with the cluster.
fn check_secured(arguments: &Quickstart, found: ExistingData, secured: bool) -> Result<(), QuickstartError> {
    let there = match (found, secured) {
        (ExistingData::Several(_), true) if !arguments.secure => "a secured cluster",
        (ExistingData::Several(_), false) if arguments.secure => "a cluster without authentication",
        (_, true) if !arguments.secure => "a secured node",
        (ExistingData::One, false) if arguments.secure => "a node without authentication",
        _ => return Ok(()),
    };
    let fitting = Quickstart { secure: secured, ..arguments.clone() };
    let (dir, command) = (arguments.dir.display().to_string(), again(&fitting, Some(arguments.nodes)));
    Err(QuickstartError::Other { dir, there: there.to_owned(), command })
}

fn secured(arguments: &Quickstart, dir: &Path) -> Result<Option<QuickstartSecurity>, SecurityError> {
    let host = arguments.listen.rsplit_once(':').map_or("", |(host, _)| host);
    arguments.secure.then(|| QuickstartSecurity::open(dir, host)).transpose()
}

/// Keeps the disk cache small, and disables it for a store in a directory.
fn cache_option(store: &str) -> (&'static str, String) {
    ("cache.disk.bytes", if store.starts_with("file:") { "0" } else { "1GiB" }.to_owned())
}

/// Gives the nodes a warehouse below `dir`, unless the object store would contain it.
fn offer_warehouse(given: &mut RawConfig, dir: &Path, store: &str) {
    let warehouse = format!("file://{}", dir.join("warehouse").display());
    let store = Path::new(given.text("store.url").unwrap_or(store));
    if !Path::new(&warehouse).starts_with(store) && !store.starts_with(&warehouse) {
        given.default_to("table.store.url", warehouse);
    }
}

fn one(arguments: &Quickstart, dir: &Path) -> Outcome {
    let log_levels = log_to(&dir.join(options_file::LOG))?;
    let memory = MemoryPolicy::begin();
    let mut given = given(None, &arguments.overrides)?;
    let below = |name: &str| dir.join(name).display().to_string();
    let store = arguments.store.clone().unwrap_or_else(|| format!("file://{}", below("store")));
    let security = secured(arguments, dir)?;
    for (name, value) in security.iter().flat_map(|security| security.options(&arguments.listen)) {
        given.default_to(name, value);
    }
    for (name, value) in [
        ("node.id", "1".to_owned()),
        ("listeners", format!("PLAINTEXT://{}", arguments.listen)),
        ("metadata.dir", below("metadata")),
        ("link.config.dir", below("links")),
        ("wal.dir", below("wal")),
        ("wal.size", "512MiB".to_owned()),
        cache_option(&store),
        ("store.url", store.clone()),
        ("http.listen", "127.0.0.1:0".to_owned()),
        ("offsets.topic.replication.factor", "1".to_owned()),
        ("group.initial.rebalance.delay.ms", "0".to_owned()),
        ("console.anonymous.changes", security.is_none().to_string()),
    ] {
        given.default_to(name, value);
    }
    offer_warehouse(&mut given, dir, &store);
    // The options file of a running node is not overwritten.
    if !aquifer_quorum::is_in_use(&dir.join("metadata")) {
        options_file::write(&dir.join(options_file::NAME), &options_file::options(&given))?;
    }
    let memory = memory.unless_scarce(fit_defaults(&mut given));
    let settings = Settings::from_raw(&given)?;
    block_on(&node_runtime(&given)?, async {
        let began = Instant::now();
        let (node, mut signals) = started(BUILD, settings, memory, log_levels).await?;
        let kafka = node.kafka_address().unwrap_or_default();
        show(&greeting(began.elapsed(), &kafka, node.http_address().as_deref(), &store, dir));
        let result = if arguments.demo {
            demo::run(&kafka).await.map(|()| Stop::Graceful)
        } else {
            show(&match &security {
                Some(security) => security.write_client_configs(&kafka, "the node")?,
                None => advice(&kafka),
            });
            until_stopped(&node, &mut signals).await
        };
        stopped(node, *result.as_ref().unwrap_or(&Stop::Graceful), signals).await?;
        if arguments.demo && result.is_ok() {
            let go_on = again(arguments, Some(1));
            show(&format!(
                "  The records are kept in {}. To start the node again:\n\n    {go_on}\n",
                dir.display()
            ));
        }
        result.map(drop)
    })
}

/// Logs warnings to the terminal, and the details for a bug report to a file.
fn log_to(path: &Path) -> Result<LogLevels, QuickstartError> {
    let file = fs::File::options().create(true).append(true).open(path);
    let file = file.map_err(|source| QuickstartError::Log { path: path.display().to_string(), source })?;
    Ok(logging::start_with_file("warn", file))
}

/// Stops the node, and says why if that takes long.
async fn stopped(node: Node, how: Stop, signals: StopSignals) -> Outcome {
    let mut stopping = stop(node, how, signals);
    match timeout(REPORT_AFTER, &mut stopping).await {
        Ok(stopped) => stopped,
        Err(_) => {
            show("  Stopping: uploading the write-ahead log to the object store first.");
            stopping.await
        }
    }
}

/// Runs several nodes as processes until a stop signal arrives.
async fn several(arguments: &Quickstart, dir: PathBuf) -> Outcome {
    // Each node has a log of its own.
    logging::start("warn");
    let mut given = given(None, &arguments.overrides)?;
    check_values(&given)?;
    let store = arguments.store.clone().unwrap_or_else(|| format!("file://{}", dir.join("store").display()));
    offer_warehouse(&mut given, &dir, &store);
    let (listen, nodes) = (arguments.listen.clone(), arguments.nodes);
    let memory_bytes = process_use::memory_limit();
    let security = secured(arguments, &dir)?;
    let plan = Plan { dir: dir.clone(), listen, nodes, store, given, security, memory_bytes };
    let mut cluster = LocalCluster::start(&plan).await?;
    let mut stop = StopSignals::listen()?;
    let advice = match &plan.security {
        Some(security) => security.write_client_configs(&bootstrap(&cluster.entries), "all nodes")?,
        None => cluster_advice(&cluster.entries, &dir),
    };
    show(&(cluster_greeting(&cluster.entries, &dir) + &advice));
    loop {
        tokio::select! {
            _ = stop.received() => break,
            (id, how) = cluster.ended() => show(&ended(id, &how, &dir)),
        }
    }
    show("\n  Stopping all nodes.");
    tokio::select! {
        () = cluster.stop() => {}
        // A second signal ends the wait. Acknowledged records survive the kill.
        _ = stop.received() => show("  Killing the remaining nodes."),
    }
    Ok(())
}

/// The command that starts `nodes` nodes with the same directory and arguments, but without the demo.
fn again(arguments: &Quickstart, nodes: Option<u32>) -> String {
    let Quickstart { dir, listen, nodes: _, secure, store, demo: _, overrides } = arguments;
    let mut words = vec![called(), "quickstart".to_owned()];
    if *secure {
        words.push("--secure".to_owned());
    }
    let mut option = |name: &str, value: String| words.extend([name.to_owned(), value]);
    match nodes {
        Some(1) => {}
        Some(nodes) => option("--nodes", nodes.to_string()),
        None => option("--nodes", "N".to_owned()),
    }
    if dir != Path::new(QUICKSTART_DIR) {
        option("--dir", dir.display().to_string());
    }
    if listen != QUICKSTART_LISTEN {
        option("--listen", listen.clone());
    }
    if let Some(store) = store {
        option("--store", aquifer_options::redact_url(store));
    }
    for assignment in &overrides.assignments {
        let shown = match assignment.split_once('=') {
            Some((name, _)) if is_credential(name.trim()) => format!("{}=…", name.trim()),
            Some((name, value)) => format!("{name}={}", aquifer_settings::redacted(name.trim(), value)),
            None => assignment.clone(),
        };
        option("--set", shown);
    }
    words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")
}

/// Whether an option's value must not be shown on the screen. That includes an access key, which is half of a credential.
fn is_credential(name: &str) -> bool {
    is_secret(name) || name.ends_with(".key")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::{Cli, Command};

    fn arguments(words: &str) -> Quickstart {
        let words = ["aquifer", "quickstart"].into_iter().chain(words.split_whitespace());
        match Cli::parse_from(words).command {
            Command::Quickstart(arguments) => arguments,
            other => panic!("{other:?}"),
        }
    }

    /// The command to resume, without the program name.
    fn resume_command(words: &str, nodes: Option<u32>) -> String {
        let command = again(&arguments(words), nodes);
        command.split_once(' ').expect("several words").1.to_owned()
    }

    #[test]
    fn the_resume_command_repeats_the_arguments_except_for_secrets_and_the_demo() {
        assert_eq!(resume_command("--demo", Some(1)), "quickstart");
        let said = "--dir a --listen 127.0.0.1:1 --store s3://b/c --set store.s3.access.key=hush \
                    --set store.s3.secret.key=hush --set num.partitions=3";
        assert_eq!(
            resume_command(&format!("--demo {said}"), Some(1)),
            format!("quickstart {}", said.replace("hush", "…"))
        );
        assert_eq!(resume_command("--nodes 5", Some(3)), "quickstart --nodes 3");
    }

    #[test]
    fn existing_data_needs_the_same_node_count_and_the_error_names_the_right_command() {
        let refused =
            |words: &str, found: ExistingData| check_found(&arguments(words), found).unwrap_err().to_string();
        let five = refused("--nodes 5 --dir d", ExistingData::Several(Some(3)));
        assert!(
            five.starts_with("d contains a cluster of 3 nodes; ") && five.contains("--nodes 3 --dir d"),
            "{five}"
        );
        let one = refused("--dir d", ExistingData::Several(Some(3)));
        assert!(one.contains("--nodes 3 --dir d"), "{one}");
        let several = refused("--nodes 3 --dir d", ExistingData::One);
        assert!(several.contains("a single node") && several.contains("quickstart --dir d"), "{several}");
        assert!(refused("--dir d", ExistingData::Several(None)).contains("--nodes N --dir d"));
        for (words, found) in [
            ("", ExistingData::Nothing),
            ("--nodes 3", ExistingData::Nothing),
            ("", ExistingData::One),
            ("--nodes 3", ExistingData::Several(Some(3))),
            ("--nodes 3", ExistingData::Several(None)),
        ] {
            assert!(check_found(&arguments(words), found).is_ok(), "{words}");
        }
    }

    #[test]
    fn an_existing_node_cannot_switch_between_secured_and_open() {
        let refused = |words: &str, found, secured| {
            check_secured(&arguments(words), found, secured).map_err(|error| error.to_string())
        };
        let open = refused("--dir d", ExistingData::One, true).expect_err("it would be open");
        assert!(open.contains("a secured node") && open.contains("quickstart --secure --dir d"), "{open}");
        let secured =
            refused("--secure --dir d", ExistingData::One, false).expect_err("its user would be missing");
        assert!(secured.contains("without authentication") && !secured.contains("--secure"), "{secured}");
        for (words, found, there) in [
            ("--secure", ExistingData::Nothing, false),
            ("--secure", ExistingData::Nothing, true),
            ("--secure", ExistingData::One, true),
            ("", ExistingData::One, false),
        ] {
            assert_eq!(refused(words, found, there), Ok(()), "{words}");
        }
    }

    #[test]
    fn an_address_is_a_host_and_a_port() {
        for good in ["127.0.0.1:0", "localhost:9092", "[::1]:9092"] {
            assert!(check_listen(good).is_ok(), "{good}");
        }
        for bad in ["9092", ":9092", "localhost", "localhost:port", "localhost:99999"] {
            assert!(check_listen(bad).is_err(), "{bad}");
        }
    }
}
