//! DescribeClientQuotas and AlterClientQuotas.

use std::collections::BTreeMap;
use std::net::IpAddr;

use aquifer_access::Quota;
use aquifer_image::{AlterQuotas, Configs, Named, QuotaChange, QuotaEntity};
use aquifer_server::handler::{Answer, ApiError, Call, NONE, invalid, text};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_client_quotas_request::{self as asked, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_response as altered,
};
use kafka_protocol::protocol::StrBytes;

/// Kafka's names of the quota entity types.
const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// The requested match for each entity type.
type Filter = BTreeMap<&'static str, EntityMatch>;

/// How a filter matches one component of a quota entity.
enum EntityMatch {
    /// Matches one name, or the default.
    One(Named),
    /// Matches any entity that has this component.
    Any,
}

pub(crate) fn describe(call: Call) -> Answer {
    call.now(|call, request: DescribeClientQuotasRequest| {
        let filter = match filter(&request.components) {
            Ok(filter) => filter,
            Err(failure) => return refused(failure),
        };
        let image = call.image();
        let quotas = image.security().quotas.iter();
        let entries = quotas.filter(|(entity, _)| fits(entity, &filter, request.strict));
        let entries = entries.map(|(entity, values)| described(entity, values)).collect();
        DescribeClientQuotasResponse::default().with_error_message(None).with_entries(Some(entries))
    })
}

fn filter(components: &[ComponentData]) -> Result<Filter, ApiError> {
    let mut filter = Filter::new();
    for component in components {
        let kind = &*component.entity_type;
        if kind.is_empty() {
            return Err(invalid("Invalid empty entity type."));
        }
        let Some(kind) = [USER, CLIENT_ID, IP].into_iter().find(|known| *known == kind) else {
            return Err(ApiError::new(Code::UnsupportedVersion, format!("Unsupported entity type {kind}")));
        };
        let wanted = match (component.match_type, &component._match) {
            (0, Some(name)) => EntityMatch::One(Named::Name(name.to_string())),
            (0, None) => return Err(invalid("An exact match needs a match string.")),
            (1, None) => EntityMatch::One(Named::Default),
            (2, None) => EntityMatch::Any,
            (1 | 2, Some(_)) => return Err(invalid("Only an exact match takes a match string.")),
            (other, _) => return Err(invalid(format!("Unknown match type {other}"))),
        };
        if filter.insert(kind, wanted).is_some() {
            return Err(invalid(format!("Entity type {kind} cannot appear more than once in the filter.")));
        }
    }
    if filter.len() > 1 && filter.contains_key(IP) {
        return Err(invalid("An ip filter component cannot be combined with user or client-id."));
    }
    Ok(filter)
}

fn parts(entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, &Named)> {
    let parts = [(USER, &entity.user), (CLIENT_ID, &entity.client_id), (IP, &entity.ip)];
    parts.into_iter().filter_map(|(kind, part)| Some((kind, part.as_ref()?)))
}

/// With `strict`, an entity with additional components does not match.
fn fits(entity: &QuotaEntity, filter: &Filter, strict: bool) -> bool {
    let has = |(kind, wanted): (&&str, &EntityMatch)| {
        parts(entity).any(|(has, name)| match wanted {
            EntityMatch::One(one) => has == *kind && name == one,
            EntityMatch::Any => has == *kind,
        })
    };
    filter.iter().all(has) && (!strict || parts(entity).count() == filter.len())
}

/// The entity name in a response. The default entity has no name.
fn shown(name: &Named) -> Option<StrBytes> {
    match name {
        Named::Default => None,
        Named::Name(name) => Some(text(&**name)),
    }
}

fn described(entity: &QuotaEntity, values: &Configs) -> EntryData {
    let parts = parts(entity).map(|(kind, name)| {
        EntityData::default().with_entity_type(StrBytes::from_static_str(kind)).with_entity_name(shown(name))
    });
    // Stored values were validated when they were set.
    let values = values.iter().filter_map(|(name, value)| {
        Some(ValueData::default().with_key(text(&**name)).with_value(value.parse().ok()?))
    });
    EntryData::default().with_entity(parts.collect()).with_values(values.collect())
}

pub(crate) fn alter(call: Call) -> Answer {
    call.later(|call, request: AlterClientQuotasRequest| async move {
        let mut changes: BTreeMap<QuotaEntity, QuotaChange> = BTreeMap::new();
        let mut checked = Vec::with_capacity(request.entries.len());
        for entry in &request.entries {
            checked.push(change(entry).and_then(|change| {
                if changes.contains_key(&change.entity) {
                    return Err(invalid("The same entity appears more than once in the request."));
                }
                changes.insert(change.entity.clone(), change);
                Ok(())
            }));
        }
        let changes: Vec<_> = changes.into_values().filter(|change| !change.values.is_empty()).collect();
        let done = match request.validate_only || changes.is_empty() {
            true => Ok(()),
            false => call.services().metadata.propose(AlterQuotas { changes }).await.map(drop),
        };
        let done = done.map_err(ApiError::from);
        let results = request.entries.into_iter().zip(checked);
        let results = results.map(|(entry, checked)| {
            let done = checked.and(done.clone());
            if !request.validate_only {
                let code = done.as_ref().map_or_else(|failure| failure.code, |()| NONE);
                call.audit(code, || audited(&entry));
            }
            answered(entry, done)
        });
        AlterClientQuotasResponse::default().with_entries(results.collect())
    })
}

