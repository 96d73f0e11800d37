//! The records at risk if the configs of topics or brokers change.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_kafka_client::{
    Client, ClientError, ConfigEntry, ConfigSource, ConfigValues, Node, Resource, ResourceKind, Topic,
};
use futures::future::join_all;
use tokio::time::timeout;

use super::policy::{self, SETTINGS, Setting, Values};
use super::{Measures, OptionChange, QUERY_LIMIT, Risk, Threat};
use crate::config::Alteration;

/// The options of a topic before and after the change, on one broker.
type Transition = (Values, Values);

/// A change of configs, with the values that topics inherit.
struct Plan<'a> {
    kind: ResourceKind,
    wanted: &'a [Alteration],
    /// One for each broker that the change concerns. Never empty.
    inherited: Vec<Transition>,
}

/// Whether this option of a topic or a broker decides which records are kept.
pub(crate) fn is_relevant(kind: ResourceKind, option: &str) -> bool {
    SETTINGS.iter().any(|setting| match kind {
        ResourceKind::Topic => setting.name == option,
        ResourceKind::Broker => setting.of_brokers.iter().any(|(name, _)| *name == option),
        _ => false,
    })
}

/// Whether a change includes a [relevant](is_relevant) option.
pub(crate) fn is_affected(kind: ResourceKind, wanted: &[Alteration]) -> bool {
    wanted.iter().any(|(option, _)| is_relevant(kind, option))
}

/// One risk for each topic whose retention changes, or may change. `names` are topics, or one broker's id, or an empty name for all
/// brokers.
pub(crate) async fn of_change(
    client: &Client,
    kind: ResourceKind,
    names: &[String],
    wanted: &[Alteration],
) -> Result<Vec<Risk>, ClientError> {
    if !is_affected(kind, wanted) {
        return Ok(Vec::new());
    }
    let metadata = client.metadata(None).await?;
    let plan = Plan::query(client, &metadata.nodes, kind, names, wanted).await;
    let mut topics: BTreeMap<_, _> =
        metadata.topics.into_iter().map(|topic| (topic.name.clone(), topic)).collect();
    let names = if kind == ResourceKind::Topic { names.to_vec() } else { topics.keys().cloned().collect() };
    let configs = describe(client, ResourceKind::Topic, &names, &SETTINGS.map(|setting| setting.name)).await;

    let mut risks = Vec::new();
    // Topics with the same threat share their queries.
    let mut threatened = BTreeMap::<Threat, (Vec<Topic>, Vec<Vec<OptionChange>>)>::new();
    for name in &names {
        let Some(configs) = configs.get(name) else {
            // The change itself fails for a topic that does not exist.
            if topics.contains_key(name) {
                let reason = "its options cannot be read (this needs DescribeConfigs permission)";
                risks.push(Risk::unknown(name, reason));
            }
            continue;
        };
        let transitions = plan.transitions(configs);
        if transitions.is_empty() {
            continue;
        }
        let options = option_changes(&transitions);
        match (threat(&transitions), topics.remove(name)) {
            (None, _) if options.iter().all(|option| option.after.is_some()) => {
                risks.push(Risk { options, ..Risk::unknown(name, "a value is not valid") });
            }
            (None, _) => {
                let reason = "a broker's defaults cannot be read (this needs DescribeConfigs permission on the cluster)";
                risks.push(Risk { options, ..Risk::unknown(name, reason) });
            }
            (Some(threat), _) if threat == Threat::default() => {
                risks.push(Risk { options, ..Risk::counted(name, 0, 0) });
            }
            (Some(_), None) => {
                let reason = "its partitions cannot be listed (this needs Describe permission)";
                risks.push(Risk { options, ..Risk::unknown(name, reason) });
            }
            (Some(threat), Some(topic)) => {
                let (topics, changes) = threatened.entry(threat).or_default();
                topics.push(topic);
                changes.push(options);
            }
        }
    }
    let measured =
        threatened.into_iter().map(|(threat, (topics, changes))| measure(client, threat, topics, changes));
    risks.extend(join_all(measured).await.into_iter().flatten());
    risks.sort_by(|one, other| one.topic.cmp(&other.topic));
    Ok(risks)
}

async fn measure(
    client: &Client,
    threat: Threat,
    topics: Vec<Topic>,
    changes: Vec<Vec<OptionChange>>,
) -> Vec<Risk> {
    let measures = Measures::query(client, &topics, threat).await;
    let risks = topics.iter().zip(changes).map(|(topic, options)| {
        let mut risk = Risk { options, ..measures.risk(topic, threat) };
        if threat.is_total && !risk.is_harmless() {
            risk.message.push_str("; compaction keeps only the latest record of each key");
        }
        risk
    });
    risks.collect()
}

