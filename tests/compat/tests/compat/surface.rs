//! The commands, flags, options, metrics and Kafka API versions of earlier releases still exist.
//!
//! `stored/COMMIT/surface.json` lists them. tests/compat/stored/README.md describes how to record the list of a release.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use aquifer_compat::archive::{release_to_store, releases};
use aquifer_compat::{Node, aquifer};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// What a release offers.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Surface {
    /// By command, the program itself being "".
    flags: BTreeMap<String, BTreeSet<String>>,
    options: BTreeSet<String>,
    /// Name and type.
    metrics: BTreeSet<String>,
    /// The lowest and the highest version, by key.
    apis: BTreeMap<i16, [i16; 2]>,
}

fn stdout_of(arguments: &[&str]) -> String {
    let output = Command::new(aquifer()).args(arguments).output().expect("the binary runs");
    String::from_utf8(output.stdout).expect("it prints UTF-8")
}

/// The flags of a command, and of all commands below it.
fn flags(command: &[&str], found: &mut BTreeMap<String, BTreeSet<String>>) {
    let help = stdout_of(&[command, &["--help"]].concat());
    let is_flag = |word: &&str| word.starts_with("--") && word.len() > 2;
    let words = help.split(|letter: char| !letter.is_ascii_lowercase() && letter != '-');
    found.insert(command.join(" "), words.filter(is_flag).map(str::to_owned).collect());
    let below = help.split_once("\nCommands:\n").map_or("", |(_, rest)| rest);
    let below = below.lines().take_while(|line| !line.is_empty());
    for name in
        below.filter_map(|line| line.strip_prefix("  ")?.split(' ').next().filter(|name| !name.is_empty()))
    {
        if name != "help" {
            flags(&[command, &[name]].concat(), found);
        }
    }
}

/// Sends ApiVersions 0, which every release supports.
async fn apis(port: u16) -> BTreeMap<i16, [i16; 2]> {
    const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("the node listens");
    stream.write_all(&REQUEST).await.expect("written");
    // Length, correlation id, error code.
    let mut head = [0; 10];
    stream.read_exact(&mut head).await.expect("answered");
    let mut apis = BTreeMap::new();
    for _ in 0..stream.read_i32().await.expect("a count") {
        let mut next = async || stream.read_i16().await.expect("a number");
        let key = next().await;
        apis.insert(key, [next().await, next().await]);
    }
    apis
}

async fn surface() -> Surface {
    let mut found = Surface::default();
    flags(&[], &mut found.flags);
    let table = stdout_of(&["options"]);
    let named = table.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    found.options = named.map(str::to_owned).collect();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &[]).await;
    found.apis = apis(node.port()).await;
    let page = node.metrics().await.expect("the node has metrics");
    found.metrics = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")).map(str::to_owned).collect();
    node.stop().await;
    found
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn the_flags_options_metrics_and_apis_of_earlier_releases_still_exist() {
    let stored = releases();
    let now = surface().await;
    if let Some(release) = release_to_store() {
        let text = serde_json::to_string_pretty(&now).expect("it is JSON");
        fs::create_dir_all(stored.join(&release)).expect("a directory");
        return fs::write(stored.join(release).join("surface.json"), text + "\n").expect("written");
    }
    let mut gone = Vec::new();
    let entries = fs::read_dir(stored).expect("the lists are here");
    for release in entries.map(|entry| entry.expect("readable").path()).filter(|path| path.is_dir()) {
        let path = release.join("surface.json");
        let old: Surface =
            serde_json::from_slice(&fs::read(path).expect("each release has one")).expect("JSON");
        for (command, flags) in &old.flags {
            match now.flags.get(command) {
                None => gone.push(format!("aquifer {command}")),
                Some(now) => {
                    gone.extend(flags.difference(now).map(|flag| format!("aquifer {command} {flag}")));
                }
            }
        }
        gone.extend(old.options.difference(&now.options).map(|name| format!("option {name}")));
        gone.extend(old.metrics.difference(&now.metrics).map(|name| format!("metric {name}")));
        for (key, [lowest, highest]) in &old.apis {
            let serves =
                |[now_lowest, now_highest]: &[i16; 2]| now_lowest <= lowest && now_highest >= highest;
            if !now.apis.get(key).is_some_and(serves) {
                gone.push(format!("API {key}, versions {lowest} to {highest}"));
            }
        }
    }
    assert!(gone.is_empty(), "no longer there:\n  {}", gone.join("\n  "));
}
