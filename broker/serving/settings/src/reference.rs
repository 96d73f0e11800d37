use std::fmt::Write;

use aquifer_options::{Effect, Owner, Spec};
use aquifer_partition::config::broker_defaults;
use clap_mangen::roff::{Roff, bold, roman};

use super::foreign;
use super::known::{SECTIONS, all};

/// How `aquifer options` prints the options.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// The reference pages of the manual, including the options that have no effect.
    Markdown,
    /// A sample properties file with the default of every option.
    Properties,
    /// The manual page aquifer.properties(5).
    Man,
}

impl Format {
    /// All options in this format.
    pub fn render(self) -> String {
        let mut text = String::new();
        match self {
            Format::Markdown => configuration_page(&mut text)
                .and_then(|()| writeln!(text))
                .and_then(|()| ignored_options_page(&mut text)),
            Format::Properties => properties(&mut text),
            Format::Man => return manual(),
        }
        .expect("writing to a string does not fail");
        text
    }
}

/// Title and options of each section, without options that do nothing.
fn sections() -> impl Iterator<Item = (&'static str, Vec<Spec>)> {
    let defaults = ("Topic defaults", effective(broker_defaults()));
    SECTIONS.iter().map(|section| (section.title, effective(section.options()))).chain([defaults])
}

fn effective(options: impl Iterator<Item = Spec>) -> Vec<Spec> {
    sorted(options.filter(|spec| spec.effect == Effect::Full))
}

fn sorted(options: impl Iterator<Item = Spec>) -> Vec<Spec> {
    let mut options: Vec<_> = options.collect();
    options.sort_by_key(|spec| spec.name);
    options
}

fn default(spec: &Spec) -> String {
    match spec.default {
        None => "none".to_owned(),
        Some("") => "empty".to_owned(),
        Some(default) => format!("`{default}`"),
    }
}

fn configuration_page(text: &mut String) -> std::fmt::Result {
    text.push_str(
        "# Configuration reference\n\n\
         This page is generated from the option definitions. `aquifer options` prints it, followed by the\n\
         [Kafka options that have no effect](ignored-options.md).\n\n\
         Set options in a Java properties file (`aquifer serve --config FILE`), on the command line with\n\
         `--set name=value`, or in environment variables. A variable's name is `AQUIFER_CONFIG_` followed by the option's name in upper case, with `_` for\n\
         `.`, `__` for `_` and `___` for `-`. Examples: `AQUIFER_CONFIG_NUM_PARTITIONS=3`,\n\
         `AQUIFER_CONFIG_LISTENER_NAME_SASL__SSL_SSL_KEYSTORE_PASSWORD=…`. The command line overrides the environment, and the\n\
         environment overrides the file. Sizes accept the units `KiB`, `MiB`, `GiB` and `TiB`. An unknown option is an error.\n\
         Options marked K have the same name and meaning in Apache Kafka. The defaults are those of a small host; some\n\
         [grow with the host](../operate/tuning.md#options-for-high-throughput).\n\n\
         As in Kafka, the file is read as ISO 8859-1: write other characters as `\\uXXXX`. A file that begins with a byte order mark is\n\
         read as UTF-8 or UTF-16. Values can come from [other files or the environment](../operate/security.md#secrets-in-other-files).\n",
    );
    for (title, options) in sections() {
        write!(text, "\n## {title}\n\n| option | | type | default | meaning |\n|---|---|---|---|---|\n")?;
        for spec in options {
            let mark = if spec.owner == Owner::Kafka { "K" } else { "" };
            let (name, kind, meaning) = (spec.name, spec.kind, spec.documentation());
            writeln!(text, "| `{name}` | {mark} | {kind} | {} | {meaning} |", default(&spec))?;
        }
    }
    Ok(())
}

