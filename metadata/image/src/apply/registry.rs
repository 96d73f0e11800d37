//! The cluster itself, its brokers, configs and producer ids.

use std::sync::Arc;

use aquifer_types::{BrokerEpoch, NodeId, ProducerId};

use super::replication;
use super::security::altered;
use super::{check_count, check_epoch};
use crate::command::{
    AllocateProducerIds, AlterConfigs, Bootstrap, ConfigResource, FenceBroker, OfferMirror, Outcome,
    RegisterBroker,
};
use crate::entities::{Broker, Leaving, Segment, SegmentState};
use crate::features::Level;
use crate::image::{Configs, Image};
use crate::limits::{
    MAX_CONFIG_NAME_BYTES, MAX_CONFIG_RESOURCES, MAX_CONFIG_VALUE_BYTES, MAX_CONFIGS_PER_RESOURCE,
    MAX_ENDPOINTS, MAX_PRODUCER_IDS_PER_BLOCK,
};
use crate::names::REPLICATION_FACTOR_CONFIG;
use crate::rejection::Rejection;
use crate::supported::Supported;

pub(super) fn bootstrap(image: &mut Image, command: &Bootstrap) -> Result<Outcome, Rejection> {
    match image.cluster_id {
        Some(present) if present != command.cluster_id => {
            Err(Rejection::OtherCluster { present, asked: command.cluster_id })
        }
        Some(_) => Ok(Outcome::Done),
        None => {
            if !command.credentials.is_empty() {
                (image.security.scram, _) = altered(image, &command.credentials)?;
                image.changed.security = image.applied;
            }
            image.cluster_id = Some(command.cluster_id);
            // Ids start at 1, so that zeroed bytes never identify a stream or an object.
            image.next_stream = 1;
            image.next_object = 1;
            for (feature, level) in &command.features {
                image.set_feature(feature, *level);
            }
            Ok(Outcome::Done)
        }
    }
}

pub(super) fn register_broker(image: &mut Image, command: &RegisterBroker) -> Result<Outcome, Rejection> {
    let node = command.node;
    if node > NodeId::MAX {
        let reason = format!("a node id must not exceed {}", NodeId::MAX);
        return Err(Rejection::InvalidRegistration { node, reason });
    }
    if command.endpoints.iter().all(Supported::is_named_by) {
        let reason = "it names no endpoint where clients could reach it".to_owned();
        return Err(Rejection::InvalidRegistration { node, reason });
    }
    check_count("endpoints of a broker", command.endpoints.len(), 1, MAX_ENDPOINTS)?;
    if image.is_decommissioned(node) {
        return Err(Rejection::Decommissioned { node });
    }
    image.check_release(node, &Supported::registered(&command.endpoints))?;
    let leaving = image.broker(node).and_then(|broker| broker.leaving);

    let present = image.broker(node).filter(|present| present.incarnation == command.incarnation);
    let (epoch, new_process, mirror_disk, store, leaving) = match present {
        // A fenced process stays fenced: it must restart before it can register.
        Some(Broker { fenced: Some(at), .. }) => return Err(Rejection::BrokerFenced { node, at: *at }),
        Some(present) => (present.epoch, false, present.mirror_disk, present.store, leaving),
        // A new process ends the shutdown state, but a drain or decommission persists.
        None => {
            let leaving = leaving.filter(|leaving| *leaving != Leaving::Stop);
            (BrokerEpoch::from(image.applied), true, None, None, leaving)
        }
    };
    let broker = Broker {
        node,
        epoch,
        incarnation: command.incarnation,
        endpoints: command.endpoints.clone(),
        rack: command.rack.clone(),
        mirror_disk,
        store,
        fenced: None,
        leaving,
    };
    image.brokers.insert(node, Arc::new(broker));
    image.changed.brokers = image.applied;
    if new_process {
        grant_leadership_again(image, node);
        seal_segments(image, node);
    }
    Ok(Outcome::BrokerRegistered { epoch })
}

pub(super) fn offer_mirror(image: &mut Image, command: &OfferMirror) -> Result<Outcome, Rejection> {
    let OfferMirror { node, broker_epoch, disk } = *command;
    check_epoch(image, node, broker_epoch)?;
    let broker = image.brokers.get_mut(&node).expect("its epoch was checked");
    Arc::make_mut(broker).mirror_disk = Some(disk);
    image.changed.brokers = image.applied;
    Ok(Outcome::Done)
}

pub(super) fn fence_broker(image: &mut Image, command: &FenceBroker) -> Result<Outcome, Rejection> {
    let FenceBroker { node, broker_epoch } = *command;
    match check_epoch(image, node, broker_epoch) {
        Err(Rejection::BrokerFenced { .. }) => return Ok(Outcome::Done),
        checked => checked?,
    }
    let at = image.applied;
    let broker = image.brokers.get_mut(&node).expect("its epoch was checked");
    Arc::make_mut(broker).fenced = Some(at);
    image.changed.brokers = at;
    seal_segments(image, node);
    Ok(Outcome::Done)
}

