//! The configurations: the tests explore the small ones, and the large ones run on demand.

use super::{Bug, Limits, ManifestModel};

const ONE_SEAL: Limits = Limits { uploads: 0, merges: 0, compactions: 0, seals: 1, trims: 0, deletions: 0 };

/// A range in the middle of a manifest is unsealed and compacted.
const WINDOWS: ManifestModel = model([3, 0], Limits { compactions: 1, trims: 1, ..ONE_SEAL });
/// Ranges are sealed again, and manifests are merged, while older proposals are pending.
const RESEALING: ManifestModel = model([2, 0], Limits { compactions: 1, seals: 2, trims: 1, ..ONE_SEAL });
/// Two streams share data objects and manifest objects.
const SHARING: ManifestModel = model([2, 1], Limits { merges: 1, trims: 1, deletions: 1, ..ONE_SEAL });
/// Merges compete with compaction and sealing.
const MERGING: ManifestModel = model([3, 0], Limits { merges: 1, compactions: 1, ..ONE_SEAL });
/// Objects are uploaded, and deleted some time after they are marked.
const UPLOADING: ManifestModel =
    ManifestModel { delete_delay: true, ..model([2, 1], Limits { uploads: 2, deletions: 2, ..ONE_SEAL }) };
/// A reader keeps an image while ranges are compacted, sealed and trimmed.
const READING: ManifestModel =
    ManifestModel { reader: true, ..model([2, 0], Limits { compactions: 1, trims: 1, ..ONE_SEAL }) };

const fn model(offsets: [u8; 2], limits: Limits) -> ManifestModel {
    ManifestModel { offsets, limits, reader: false, delete_delay: false, bug: None }
}

/// The configurations in which all invariants must hold. The large ones take minutes.
pub fn holding(large: bool) -> Vec<(&'static str, ManifestModel)> {
    let mut runs = vec![
        ("windows", WINDOWS),
        ("sealing again", RESEALING),
        ("shared objects", SHARING),
        ("merges and compaction", MERGING),
        ("uploads and delayed deletion", UPLOADING),
        ("a reader with an old image", READING),
    ];
    if large {
        runs.extend([
            ("windows that are sealed again, large", ManifestModel { offsets: [3, 0], ..RESEALING }),
            (
                "shared objects that are sealed again, large",
                model([2, 1], Limits { seals: 2, ..SHARING.limits }),
            ),
            ("a reader of windows, large", ManifestModel { reader: true, delete_delay: true, ..WINDOWS }),
        ]);
    }
    runs
}

/// Each bug, the invariant that it violates, and a configuration in which it does.
pub fn planted() -> Vec<(Bug, char, ManifestModel)> {
    let plant = |bug, invariant, model| (bug, invariant, ManifestModel { bug: Some(bug), ..model });
    let delayed = |model| ManifestModel { delete_delay: true, ..model };
    vec![
        plant(Bug::SealsWithoutDigest, 'A', WINDOWS),
        plant(Bug::SealReleasesRanges, 'A', WINDOWS),
        plant(Bug::CommitsExpired, 'A', WINDOWS),
        plant(Bug::CountsWindowsOnce, 'A', WINDOWS),
        plant(Bug::UnsealReleasesTwice, 'A', SHARING),
        plant(Bug::MergesAcrossManifest, 'A', MERGING),
        plant(Bug::DigestOmitsObject, 'B', delayed(RESEALING)),
        plant(Bug::UnsealsWithoutDigest, 'B', delayed(RESEALING)),
        plant(Bug::MergesUncompared, 'B', MERGING),
        plant(Bug::ReadsBeyondWindow, 'B', delayed(WINDOWS)),
        plant(Bug::TrimDropsManifest, 'X', WINDOWS),
        plant(Bug::SealKeepsOldManifests, 'X', RESEALING),
        plant(Bug::DeletionDropsManifests, 'G', SHARING),
        plant(Bug::UnsealListsDeleted, 'G', SHARING),
        plant(Bug::UnsealsOnlyWholeManifests, 'G', WINDOWS),
        plant(Bug::KeepsUselessObject, 'G', WINDOWS),
        plant(Bug::ReaderDoesNotRetry, 'W', READING),
    ]
}