/// A change as the audit log shows it.
fn audited(entry: &asked::EntryData) -> (String, String) {
    let parts = entry
        .entity
        .iter()
        .map(|part| format!("{}:{}", &*part.entity_type, part.entity_name.as_deref().unwrap_or("<default>")));
    let values = entry.ops.iter().map(|operation| match operation.remove {
        true => format!("{} removed", &*operation.key),
        false => format!("{}={}", &*operation.key, operation.value),
    });
    (parts.collect::<Vec<_>>().join(","), values.collect::<Vec<_>>().join(", "))
}

fn answered(entry: asked::EntryData, done: Result<(), ApiError>) -> altered::EntryData {
    let parts = entry.entity.into_iter().map(|part| {
        altered::EntityData::default().with_entity_type(part.entity_type).with_entity_name(part.entity_name)
    });
    let answer = altered::EntryData::default().with_entity(parts.collect());
    match done {
        Ok(()) => answer.with_error_message(None),
        Err(failure) => answer.with_error_code(failure.code).with_error_message(failure.text()),
    }
}

/// Validates a requested change.
fn change(entry: &asked::EntryData) -> Result<QuotaChange, ApiError> {
    let mut entity = QuotaEntity::default();
    for part in &entry.entity {
        let kind = &*part.entity_type;
        let place = match kind {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            IP => &mut entity.ip,
            _ => return Err(invalid(format!("Unhandled client quota entity type: {kind}"))),
        };
        let name = match part.entity_name.as_deref() {
            None => Named::Default,
            Some("") => return Err(invalid(format!("Empty {kind} not supported"))),
            Some(name) => Named::Name(name.to_owned()),
        };
        if place.replace(name).is_some() {
            return Err(invalid(format!("Invalid client quota entity, duplicate entity entry {kind}")));
        }
    }
    match &entity {
        QuotaEntity { user: None, client_id: None, ip: None } => {
            return Err(invalid("Invalid empty client quota entity"));
        }
        QuotaEntity { user: None, client_id: None, ip: Some(Named::Name(name)) }
            if name.parse::<IpAddr>().is_err() =>
        {
            return Err(invalid(format!("{name} is not an IP address. Host names are not resolved.")));
        }
        QuotaEntity { user: None, client_id: None, .. } | QuotaEntity { ip: None, .. } => {}
        _ => return Err(invalid("An ip entity cannot be combined with a user or client-id entity.")),
    }
    let mut values = BTreeMap::new();
    for operation in &entry.ops {
        let value = value(operation, entity.ip.is_some())?;
        if values.insert(operation.key.to_string(), value).is_some() {
            return Err(invalid(format!("Duplicate quota key {}", &*operation.key)));
        }
    }
    Ok(QuotaChange { entity, values: values.into_iter().collect() })
}

/// The stored text of a quota, which parses to exactly the same number. `None` removes the quota.
fn value(operation: &OpData, of_address: bool) -> Result<Option<String>, ApiError> {
    if operation.remove {
        return Ok(None);
    }
    let (name, value) = (&*operation.key, operation.value);
    let most = match (of_address, Quota::named(name)) {
        (true, _) if name == Quota::CONNECTIONS => Some(f64::from(i32::MAX)),
        (false, Some(Quota::Produced | Quota::Fetched)) => Some(i64::MAX as f64),
        (false, Some(Quota::ThreadTime | Quota::Mutations)) => None,
        _ => return Err(invalid(format!("Invalid configuration key {name}"))),
    };
    if !value.is_finite() || value <= 0.0 {
        return Err(invalid(format!("Quota {name} must be greater than 0")));
    }
    if let Some(most) = most {
        if value > most {
            return Err(invalid(format!("Quota {name} must be at most {most}")));
        }
        if value.fract() > 1e-6 {
            return Err(invalid(format!("{name} cannot be a fractional value.")));
        }
    }
    Ok(Some(value.to_string()))
}

fn refused(failure: ApiError) -> DescribeClientQuotasResponse {
    let refused = DescribeClientQuotasResponse::default().with_entries(None);
    refused.with_error_code(failure.code).with_error_message(failure.text())
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: DescribeClientQuotasRequest| refused(failure))
}

pub(crate) fn refuse_change(call: Call, failure: ApiError) -> Answer {
    call.now(|_, request: AlterClientQuotasRequest| {
        let results = request.entries.into_iter().map(|entry| answered(entry, Err(failure.clone())));
        AlterClientQuotasResponse::default().with_entries(results.collect())
    })
}