impl<'a> Plan<'a> {
    async fn query(
        client: &Client,
        brokers: &[Node],
        kind: ResourceKind,
        names: &[String],
        wanted: &'a [Alteration],
    ) -> Self {
        let is_of_brokers = kind == ResourceKind::Broker;
        let is_of_one_broker = is_of_brokers && names.iter().any(|name| !name.is_empty());
        let deletes = wanted.iter().any(|(option, value)| value.is_none() && is_relevant(kind, option));
        let ids = if is_of_one_broker {
            names.to_vec()
        } else if is_of_brokers || deletes {
            brokers.iter().map(|broker| broker.id.to_string()).collect()
        } else {
            Vec::new()
        };
        let level = if is_of_one_broker { ConfigSource::Broker } else { ConfigSource::AllBrokers };
        let values = |broker: &[ConfigEntry]| SETTINGS.each_ref().map(|setting| setting.inherited(broker));
        let of_brokers = join_all(ids.iter().map(|id| broker_values(client, id))).await;
        let inherited = of_brokers.into_iter().map(|mut broker| {
            let before = values(&broker);
            // If the broker's values are unknown, so is whether one of them takes precedence.
            if is_of_brokers && !broker.is_empty() {
                for (name, value) in wanted {
                    policy::alter(&mut broker, level, name, value.as_ref());
                }
            }
            (before, values(&broker))
        });
        let mut inherited: Vec<_> = inherited.collect();
        if inherited.is_empty() {
            inherited.push(Transition::default());
        }
        Self { kind, wanted, inherited }
    }

    /// The transitions of a topic with these configs that change a value, or may.
    fn transitions(&self, configs: &[ConfigValues]) -> BTreeSet<Transition> {
        let mut transitions = BTreeSet::new();
        for (default_before, default_after) in &self.inherited {
            let (mut before, mut after) = Transition::default();
            for (index, setting) in SETTINGS.iter().enumerate() {
                let entry =
                    configs.iter().map(|config| &config.entry).find(|entry| entry.name == setting.name);
                (before[index], after[index]) =
                    self.transition(setting, entry, &default_before[index], &default_after[index]);
            }
            if before != after || after.contains(&None) {
                transitions.insert((before, after));
            }
        }
        transitions
    }

    fn transition(
        &self,
        setting: &Setting,
        entry: Option<&ConfigEntry>,
        default_before: &Option<String>,
        default_after: &Option<String>,
    ) -> (Option<String>, Option<String>) {
        let present = entry.and_then(|entry| entry.value.clone());
        let is_overridden = entry.is_some_and(|entry| entry.source == Some(ConfigSource::Topic));
        let is_of_brokers = self.kind == ResourceKind::Broker;
        let wanted = self.wanted.iter().find(|(option, _)| match is_of_brokers {
            true => setting.of_brokers.iter().any(|(name, _)| name == option),
            false => setting.name == option,
        });
        match (wanted, is_of_brokers, is_overridden) {
            (Some(_), true, false) => (default_before.clone().or(present), default_after.clone()),
            (Some((_, Some(value))), false, _) => (present, Some(value.clone())),
            (Some((_, None)), false, true) => (present, default_after.clone()),
            _ => (present.clone(), present),
        }
    }
}

/// Partitions move between the brokers, so the threat of any broker applies to all partitions.
fn threat(transitions: &BTreeSet<Transition>) -> Option<Threat> {
    transitions
        .iter()
        .try_fold(Threat::default(), |all, (before, after)| Some(all.with(Threat::of_change(before, after)?)))
}

/// An option appears more than once if its values differ between brokers.
fn option_changes(transitions: &BTreeSet<Transition>) -> Vec<OptionChange> {
    let mut changes = Vec::new();
    for (index, Setting { name, .. }) in SETTINGS.iter().enumerate() {
        for (before, after) in transitions {
            let change = OptionChange { name, before: before[index].clone(), after: after[index].clone() };
            if change.before != change.after && !changes.contains(&change) {
                changes.push(change);
            }
        }
    }
    changes
}

/// All values of a broker's retention options, including the overridden ones. Empty if they cannot be read.
async fn broker_values(client: &Client, id: &String) -> Vec<ConfigEntry> {
    let options: Vec<_> =
        SETTINGS.iter().flat_map(|setting| setting.of_brokers).map(|(name, _)| *name).collect();
    let configs = describe(client, ResourceKind::Broker, std::slice::from_ref(id), &options).await;
    configs.into_values().flatten().flat_map(|config| config.synonyms).collect()
}

/// Omits the resources that cannot be described.
pub(super) async fn describe(
    client: &Client,
    kind: ResourceKind,
    names: &[String],
    options: &[&str],
) -> BTreeMap<String, Vec<ConfigValues>> {
    let resources: Vec<_> = names.iter().map(|name| Resource { kind, name: name.clone() }).collect();
    match timeout(QUERY_LIMIT, client.known_configs(&resources, options)).await {
        Ok(Ok(configs)) => configs,
        Ok(Err(_)) | Err(_) => BTreeMap::new(),
    }
}