/// Seals the mirrored segments of the node's dead process, so that recoverers can determine their ends. Only
/// the node with the disk can close an unmirrored segment.
fn seal_segments(image: &mut Image, owner: NodeId) {
    let at = image.applied;
    let of_owner = |segment: &Segment| {
        segment.owner == owner
            && !segment.members.is_empty()
            && !matches!(segment.state, SegmentState::Closed { .. })
    };
    let ids: Vec<_> =
        image.segments().filter(|segment| of_owner(segment)).map(|segment| segment.id).collect();
    for id in ids {
        let segment = image.segments.get_mut(&id).expect("just listed");
        Arc::make_mut(segment).state = SegmentState::Sealing { at };
    }
}

/// Raises the leader epochs, so that late appends of the node's earlier process are not mistaken for appends
/// of the new process.
fn grant_leadership_again(image: &mut Image, node: NodeId) {
    let Some(led) = image.led.get(&node).cloned() else { return };
    for key in &led {
        let partition = image.partitions.get_mut(key).expect("the led index names partitions that exist");
        partition.leader_epoch = partition.leader_epoch.next();
        image.changed.topics = image.applied;
    }
}

pub(super) fn alter_configs(image: &mut Image, command: &AlterConfigs) -> Result<Outcome, Rejection> {
    let topic = match &command.resource {
        ConfigResource::Topic(name) => Some(
            image.topic_by_name(name).ok_or_else(|| Rejection::UnknownTopicName { name: name.clone() })?,
        ),
        _ => None,
    };
    topic.map_or(Ok(()), super::links::check_not_following)?;
    let mut configs = image.configs(&command.resource).cloned().unwrap_or_default();
    if let Some((name, _)) = command.expected.iter().find(|(name, value)| configs.get(name) != value.as_ref())
    {
        return Err(Rejection::ConfigChanged { name: name.clone() });
    }
    let mut new_factor = None;
    for (name, value) in &command.changes {
        check_config(name, value.as_deref())?;
        if let Some(topic) = topic
            && name == REPLICATION_FACTOR_CONFIG
        {
            new_factor = Some((topic.id, replication::check(image, topic, value.as_deref())?));
            continue;
        }
        match value {
            Some(value) => configs.insert(name.clone(), value.clone()),
            None => configs.remove(name),
        };
    }
    check_count("configs of a resource", configs.len(), 0, MAX_CONFIGS_PER_RESOURCE)?;
    check_config_capacity(image, &command.resource, &configs)?;
    keep_configs(image, &command.resource, configs);
    if let Some((topic, factor)) = new_factor {
        replication::set(image, topic, factor);
    }
    Ok(Outcome::Done)
}

/// The configs of a group can be set before the group exists, and outlive it. No other limit bounds their number.
fn check_config_capacity(
    image: &Image,
    resource: &ConfigResource,
    configs: &Configs,
) -> Result<(), Rejection> {
    let is_new_group = matches!(resource, ConfigResource::Group(_)) && !image.configs.contains_key(resource);
    let is_full = image.level() >= Level::SCALE && image.configs.len() >= MAX_CONFIG_RESOURCES;
    match configs.keys().next() {
        Some(name) if is_new_group && is_full => {
            let reason = format!(
                "at most {MAX_CONFIG_RESOURCES} groups and brokers can have dynamic configs; delete the configs of unused groups"
            );
            Err(Rejection::InvalidConfig { name: name.clone(), reason })
        }
        _ => Ok(()),
    }
}

fn keep_configs(image: &mut Image, resource: &ConfigResource, configs: Configs) {
    match resource {
        ConfigResource::Topic(name) => {
            let id = image.topic_names.get(name.as_str()).expect("checked: the topic exists");
            let topic = image.topics.get_mut(id).expect("the name index names topics that exist");
            Arc::make_mut(topic).configs = configs;
            image.changed.topics = image.applied;
        }
        resource => {
            if configs.is_empty() {
                image.configs.remove(resource);
            } else {
                image.configs.insert(resource.clone(), configs);
            }
            image.changed.configs = image.applied;
        }
    }
}

/// Checks that a config's name and value can be stored.
pub(super) fn check_config(name: &str, value: Option<&str>) -> Result<(), Rejection> {
    let reason = if name.is_empty() {
        "the config name must not be empty".to_owned()
    } else if name.len() > MAX_CONFIG_NAME_BYTES {
        format!("the name has {} bytes, but the maximum is {MAX_CONFIG_NAME_BYTES}", name.len())
    } else if let Some(value) = value.filter(|value| value.len() > MAX_CONFIG_VALUE_BYTES) {
        format!("the value has {} bytes, but the maximum is {MAX_CONFIG_VALUE_BYTES}", value.len())
    } else {
        return Ok(());
    };
    Err(Rejection::InvalidConfig { name: name.chars().take(64).collect(), reason })
}

pub(super) fn allocate_producer_ids(
    image: &mut Image,
    command: &AllocateProducerIds,
) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    let count = command.count;
    check_count("producer ids in a block", count as usize, 1, MAX_PRODUCER_IDS_PER_BLOCK as usize)?;
    let first = image.next_producer;
    let Some(next) = first.checked_add(i64::from(count)) else {
        return Err(Rejection::Exhausted { what: "producer ids".to_owned() });
    };
    image.next_producer = next;
    Ok(Outcome::ProducerIds { first: ProducerId(first), count })
}
