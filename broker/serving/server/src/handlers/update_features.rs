//! UpdateFeatures (KIP-584): levels of features, as `kafka-features.sh` changes them.

use aquifer_image::{FeatureChange, FeatureUpdate, Rejection, UpdateFeatures};
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use crate::dispatch::{Answer, Call};
use crate::errors::{ApiError, NONE};

/// Up to here the response names each feature.
const RESULTS_UNTIL: i16 = 1;

pub(super) fn handle(call: Call) -> Answer {
    call.detached(|call, request: UpdateFeaturesRequest| async move {
        let response = UpdateFeaturesResponse::default().with_error_message(None);
        let updated = update(&call, &request).await;
        let code = updated.as_ref().map_or_else(|failure| failure.code, |()| NONE);
        for update in request.feature_updates.iter().filter(|_| !request.validate_only) {
            let feature = || format!("feature:{}", &*update.feature);
            call.audit(code, || (feature(), format!("level {}", update.max_version_level)));
        }
        if let Err(failure) = updated {
            let message = "The update failed for all features since one of them had an error: ";
            let failure = ApiError { message: format!("{message}{}", failure.message), ..failure };
            return response.with_error_code(failure.code).with_error_message(failure.text());
        }
        let names = request.feature_updates.into_iter().filter(|_| call.version <= RESULTS_UNTIL);
        let updated = |update: FeatureUpdateKey| {
            let result = UpdatableFeatureResult::default().with_feature(update.feature);
            result.with_error_code(NONE).with_error_message(None)
        };
        response.with_results(names.map(updated).collect())
    })
}

pub(super) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: UpdateFeaturesRequest| {
        UpdateFeaturesResponse::default().with_error_code(failure.code).with_error_message(failure.text())
    })
}

async fn update(call: &Call, request: &UpdateFeaturesRequest) -> Result<(), ApiError> {
    let updates = request.feature_updates.iter().map(|update| {
        let (feature, level) = (update.feature.to_string(), update.max_version_level);
        match change(call.version, update) {
            Some(change) => Ok(FeatureUpdate { feature, level, change }),
            None => {
                let reason = "The controller does not support the given upgrade type.".to_owned();
                Err(Rejection::InvalidFeatureUpdate { feature, level, reason })
            }
        }
    });
    let command = UpdateFeatures { updates: updates.collect::<Result<_, _>>()? };
    Ok(call.context.services.metadata.update_features(command, request.validate_only).await?)
}

fn change(version: i16, update: &FeatureUpdateKey) -> Option<FeatureChange> {
    match (version, update.allow_downgrade, update.upgrade_type) {
        (0, true, _) | (1.., _, 2) => Some(FeatureChange::SafeDowngrade),
        (0, false, _) | (1.., _, 1) => Some(FeatureChange::Upgrade),
        (1.., _, 3) => Some(FeatureChange::UnsafeDowngrade),
        _ => None,
    }
}
