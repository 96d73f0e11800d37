//! The creation, the commits and the end of tables.

use std::sync::Arc;

use aquifer_types::TopicId;

use crate::{
    ChangeTable, Image, MAX_TABLES, Outcome, Rejection, SetCatalogKey, Table, TablePhase, TableStep, Topic,
};

pub(super) fn change(image: &mut Image, command: &ChangeTable) -> Result<Outcome, Rejection> {
    let topic = image.first_topic_id(command.topic);
    let changed = match &command.step {
        TableStep::Create { warehouse, folder } => Some(Table {
            id: command.table,
            topic_name: Arc::clone(&check_creation(image, topic)?.name),
            warehouse: warehouse.as_str().into(),
            folder: folder.as_str().into(),
            current: None,
            phase: TablePhase::Active,
            confirmed_at: image.applied,
        }),
        TableStep::Commit { previous, next, resumes } => {
            let table = existing(image, command)?;
            let expected_phase = if *resumes { TablePhase::Resuming } else { TablePhase::Active };
            if table.phase != expected_phase || image.is_table_paused(table) {
                return Err(refused("the table was paused, resumed or dropped during the commit"));
            }
            if table.current != *previous || next.number <= previous.map_or(0, |version| version.number) {
                return Err(refused("the table has another version than the commit expects"));
            }
            let topic_name = image.topic_with_any_id(topic).map_or(&table.topic_name, |topic| &topic.name);
            Some(Table {
                topic_name: Arc::clone(topic_name),
                current: Some(*next),
                phase: TablePhase::Active,
                confirmed_at: image.applied,
                ..table.clone()
            })
        }
        TableStep::Resume => {
            let table = existing(image, command)?;
            if table.phase == TablePhase::Dropping {
                return Err(refused("the table is being dropped"));
            }
            Some(Table { phase: TablePhase::Resuming, confirmed_at: image.applied, ..table.clone() })
        }
        TableStep::Drop => {
            let table = existing(image, command)?;
            if image.is_table_paused(table) {
                return Err(refused(
                    "the cluster was restored, so the table's files may belong to the original cluster; add --keep-files, or run \
                     `aquifer table resume` first",
                ));
            }
            Some(Table { phase: TablePhase::Dropping, ..table.clone() })
        }
        TableStep::Forget => existing(image, command).map(|_| None)?,
    };
    let phase_before = image.table(topic).map(|table| table.phase);
    let is_commit = matches!(command.step, TableStep::Commit { .. });
    if !is_commit || phase_before != Some(TablePhase::Active) {
        image.tables.changed_at = image.applied;
    }
    match changed {
        Some(table) => image.tables.by_topic.insert(topic, Arc::new(table)),
        None => image.tables.by_topic.remove(&topic),
    };
    Ok(Outcome::Done)
}

/// The first key stays, so that the tokens of all brokers remain valid.
pub(super) fn set_catalog_key(image: &mut Image, command: &SetCatalogKey) -> Outcome {
    image.tables.catalog_key.get_or_insert(command.key);
    Outcome::Done
}

fn check_creation(image: &Image, topic: TopicId) -> Result<&Topic, Rejection> {
    if image.table(topic).is_some() {
        return Err(refused("the topic already has a table"));
    }
    if image.tables.by_topic.len() >= MAX_TABLES {
        return Err(refused(format!(
            "a cluster has at most {MAX_TABLES} tables; drop one with `aquifer table drop`"
        )));
    }
    let enabled = image.topic(image.present_topic_id(topic)).filter(|topic| topic.feeds_table());
    enabled.ok_or_else(|| refused("the topic does not exist, or does not have table.enable=true"))
}

fn existing<'a>(image: &'a Image, command: &ChangeTable) -> Result<&'a Table, Rejection> {
    let table = image.table(command.topic).filter(|table| table.id == command.table);
    table.ok_or_else(|| refused("the table was dropped"))
}

fn refused(reason: impl Into<String>) -> Rejection {
    Rejection::Precondition { reason: reason.into() }
}
