//! The output of a quickstart, with example commands that can be pasted unchanged.

use std::path::Path;
use std::time::Duration;

use aquifer_cli::quoted;

use crate::arguments::QUICKSTART_LISTEN;
use crate::quickstart::cluster::{NodeEntry, file_of};

/// Keeps a new user from judging the speed by a development build.
const BUILD_NOTICE: &str = match cfg!(debug_assertions) {
    true => "  This build is not optimized. For a fast one, run: cargo run --release -- quickstart\n\n",
    false => "",
};

/// The name by which this program was invoked.
pub(crate) fn called() -> String {
    std::env::args().next().unwrap_or_else(|| "aquifer".to_owned())
}

/// A command that runs this program from any directory. It is the bare name if the program was found through `PATH`.
fn program() -> String {
    let called = called();
    let path = std::env::current_exe().ok().filter(|_| called.contains('/'));
    quoted(&path.map_or(called, |path| path.display().to_string()))
}

/// How clients find the cluster.
pub(crate) enum ClientTarget<'a> {
    /// By the address of a broker.
    Address(&'a str),
    /// By a file for Kafka's clients, already quoted.
    File(&'a str),
}

/// Example commands for exploring a cluster.
pub(crate) fn commands(target: &ClientTarget<'_>) -> String {
    let program = program();
    let connect = match target {
        ClientTarget::Address(QUICKSTART_LISTEN) => String::new(),
        ClientTarget::Address(address) => format!(" --bootstrap-server {address}"),
        ClientTarget::File(file) => format!(" --command-config {file}"),
    };
    format!(
        "    {program} topic create greetings --if-not-exists{connect}\n    \
         echo hello | {program} produce greetings{connect}\n    \
         {program} consume greetings --group readers --from-beginning --until-end{connect}\n    \
         {program} group describe readers{connect}\n    \
         {program} cluster status{connect}\n"
    )
}

/// Example commands that turn the topic of [`commands`] into a table.
fn table_commands(kafka: &str) -> String {
    let program = program();
    format!(
        "  Make the topic an Iceberg table, and show how to query it:\n\n    \
         {program} config alter topic greetings --set table.enable=true --bootstrap-server {kafka}\n    \
         {program} table status greetings --bootstrap-server {kafka}\n"
    )
}

pub(crate) fn greeting(took: Duration, kafka: &str, http: Option<&str>, store: &str, dir: &Path) -> String {
    let at = |path: &str| http.map_or_else(|| "off".to_owned(), |address| format!("http://{address}{path}"));
    let (console, metrics) = (at("/"), at("/metrics"));
    format!(
        "\n  Aquifer is ready. Startup took {:.2} s.\n\n    \
         Kafka     {kafka}\n    \
         console   {console}\n    \
         metrics   {metrics}\n    \
         store     {store}\n    \
         files     {}\n\n{BUILD_NOTICE}",
        took.as_secs_f64(),
        dir.display()
    )
}

/// Suggested commands for an unsecured node.
pub(crate) fn advice(kafka: &str) -> String {
    format!(
        "\n  Try these commands in another terminal:\n\n{}\n{}\n  \
         Any Kafka client works too, for example kcat:\n\n    \
         echo hello | kcat -P -b {kafka} -t greetings\n    \
         kcat -C -b {kafka} -t greetings -e\n\n  \
         Ctrl-C stops the node; the records are kept.\n",
        commands(&ClientTarget::Address(kafka)),
        table_commands(kafka)
    )
}

/// The bootstrap servers of a cluster.
pub(crate) fn bootstrap(entries: &[NodeEntry]) -> String {
    entries.iter().map(NodeEntry::kafka).collect::<Vec<_>>().join(",")
}

/// The message after a cluster has started.
pub(crate) fn cluster_greeting(entries: &[NodeEntry], dir: &Path) -> String {
    let nodes: String = entries.iter().map(|entry| format!("    {entry}\n")).collect();
    format!(
        "\n  Aquifer is ready.\n\n{nodes}\n    console   http://{}/\n    \
         files     {}\n\n{BUILD_NOTICE}  \
         Each record is written to the disks of up to three nodes before it is acknowledged (wal.mode=mirror).\n",
        entries[0].http(),
        dir.display(),
    )
}

/// Suggested commands for an unsecured cluster.
pub(crate) fn cluster_advice(entries: &[NodeEntry], dir: &Path) -> String {
    let (first, last) = (&entries[0], &entries[entries.len() - 1]);
    format!(
        "\n  \
         Try these commands in another terminal:\n\n\
         {}\n{}\n  \
         Test a node failure, using kcat as the client:\n\n    \
         echo hello | kcat -P -b {} -t greetings\n    \
         kill -9 {}        # kill node {}\n    \
         kcat -C -b {first} -t greetings -e        # other nodes take over its partitions\n    \
         {}        # restart it in that terminal\n\n  \
         Ctrl-C stops all nodes; the records are kept.\n",
        commands(&ClientTarget::Address(first.kafka())),
        table_commands(first.kafka()),
        bootstrap(entries),
        last.pid(),
        last.id(),
        serve_again(&file_of(dir, last.id())),
        first = first.kafka(),
    )
}

/// The message after a node of the cluster has exited.
pub(crate) fn ended(id: u32, how: &str, dir: &Path) -> String {
    format!(
        "\n  Node {id} exited ({how}); its log is {}/node-{id}/log. To restart it, run in another terminal:\n\n    \
         {}\n\n  Ctrl-C in this terminal then stops only the other nodes.",
        dir.display(),
        serve_again(&file_of(dir, id))
    )
}

/// The command that restarts a node with this options file.
fn serve_again(options: &Path) -> String {
    format!("{} serve --config {}", program(), quoted(&options.display().to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_name_the_bootstrap_server_unless_it_is_the_default() {
        assert!(!commands(&ClientTarget::Address(QUICKSTART_LISTEN)).contains("--bootstrap-server"));
        let other = commands(&ClientTarget::Address("127.0.0.1:7"));
        assert!(other.lines().all(|line| line.ends_with(" --bootstrap-server 127.0.0.1:7")), "{other}");
    }
}
