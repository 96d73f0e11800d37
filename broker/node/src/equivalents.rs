//! Names the equivalent of a command or flag that users know from rpk, kcat or Kafka's scripts.

use std::ffi::OsString;

use clap::CommandFactory as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::commands::Cli;

/// Stands for every command that connects to a broker, and for `aquifer` alone.
const ANY_CLIENT: &str = "*";

/// The command in which the spellings fail, the spellings, and the advice. Text in backticks is a complete command. The first
/// row that matches applies.
#[rustfmt::skip]
const EQUIVALENTS: &[(&str, &str, &str)] = &[
    ("", "-C -G", "use `aquifer consume TOPIC`, or `aquifer consume TOPIC --group GROUP`"),
    ("", "-P", "use `aquifer produce TOPIC`"),
    ("", "-L", "use `aquifer cluster status`, `aquifer topic list` or `aquifer topic describe TOPIC`"),
    ("", "-Q", "use `aquifer topic offsets TOPIC --time 2h`"),
    ("", "-b -t --bootstrap-server", "the command comes first, as in `aquifer consume TOPIC -b HOST:9092`"),
    ("", "security", "use `aquifer acl list` and `aquifer user list`"),
    ("", "registry", "Aquifer has no schema registry; to decode with yours, use `aquifer consume TOPIC --schema-registry URL`"),
    ("", "broker brokers redpanda", "use `aquifer cluster status`, or `aquifer node status 1` for one node"),
    ("", "container", "use `aquifer quickstart`"),
    ("", "debug", "use `aquifer bundle`"),
    ("", "version", "use `aquifer --version`"),
    ("topic", "consume", "use `aquifer consume TOPIC`"),
    ("topic", "produce", "use `aquifer produce TOPIC`"),
    ("topic", "info", "use `aquifer topic describe TOPIC`"),
    ("topic", "add-partitions", "use `aquifer topic alter TOPIC --partitions 12` with the new total"),
    ("topic", "alter-config", "use `aquifer config alter topic TOPIC --set NAME=VALUE`"),
    ("topic", "trim trim-prefix", "use `aquifer topic delete-records TOPIC:0 --before-offset 100`"),
    ("topic", "describe-storage", "use `aquifer topic sizes TOPIC`"),
    ("topic alter", "--config -c --set", "use `aquifer config alter topic TOPIC --set NAME=VALUE`"),
    ("topic alter", "--delete --delete-config", "use `aquifer config alter topic TOPIC --delete NAME`"),
    ("topic create", "--replicas", "use `aquifer topic create TOPIC --replication-factor 3`"),
    ("topic create", "--topic-config", "use `aquifer topic create TOPIC --config NAME=VALUE`"),
    ("topic describe", "-a -c --print-all --print-configs", "for all options, use `aquifer config describe topic TOPIC --all`"),
    ("topic describe", "-p -s --print-partitions --print-summary", "`aquifer topic describe TOPIC` shows that without a flag"),
    ("topic describe", "-r --regex", "use a pattern, as in `aquifer topic describe 'orders-*'`"),
    ("cluster", "info metadata health describe", "use `aquifer cluster status`, and `aquifer topic list` for the topics"),
    ("cluster", "config", "use `aquifer config describe broker 1 --all`, or `aquifer config alter broker --all-brokers --set NAME=VALUE`"),
    ("cluster", "logdirs", "use `aquifer topic sizes`"),
    ("cluster", "maintenance", "use `aquifer node drain 1` and `aquifer node resume 1`"),
    ("cluster", "quotas", "use `aquifer quota list`"),
    ("cluster", "txn", "use `aquifer transaction list`"),
    ("node", "list ls", "`aquifer cluster status` lists the nodes"),
    ("group", "seek", "use `aquifer group reset GROUP --to-earliest --execute`; `aquifer group reset --help` lists the other targets"),
    ("group", "offset-delete", "use `aquifer group delete-offsets GROUP --topic TOPIC`"),
    ("group reset", "--to", "use `aquifer group reset GROUP --to-earliest`, or --to-latest, --to-offset or --to-time"),
    ("acl", "user", "use `aquifer user create USER` and `aquifer user list`"),
    ("consume", "-t --topic", "topics need no flag: `aquifer consume TOPIC`"),
    ("consume", "-c --num", "use `aquifer consume TOPIC --max-messages 10`"),
    ("consume", "-e", "use `aquifer consume TOPIC -o :end`"),
    ("consume", "-q", "`aquifer consume TOPIC` prints only the records to standard output"),
    ("consume", "--meta-only", r"use `aquifer consume TOPIC --template '%t %p %o\n'`"),
    ("consume", "-G", "use `aquifer consume TOPIC --group GROUP`"),
    ("consume", "-J", "use `aquifer consume TOPIC --format json`"),
    ("consume", "-K --property", "use `aquifer consume TOPIC --show key`"),
    ("consume", "--format", r"for a format string, use `aquifer consume TOPIC --template '%k:%v\n'`"),
    ("consume", "--partitions", "use `aquifer consume TOPIC --partition 0,1`"),
    ("consume", "--regex", "use a pattern, as in `aquifer consume 'orders-*'`"),
    ("consume", "--read-committed", "use `aquifer consume TOPIC --isolation-level read_committed`"),
    ("consume", "-s --use-schema-registry", "use `aquifer consume TOPIC --decode`, or `aquifer consume TOPIC --schema-registry URL`"),
    ("produce", "-t --topic -l", "the topic and the file need no flag: `aquifer produce TOPIC FILE`"),
    ("produce", "-K -f --format --property", "use `aquifer produce TOPIC --key-separator :`, or `aquifer produce TOPIC --json`"),
    ("produce", "-D", "records are lines, or one record is the whole input: `aquifer produce TOPIC FILE --whole-file`"),
    ("produce", "--acks", "`aquifer produce TOPIC` always waits for all copies"),
    ("produce", "-z", "use `aquifer produce TOPIC --compression zstd`"),
    ("produce", "-Z --tombstone", r#"write {"key":"KEY","value":null} to `aquifer produce TOPIC --json`"#),
    ("produce", "--schema-id --schema-key-id", "this command cannot encode records; `aquifer produce TOPIC FILE --whole-file` writes encoded bytes"),
    (ANY_CLIENT, "--brokers --broker-list --bootstrap-servers", "use -b or --bootstrap-server, as in `aquifer topic list -b HOST:9092`"),
    (ANY_CLIENT, "--user --password --sasl-mechanism", "store the login with `aquifer profile create NAME -b HOST:9093 --user USER --use`"),
    (ANY_CLIENT, "-X --tls-enabled --tls-truststore", "store client options with `aquifer profile create NAME -b HOST:9093 --set security.protocol=SSL --use`"),
    (ANY_CLIENT, "-F --consumer.config --producer.config", "use --command-config, as in `aquifer topic list --command-config FILE`"),
];

/// Replaces clap's guesses in a usage error if the equivalent is known. `arguments` begin with the name of the program.
pub(crate) fn with_equivalent(mut error: clap::Error, arguments: &[OsString]) -> clap::Error {
    if let Some(advice) = advice(&error, arguments) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }
    error
}

