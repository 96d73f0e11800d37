use std::env;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use aquifer_runtime::Clock;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::BenchError;
use crate::broker::{Sizes, System, binary_version};
use crate::figures::Figures;
use crate::layout::Layout;
use crate::load;
use crate::machine::{Machine, first_line};
use crate::measure::{measure, prepare};
use crate::meter::Meter;
use crate::outcome::{Conditions, Outcome};
use crate::report::line;
use crate::scenario::{Scenario, Work};
use crate::station::{CALM, Settings, Station, settle};

/// Options whose value is a path of this machine, each with the placeholder that a report shows.
const PATHS: [(&str, &str); 3] = [("--dir", "DIR"), ("--store-dir", "DIR"), ("--baseline", "BINARY")];
/// The option that a report omits.
const JSON: &str = "--json";
/// A JVM is warmed up over TLS for this fraction of its plaintext warm-up.
const TLS_WARM_UP_DIVISOR: u32 = 3;

/// Measures the scenarios, one layout at a time. `systems` overrides each layout's default systems, and `say`
/// receives progress messages.
pub(crate) fn run(
    scenarios: &[&Scenario],
    systems: &[System],
    settings: &Settings,
    say: &dyn Fn(&str),
) -> Result<Outcome, BenchError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = Rc::new(runtime.map_err(BenchError::io("start a runtime"))?);
    let mut planned = Vec::new();
    for layout in Layout::ALL {
        let scenarios: Vec<&Scenario> =
            scenarios.iter().copied().filter(|scenario| scenario.layout == layout).collect();
        if let Some(first) = scenarios.first() {
            let can = |system: System| scenarios.iter().any(|scenario| system.can(scenario));
            planned.push((layout, compared(layout, systems, first.name, can)?, scenarios));
        }
    }
    let all: Vec<System> = planned.iter().flat_map(|(_, systems, _)| systems.clone()).collect();
    let events = scenarios.iter().any(|scenario| matches!(scenario.work, Work::Interruption(_)));
    let conditions = conditions(&all, events, settings)?;
    let mut outcome = Outcome::new(conditions);
    for (layout, systems, scenarios) in planned {
        let directory = settings.directory.join(layout.name());
        let tls = scenarios.iter().any(|scenario| scenario.tls);
        let measured = start(layout, &systems, &runtime, &directory, settings, &mut outcome, say).and_then(
            |mut stations| {
                warm_up(&mut stations, tls, settings, say)?;
                take_turns(stations, &scenarios, settings, &mut outcome, say)
            },
        );
        match measured {
            Ok(()) => {}
            Err(error) if outcome.rows.is_empty() => return Err(error),
            // The figures that the run already has are still reported.
            Err(error) => {
                outcome.failures.push(format!("layout {}: {error}", layout.name()));
                break;
            }
        }
        fs::remove_dir_all(&directory).map_err(BenchError::io(format!("remove {}", directory.display())))?;
    }
    Ok(outcome)
}

/// The systems that a layout's scenarios are measured on: those that `can` do one of them at least.
fn compared(
    layout: Layout,
    asked: &[System],
    scenario: &str,
    can: impl Fn(System) -> bool,
) -> Result<Vec<System>, BenchError> {
    let among = if asked.is_empty() { layout.compared() } else { asked };
    let suits = |system: &System| layout.suits(*system) && can(*system);
    let suited: Vec<System> = among.iter().copied().filter(suits).collect();
    if suited.is_empty() {
        let suited: Vec<_> = System::ALL.into_iter().filter(suits).collect();
        let names = suited.into_iter().map(System::name).collect::<Vec<_>>().join(", ");
        return Err(BenchError::Unknown(format!("{scenario} is measured on other systems: {names}")));
    }
    Ok(suited)
}

/// Starts the systems.
fn start(
    layout: Layout,
    systems: &[System],
    runtime: &Rc<Runtime>,
    directory: &Path,
    settings: &Settings,
    outcome: &mut Outcome,
    say: &dyn Fn(&str),
) -> Result<Vec<Station>, BenchError> {
    let mut stations = Vec::new();
    for system in systems {
        let nodes = match layout.roles().len() {
            1 => String::new(),
            nodes => format!(" of {nodes} nodes"),
        };
        say(&format!("starting {system}{nodes}"));
        let station =
            Station::start(*system, layout, runtime, &directory.join(system.name()), &settings.sizes)?;
        let configuration =
            neutral(&station.broker.configuration()?, directory, settings.sizes.stores.as_deref());
        outcome.conditions.systems.push((*system, configuration));
        stations.push(station);
        if settings.baseline.is_some() && system.is_aquifer() {
            say(&format!("starting the baseline of {system}"));
            let sizes = Sizes { baseline: settings.baseline.clone(), ..settings.sizes.clone() };
            let directory = directory.join(format!("{system}-baseline"));
            stations.push(Station::start(*system, layout, runtime, &directory, &sizes)?);
        }
    }
    Ok(stations)
}

