//! UpdateFeatures (KIP-584): levels of features, as `kafka-features.sh` changes them.
//!
//! `upgrade --release-version` knows only Kafka's features. This handler translates such a request, so that it completes an upgrade.

use aquifer_image::features::{
    AQUIFER_VERSION, GROUP_VERSION, KAFKA_4_3, METADATA_VERSION, SHARE_VERSION, STREAMS_VERSION,
};
use aquifer_image::{FeatureChange, FeatureUpdate, Image, Level, Rejection, UpdateFeatures};
use aquifer_server::handler::{Answer, ApiError, Call, NONE};
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

/// Up to this version, the response has a result for each feature.
const RESULTS_UNTIL: i16 = 1;
/// Features that `--release-version` sets to level 1 and that need no level here: the voters are always dynamic, and partitions have no
/// replicas to elect from.
const NOT_APPLICABLE: [&str; 2] = ["kraft.version", "eligible.leader.replicas.version"];

pub(crate) fn handle(call: Call) -> Answer {
    call.detached(|call, request: UpdateFeaturesRequest| async move {
        let response = UpdateFeaturesResponse::default().with_error_message(None);
        let implied = implied_update(&call.image(), &request);
        let updated = update(&call, &request, implied.clone()).await;
        let code = updated.as_ref().map_or_else(|failure| failure.code, |()| NONE);
        let requested =
            request.feature_updates.iter().map(|update| (&*update.feature, update.max_version_level));
        let levels = requested.chain(implied.as_ref().map(|update| (&*update.feature, update.level)));
        for (feature, level) in levels.filter(|_| !request.validate_only) {
            call.audit(code, || (format!("feature:{feature}"), format!("level {level}")));
        }
        if let Err(failure) = updated {
            let message = "The update failed for all features since one of them had an error: ";
            let failure = ApiError { message: format!("{message}{}", failure.message), ..failure };
            return response.with_error_code(failure.code).with_error_message(failure.text());
        }
        let names = request.feature_updates.into_iter().filter(|_| call.version() <= RESULTS_UNTIL);
        let updated = |update: FeatureUpdateKey| {
            let result = UpdatableFeatureResult::default().with_feature(update.feature);
            result.with_error_code(NONE).with_error_message(None)
        };
        response.with_results(names.map(updated).collect())
    })
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: UpdateFeaturesRequest| {
        UpdateFeaturesResponse::default().with_error_code(failure.code).with_error_message(failure.text())
    })
}

async fn update(
    call: &Call,
    request: &UpdateFeaturesRequest,
    implied: Option<FeatureUpdate>,
) -> Result<(), ApiError> {
    let is_release = requested_level(request, METADATA_VERSION).is_some();
    let is_skipped = |update: &FeatureUpdateKey| {
        is_release && update.max_version_level == 1 && NOT_APPLICABLE.contains(&&*update.feature)
    };
    let updates = request.feature_updates.iter().filter(|update| !is_skipped(update)).map(|update| {
        let (feature, level) = (update.feature.to_string(), update.max_version_level);
        match change(call.version(), update) {
            Some(change) => Ok(FeatureUpdate { feature, level, change }),
            None => {
                let reason = "The controller does not support the given upgrade type.".to_owned();
                Err(Rejection::InvalidFeatureUpdate { feature, level, reason })
            }
        }
    });
    let command = UpdateFeatures { updates: updates.chain(implied.map(Ok)).collect::<Result<_, _>>()? };
    check_dependencies(&call.image(), &command)?;
    Ok(call.services().metadata.update_features(command, request.validate_only).await?)
}

fn requested_level(request: &UpdateFeaturesRequest, feature: &str) -> Option<i16> {
    request
        .feature_updates
        .iter()
        .find(|update| *update.feature == *feature)
        .map(|update| update.max_version_level)
}

/// An upgrade to a `metadata.version` of Kafka 4.4 includes the `aquifer.version` of the release that introduced it. In Kafka too, raising
/// `metadata.version` is the step after which older releases cannot run.
fn implied_update(image: &Image, request: &UpdateFeaturesRequest) -> Option<FeatureUpdate> {
    let is_implied = requested_level(request, METADATA_VERSION).is_some_and(|level| level > KAFKA_4_3)
        && requested_level(request, AQUIFER_VERSION).is_none()
        && image.level() < Level::RECOVERY;
    is_implied.then(|| FeatureUpdate {
        feature: AQUIFER_VERSION.to_owned(),
        level: Level::RECOVERY.0,
        change: FeatureChange::Upgrade,
    })
}

/// Rejects a level that would have no effect yet, and that would nevertheless prevent a rollback.
fn check_dependencies(image: &Image, command: &UpdateFeatures) -> Result<(), Rejection> {
    let raised = command.updates.iter().find(|update| update.feature == AQUIFER_VERSION);
    if raised.map_or(image.level(), |update| Level(update.level)) >= Level::GROUPS {
        return Ok(());
    }
    let is_premature = |update: &&FeatureUpdate| match update.feature.as_str() {
        GROUP_VERSION | SHARE_VERSION | STREAMS_VERSION => update.level > 0,
        METADATA_VERSION => update.level > KAFKA_4_3,
        _ => false,
    };
    command.updates.iter().find(is_premature).map_or(Ok(()), |update| {
        let reason = format!(
            "It depends on {AQUIFER_VERSION} {}. Raise that feature first, or run `aquifer feature upgrade --all`.",
            Level::GROUPS.0
        );
        Err(Rejection::InvalidFeatureUpdate { feature: update.feature.clone(), level: update.level, reason })
    })
}

fn change(version: i16, update: &FeatureUpdateKey) -> Option<FeatureChange> {
    match (version, update.allow_downgrade, update.upgrade_type) {
        (0, true, _) | (1.., _, 2) => Some(FeatureChange::SafeDowngrade),
        (0, false, _) | (1.., _, 1) => Some(FeatureChange::Upgrade),
        (1.., _, 3) => Some(FeatureChange::UnsafeDowngrade),
        _ => None,
    }
}