fn advice(error: &clap::Error, arguments: &[OsString]) -> Option<&'static str> {
    let rejected = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand)?,
        ErrorKind::UnknownArgument | ErrorKind::InvalidValue => error.get(ContextKind::InvalidArg)?,
        _ => return None,
    };
    let rejected = rejected.to_string();
    // A flag with an invalid value is followed by the name of its value.
    let spelling = rejected.split(' ').next()?;
    let (command, is_client) = command_before(spelling, arguments);
    let applies = |scope: &str| scope == command || scope == ANY_CLIENT && is_client;
    let mut rows = EQUIVALENTS.iter().filter(|(scope, ..)| applies(scope));
    rows.find(|(_, spellings, _)| spellings.split(' ').any(|it| it == spelling)).map(|(.., advice)| *advice)
}

/// The subcommands that precede `spelling`, and whether [`ANY_CLIENT`] includes them.
fn command_before(spelling: &str, arguments: &[OsString]) -> (String, bool) {
    let root = Cli::command();
    let mut command = &root;
    let mut names = Vec::new();
    let mut connects = false;
    let words = arguments.iter().skip(1).map(|word| word.to_string_lossy());
    for word in words.take_while(|word| word.split('=').next() != Some(spelling)) {
        if let Some(subcommand) = command.find_subcommand(&*word) {
            command = subcommand;
            names.push(command.get_name());
            connects |= command.get_arguments().any(|it| it.get_long() == Some("bootstrap-server"));
        }
    }
    (names.join(" "), connects || names.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a line, and returns the message of the error. Help and the version are not errors.
    fn usage_error(cli: &mut clap::Command, line: &str) -> Option<String> {
        let arguments: Vec<OsString> =
            line.split_whitespace().map(|word| word.trim_matches('\'').into()).collect();
        let error = cli.try_get_matches_from_mut(&arguments).err().filter(clap::Error::use_stderr)?;
        Some(with_equivalent(error, &arguments).to_string())
    }

    #[test]
    fn every_spelling_gets_its_advice_and_every_advised_command_is_valid() {
        let mut cli = Cli::command();
        for (command, spellings, advice) in EQUIVALENTS {
            let command = command.replace(ANY_CLIENT, "group list");
            for spelling in spellings.split(' ') {
                let line = format!("aquifer {command} {spelling} %v");
                let error = usage_error(&mut cli, &line).unwrap_or_else(|| panic!("{line} is valid"));
                assert!(error.contains(advice) && error.matches("tip:").count() == 1, "{line}: {error}");
            }
            assert!(advice.contains("`aquifer "), "{advice}");
            for advised in advice.split('`').skip(1).step_by(2) {
                assert_eq!(usage_error(&mut cli, advised), None, "{advised}");
            }
        }
    }

    #[test]
    fn advice_depends_on_the_command() {
        let mut cli = Cli::command();
        for (line, expected, is_shown) in [
            ("aquifer topic -b host:1 consume orders", "`aquifer consume TOPIC`", true),
            ("aquifer topic ls --brokers=host:1", "--bootstrap-server, as in", true),
            ("aquifer --brokers host:1 topic list", "--bootstrap-server, as in", true),
            ("aquifer serve --user ann", "profile", false),
            ("aquifer topic lst", "similar subcommand", true),
        ] {
            let error = usage_error(&mut cli, line).expect(line);
            assert_eq!(error.contains(expected), is_shown, "{line}: {error}");
        }
    }
}
