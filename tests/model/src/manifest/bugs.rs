/// A rule that is switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bug {
    /// SealRanges compares only the offsets, and not the digest.
    SealsWithoutDigest,
    /// The hash of a range does not cover the object that stores the range.
    DigestOmitsObject,
    /// SealRanges releases the ranges that it moves into a manifest.
    SealReleasesRanges,
    /// SealRanges does not release the manifests that it replaces.
    SealKeepsOldManifests,
    /// A command commits an object that has expired.
    CommitsExpired,
    /// An object is not marked when its commit replaces nothing.
    KeepsUselessObject,
    /// UnsealRanges compares only the offsets, and not the digest.
    UnsealsWithoutDigest,
    /// A repeated UnsealRanges releases the deleted ranges again.
    UnsealReleasesTwice,
    /// UnsealRanges lists a range although it was trimmed, or its stream was deleted.
    UnsealListsDeleted,
    /// The two windows that UnsealRanges leaves count as one reference to their object.
    CountsWindowsOnce,
    /// MergeRanges does not compare the objects that were read.
    MergesUncompared,
    /// A merge treats the listed ranges on both sides of a manifest as adjacent.
    MergesAcrossManifest,
    /// A trim drops a manifest without releasing its ranges.
    TrimDropsManifest,
    /// A topic deletion drops the manifests without releasing their ranges.
    DeletionDropsManifests,
    /// Brokers unseal a trimmed manifest only if all of its ranges are trimmed.
    UnsealsOnlyWholeManifests,
    /// A reader uses all ranges of a stored manifest, including those outside the window.
    ReadsBeyondWindow,
    /// A reader that misses an object fails instead of retrying with a newer image.
    ReaderDoesNotRetry,
}