fn ignored_options_page(text: &mut String) -> std::fmt::Result {
    text.push_str(
        "# Kafka options that have no effect\n\n\
         This page is generated from the option definitions. [Configuration](configuration.md) lists the other options.\n\n\
         A node accepts these options and logs why each is ignored. If an option is marked as refused, the node does not start with it.\n\
         DescribeConfigs lists all of them.\n\n\
         | option | default | reason |\n|---|---|---|\n",
    );
    for spec in sorted(all().filter(|spec| spec.effect != Effect::Full)) {
        let why = match spec.effect {
            Effect::Full => unreachable!("those have a section"),
            Effect::Nothing(reason) => reason.to_owned(),
            Effect::Instead(name) => format!("Aquifer uses `{name}` instead"),
            Effect::Refused(reason) if spec.harmless.is_empty() => format!("refused: {reason}"),
            Effect::Refused(reason) => format!("refused unless `{}`: {reason}", spec.harmless.join("` or `")),
        };
        writeln!(text, "| `{}` | {} | {why} |", spec.name, default(&spec))?;
    }
    text.push_str(
        "\nThe following options of earlier Kafka releases and of Kafka plug-ins are also accepted and ignored. A name that ends in `.` is a prefix.\n\n\
         | option | reason |\n|---|---|\n",
    );
    for (name, reason) in foreign::IGNORED {
        writeln!(text, "| `{name}` | {reason} |")?;
    }
    text.push_str(
        "\nA node refuses to start with the following options, unless the previous table lists them.\n\n| option | reason |\n|---|---|\n",
    );
    for (name, reason) in foreign::REFUSED {
        writeln!(text, "| `{name}` | {reason} |")?;
    }
    Ok(())
}

fn properties(text: &mut String) -> std::fmt::Result {
    text.push_str("# All options with their defaults. Generated by `aquifer options --format properties`.\n");
    for (title, options) in sections() {
        write!(text, "\n### {title}\n")?;
        for spec in options {
            let default = spec.default.unwrap_or_default();
            write!(text, "\n# {}\n# {}\n#{}={default}\n", spec.documentation(), spec.kind, spec.name)?;
        }
    }
    Ok(())
}

fn manual() -> String {
    let mut page = Roff::new();
    page.control(
        "TH",
        ["aquifer.properties", "5", "", &format!("aquifer {}", env!("CARGO_PKG_VERSION")), ""],
    );
    page.control("SH", ["NAME"]);
    page.text([roman("aquifer.properties - the options of an Aquifer node")]);
    page.control("SH", ["DESCRIPTION"]);
    page.text([roman(
        "A Java properties file that `aquifer serve --config FILE` reads. The systemd unit uses /etc/aquifer/aquifer.properties. Options \
         marked K have the same name and meaning in Apache Kafka. Sizes accept the units KiB, MiB, GiB and TiB. An unknown option is an error.",
    )]);
    for (title, options) in sections() {
        page.control("SH", [title.to_uppercase().as_str()]);
        for spec in options {
            let kafkas = if spec.owner == Owner::Kafka { " (K)" } else { "" };
            page.control("TP", []);
            page.text([
                bold(spec.name),
                roman(format!("{kafkas}: {}, default: {}", spec.kind, default(&spec))),
            ]);
            page.text([roman(spec.documentation())]);
        }
    }
    page.control("SH", ["SEE ALSO"]);
    page.text([bold("aquifer"), roman("(1)")]);
    page.to_roff()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
    const REGENERATE: &str = "AQUIFER_REGENERATE=1 cargo test -p aquifer-settings reference";

    /// Returns the committed page, which must equal the rendered one.
    fn current_page(name: &str, render: fn(&mut String) -> std::fmt::Result) -> String {
        let (path, mut page) = (format!("{ROOT}/{name}"), String::new());
        render(&mut page).expect("writing to a string does not fail");
        if std::env::var_os("AQUIFER_REGENERATE").is_some() {
            std::fs::write(&path, &page).expect("the page is writable");
        }
        let committed = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(committed == page, "{name} is stale; run: {REGENERATE}");
        committed
    }

    #[test]
    fn the_reference_pages_match_the_definitions() {
        let pages = [
            current_page("docs/reference/configuration.md", configuration_page),
            current_page("docs/reference/ignored-options.md", ignored_options_page),
        ];
        assert!(Format::Markdown.render() == pages.join("\n"), "`aquifer options` prints both pages");
    }

    #[test]
    fn the_chart_knows_every_secret_option() {
        current_page("deploy/helm/aquifer/files/secret-options.txt", |text| {
            sorted(all().filter(Spec::is_secret)).iter().try_for_each(|spec| writeln!(text, "{}", spec.name))
        });
    }
}