/// `tls` is true if a scenario uses TLS.
fn warm_up(
    stations: &mut [Station],
    tls: bool,
    settings: &Settings,
    say: &dyn Fn(&str),
) -> Result<(), BenchError> {
    for station in stations {
        say(&format!("warming up {station}"));
        let serves_tls = !station.system.is_cluster() || station.system == System::KafkaRf3Tls;
        if tls && station.system.is_kafka() && serves_tls {
            station.use_tls(true);
            station.warm_up(settings.warm_up / TLS_WARM_UP_DIVISOR, settings)?;
            station.use_tls(false);
        }
        station.warm_up(settings.warm_up, settings)?;
        station.take_recent_topics();
    }
    Ok(())
}

/// Takes one measurement on `stations[at]`, and notes whether the other systems were idle.
fn take_turn(
    stations: &mut [Station],
    at: usize,
    scenario: &Scenario,
    settings: &Settings,
    notes: &mut Vec<String>,
) -> Result<Figures, BenchError> {
    let (name, system) = (scenario.name, stations[at].to_string());
    prepare(&mut stations[at], scenario, settings)?;
    if !settle(stations, settings.calm_limit)? {
        notes.push(format!(
            "{name} on {system} began while a system was still busy after {:?}",
            settings.calm_limit
        ));
    }
    let others = stations[..at].iter().chain(&stations[at + 1..]);
    let others = Meter::of(others.flat_map(|station| station.broker.process_ids()).collect());
    let (begun, before) = (Instant::now(), others.cpu_seconds()?);
    let figures = measure(&mut stations[at], scenario, settings, notes)?;
    let cores = (others.cpu_seconds()? - before) / begun.elapsed().as_secs_f64();
    if cores > CALM * others.processes() as f64 {
        notes.push(format!("idle systems used {cores:.2} cores during a repeat of {name} on {system}"));
    }
    Ok(figures)
}

fn take_turns(
    mut stations: Vec<Station>,
    scenarios: &[&Scenario],
    settings: &Settings,
    outcome: &mut Outcome,
    say: &dyn Fn(&str),
) -> Result<(), BenchError> {
    for station in &mut stations {
        let shapes = scenarios.iter().filter_map(|scenario| match scenario.work {
            Work::Backlog { shape, .. } if station.system.can(scenario) => Some(shape),
            _ => None,
        });
        let shapes = shapes.collect();
        station.write_backlogs(&shapes, settings)?;
    }
    for repeat in 1..=settings.repeats {
        for scenario in scenarios {
            for turn in 0..stations.len() {
                // Rotate the first system, so that the order varies between repeats.
                let at = (turn + repeat - 1) % stations.len();
                if !stations[at].system.can(scenario) {
                    continue;
                }
                let mut notes = Vec::new();
                let measured = take_turn(&mut stations, at, scenario, settings, &mut notes);
                let station = &mut stations[at];
                let topics = station.take_recent_topics();
                let what = format!("[{repeat}/{}] {} {station}", settings.repeats, scenario.name);
                match measured {
                    Ok(figures) => {
                        say(&format!("{what}: {}", line(&figures)));
                        match station.is_baseline() {
                            true => outcome.add_baseline(scenario.name, station.system, figures),
                            false => outcome.add(scenario.name, station.system, figures),
                        }
                    }
                    Err(error) => {
                        say(&format!("{what}: FAILED: {error}"));
                        outcome.failures.push(format!("{what}: {error}"));
                        station.revive()?;
                        topics.iter().try_for_each(|topic| topic.delete(station.runtime()))?;
                    }
                }
                for note in notes {
                    say(&format!("{what}: {note}"));
                    outcome.note(note);
                }
            }
        }
    }
    Ok(())
}

