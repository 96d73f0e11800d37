//! Quotas of users, client ids and addresses.

use super::check_count;
use super::registry::check_config;
use crate::command::{AlterQuotas, Outcome, QuotaChange};
use crate::image::Image;
use crate::limits::{MAX_CONFIGS_PER_RESOURCE, MAX_QUOTAS, MAX_SECURITY_CHANGES};
use crate::rejection::Rejection;

pub(super) fn alter(image: &mut Image, command: &AlterQuotas) -> Result<Outcome, Rejection> {
    check_count("quota changes", command.changes.len(), 1, MAX_SECURITY_CHANGES)?;
    let mut quotas = image.security.quotas.clone();
    for QuotaChange { entity, values: changes } in &command.changes {
        let mut values = quotas.get(entity).cloned().unwrap_or_default();
        for (name, value) in changes {
            check_config(name, value.as_deref())?;
            match value {
                Some(value) => values.insert(name.clone(), value.clone()),
                None => values.remove(name),
            };
        }
        check_count("quotas of one entity", values.len(), 0, MAX_CONFIGS_PER_RESOURCE)?;
        match values.is_empty() {
            true => quotas.remove(entity),
            false => quotas.insert(entity.clone(), values),
        };
    }
    check_count("entities with quotas", quotas.len(), 0, MAX_QUOTAS)?;
    image.security.quotas = quotas;
    image.changed.security = image.applied;
    Ok(Outcome::Done)
}
