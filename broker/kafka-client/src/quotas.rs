//! Describing and changing the quotas of users, client ids and addresses.

use std::collections::BTreeMap;

use aquifer_runtime::boxed;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use kafka_protocol::protocol::StrBytes;

use crate::client::Client;
use crate::error::{ClientError, accepted};

/// A quota entity: a name for each of its types (`user`, `client-id`, `ip`). `None` is the default entity.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// The quotas of one entity.
#[derive(Clone, Debug, PartialEq)]
pub struct Quota {
    /// The entity.
    pub entity: QuotaEntity,
    /// The values by quota name, such as `producer_byte_rate`.
    pub values: BTreeMap<String, f64>,
}

impl Client {
    /// All quotas.
    ///
    /// # Errors
    /// The request fails, for example because the user lacks the required permission.
    #[boxed]
    pub async fn quotas(&self) -> Result<Vec<Quota>, ClientError> {
        let request = DescribeClientQuotasRequest::default();
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            accepted("quotas", answer.error_code, answer.error_message.as_deref())?;
            let entries = answer.entries.unwrap_or_default().into_iter().map(|entry| {
                let entity = entry.entity.iter().map(|part| {
                    (part.entity_type.to_string(), part.entity_name.as_ref().map(ToString::to_string))
                });
                let values = entry.values.iter().map(|value| (value.key.to_string(), value.value));
                Quota { entity: entity.collect(), values: values.collect() }
            });
            let mut quotas: Vec<_> = entries.collect();
            quotas.sort_by(|one, other| one.entity.cmp(&other.entity));
            Ok(quotas)
        })
        .await
    }

    /// Sets quotas. `None` removes a quota. Other quotas are unchanged.
    ///
    /// # Errors
    /// The broker refuses.
    #[boxed]
    pub async fn alter_quotas(
        &self,
        entity: &QuotaEntity,
        changes: &BTreeMap<String, Option<f64>>,
    ) -> Result<(), ClientError> {
        let text = |text: &String| StrBytes::from_string(text.clone());
        let parts = entity.iter().map(|(kind, name)| {
            EntityData::default().with_entity_type(text(kind)).with_entity_name(name.as_ref().map(text))
        });
        let changes = changes.iter().map(|(name, value)| {
            OpData::default()
                .with_key(text(name))
                .with_value(value.unwrap_or_default())
                .with_remove(value.is_none())
        });
        let entry = EntryData::default().with_entity(parts.collect()).with_ops(changes.collect());
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            let result = answer.entries.first().ok_or_else(|| ClientError::Missing("quotas".to_owned()))?;
            accepted("quotas", result.error_code, result.error_message.as_deref())
        })
        .await
    }
}