/// The conditions that are known before the systems start. Their configurations are added later.
fn conditions(systems: &[System], events: bool, settings: &Settings) -> Result<Conditions, BenchError> {
    let date = SystemTime::UNIX_EPOCH + Duration::from_millis(Clock::system().wall_ms().unsigned_abs());
    let mut versions = vec![("librdkafka".to_owned(), load::library_version())];
    if systems.iter().any(|system| system.is_aquifer()) {
        versions.insert(0, ("aquifer".to_owned(), binary_version()?));
    }
    if let Some(baseline) = &settings.baseline {
        versions.push(("baseline".to_owned(), first_line(&baseline.display().to_string(), &["--version"])));
    }
    if systems.iter().any(|system| system.is_kafka()) {
        versions.push(("Apache Kafka".to_owned(), aquifer_services::Kafka::VERSION.to_owned()));
        versions.push(("java".to_owned(), first_line("java", &["-version"])));
    }
    Ok(Conditions {
        date: humantime::format_rfc3339_seconds(date).to_string(),
        command: format!("tests/bench/run {}", public_arguments(env::args().skip(1))),
        machine: Machine::here(&settings.directory, settings.sizes.stores.as_deref()),
        versions,
        systems: Vec::new(),
        client: load::shown(),
        repeats: settings.repeats,
        seconds: settings.seconds,
        warm_up_seconds: settings.warm_up.as_secs_f64(),
        rounds: if events { settings.rounds } else { 0 },
        load_bytes: settings.store_limit.map(|_| settings.load_bytes()),
        notes: Vec::new(),
    })
}

/// The arguments without the paths of this machine's data.
fn public_arguments(arguments: impl Iterator<Item = String>) -> String {
    let mut shown = Vec::new();
    let mut arguments = arguments;
    while let Some(argument) = arguments.next() {
        let (option, value) = argument
            .split_once('=')
            .map_or((argument.as_str(), None), |(option, value)| (option, Some(value)));
        let placeholder = PATHS.iter().find(|(name, _)| *name == option).map(|(_, placeholder)| placeholder);
        if option != JSON && placeholder.is_none() {
            shown.push(argument);
            continue;
        }
        if value.is_none() {
            arguments.next();
        }
        shown.extend(placeholder.map(|placeholder| format!("{option} {placeholder}")));
    }
    shown.join(" ")
}

/// A configuration without this machine's directories.
fn neutral(text: &str, directory: &Path, stores: Option<&Path>) -> String {
    let text = text.replace(&directory.display().to_string(), "DIR");
    match stores {
        Some(stores) => text.replace(&stores.display().to_string(), "STORE_DIR"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::SCENARIOS;

    #[test]
    fn a_layout_is_measured_only_with_the_systems_that_support_it() {
        let asked = [System::Aquifer, System::KafkaRf3, System::AquiferMirror];
        let any = |_| true;
        assert_eq!(compared(Layout::One, &asked, "x", any).expect("one suits"), [System::Aquifer]);
        assert_eq!(compared(Layout::Five, &asked, "x", any).expect("two suit"), asked[1..]);
        assert_eq!(compared(Layout::Three, &[], "x", any).expect("defaults"), Layout::Three.compared());
        let refused = compared(Layout::Three, &asked[..1], "cluster-produce-1", any).expect_err("none suits");
        assert!(refused.to_string().contains("aquifer-mirror"), "{refused}");
    }

    #[test]
    fn a_system_is_excluded_from_scenarios_that_it_does_not_support() {
        let scenario = SCENARIOS.iter().find(|scenario| scenario.name == "fetch-tail").expect("it exists");
        let fetch = |system: System| system.can(scenario);
        assert!(!compared(Layout::One, &[], "fetch-tail", fetch).expect("defaults").contains(&System::Model));
        let refused =
            compared(Layout::One, &[System::Model], "fetch-tail", fetch).expect_err("it has no readers");
        assert!(
            refused.to_string().contains("aquifer") && !refused.to_string().contains("model"),
            "{refused}"
        );
    }

    #[test]
    fn a_page_contains_no_local_paths() {
        let given = ["run", "produce-1", "--dir", "/x", "--secs", "5", "--json", "y", "--store-dir=/z"];
        assert_eq!(
            public_arguments(given.map(str::to_owned).into_iter()),
            "run produce-1 --dir DIR --secs 5 --store-dir DIR"
        );
    }
}
