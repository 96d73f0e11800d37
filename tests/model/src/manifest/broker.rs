//! The background work of brokers: each job reads the image and the store, writes an object, and proposes a command.

use super::metadata::summarize;
use super::state::{Cluster, Content, Extent, Merged, Object, ObjectId, Proposal, Status, Versions};
use super::{Bug, ManifestModel, STREAMS};

/// The first offset and the end of some adjacent extents.
pub type Span = (u8, u8);

/// A piece of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Job {
    /// Uploads the next offset of each stream in one object.
    Upload,
    /// Copies these listed ranges of each stream into one object. With a single range, this is the vacuum.
    Merge([Option<Span>; STREAMS]),
    /// Rewrites this listed range of the first stream with a newer version of its records.
    Compact(Span),
    /// Writes these listed ranges and manifests of each stream as manifests in one object.
    Seal([Option<Span>; STREAMS]),
    /// Unseals these ranges of a manifest of this stream.
    Unseal(usize, Span),
}

pub(super) fn possible(model: &ManifestModel, state: &Cluster) -> Vec<Job> {
    let mut jobs = Vec::new();
    if state.left.uploads > 0 {
        jobs.push(Job::Upload);
    }
    if state.left.merges > 0 {
        jobs.extend(combinations(state, |extents| is_mergeable(model, extents)).into_iter().map(Job::Merge));
    }
    if state.left.compactions > 0 {
        let ranges = spans(state, 0, |extents| matches!(extents, [Extent::Listed(_)]));
        jobs.extend(ranges.into_iter().map(Job::Compact));
    }
    if state.left.seals > 0 {
        jobs.extend(combinations(state, |_| true).into_iter().map(Job::Seal));
    }
    for (stream, found) in state.streams.iter().enumerate() {
        for extent in found.extents.iter().filter(|extent| extent.is_sealed()) {
            let ranges = state.ranges(stream, *extent).unwrap_or_default();
            for (index, from) in ranges.iter().enumerate() {
                jobs.extend(ranges[index..].iter().map(|to| Job::Unseal(stream, (from.first, to.end))));
            }
        }
    }
    jobs
}

/// Whether brokers are obliged to unseal something, because a manifest contains a range without a live offset.
pub(super) fn must_unseal(model: &ManifestModel, state: &Cluster) -> bool {
    state.streams.iter().enumerate().any(|(stream, found)| {
        found.extents.iter().filter(|extent| extent.is_sealed()).any(|&extent| {
            let ranges = state.ranges(stream, extent).unwrap_or_default();
            let decisive =
                if model.has(Bug::UnsealsOnlyWholeManifests) { ranges.last() } else { ranges.first() };
            decisive.is_some_and(|range| !found.needs(range.end))
        })
    })
}

fn is_mergeable(model: &ManifestModel, extents: &[Extent]) -> bool {
    match extents {
        [Extent::Listed(_), .., Extent::Listed(_)] if model.has(Bug::MergesAcrossManifest) => true,
        _ => !extents.iter().any(|extent| extent.is_sealed()),
    }
}

/// All runs of adjacent extents of a stream that `accepts` selects.
fn spans(state: &Cluster, stream: usize, accepts: impl Fn(&[Extent]) -> bool) -> Vec<Span> {
    let found = &state.streams[stream];
    let mut spans = Vec::new();
    for from in (0..found.extents.len()).filter(|_| !found.deleted) {
        for to in from..found.extents.len() {
            let run = &found.extents[from..=to];
            if run.windows(2).all(|pair| pair[0].end() == pair[1].first()) && accepts(run) {
                spans.push((run[0].first(), run[to - from].end()));
            }
        }
    }
    spans
}

/// All ways to select at most one run of each stream, and at least one run in total.
fn combinations(state: &Cluster, accepts: impl Fn(&[Extent]) -> bool) -> Vec<[Option<Span>; STREAMS]> {
    let choices = |stream| std::iter::once(None).chain(spans(state, stream, &accepts).into_iter().map(Some));
    choices(0).flat_map(|first| choices(1).map(move |second| [first, second])).skip(1).collect()
}

/// Runs a job up to its proposal. There is no proposal if the store lacks something that the job reads.
pub(super) fn run(model: &ManifestModel, state: &mut Cluster, job: Job) -> Option<Proposal> {
    match job {
        Job::Upload => {
            state.left.uploads -= 1;
            Some(upload(model, state))
        }
        Job::Merge(spans) => {
            state.left.merges -= 1;
            merge(state, spans, false)
        }
        Job::Compact(span) => {
            state.left.compactions -= 1;
            merge(state, [Some(span), None], true)
        }
        Job::Seal(spans) => {
            state.left.seals -= 1;
            seal(model, state, spans)
        }
        Job::Unseal(stream, span) => unseal(model, state, stream, span),
    }
}

pub(super) fn upload(model: &ManifestModel, state: &mut Cluster) -> Proposal {
    let mut records = Versions::default();
    let offsets = std::array::from_fn(|stream| {
        let offset = Some(state.streams[stream].end).filter(|&end| end < model.offsets[stream])?;
        records[stream][usize::from(offset)] = Some(0);
        Some(offset)
    });
    Proposal::Upload(put(state, Content::Records(records)), offsets)
}

fn merge(state: &mut Cluster, spans: [Option<Span>; STREAMS], compacts: bool) -> Option<Proposal> {
    let mut records = Versions::default();
    let mut parts = [None, None];
    for (stream, span) in spans.into_iter().enumerate() {
        let Some((first, end)) = span else { continue };
        let mut read = Vec::new();
        for extent in state.streams[stream].within(first, end).filter(|extent| !extent.is_sealed()) {
            read.push(extent.object());
            for offset in extent.first()..extent.end() {
                let version = state.record(stream, offset, extent.object())?;
                records[stream][usize::from(offset)] = Some(version + u8::from(compacts));
            }
        }
        parts[stream] = Some(Merged { first, end, read, compacts });
    }
    Some(Proposal::Merge(put(state, Content::Records(records)), parts))
}

fn seal(model: &ManifestModel, state: &mut Cluster, spans: [Option<Span>; STREAMS]) -> Option<Proposal> {
    let mut manifests = [Vec::new(), Vec::new()];
    for (stream, span) in spans.into_iter().enumerate() {
        let Some((first, end)) = span else { continue };
        for extent in state.streams[stream].within(first, end) {
            manifests[stream].extend(state.ranges(stream, extent)?);
        }
    }
    let summaries = manifests.each_ref().map(|ranges| summarize(model, ranges));
    Some(Proposal::Seal(put(state, Content::Manifests(manifests)), summaries))
}

fn unseal(model: &ManifestModel, state: &Cluster, stream: usize, (first, end): Span) -> Option<Proposal> {
    let extent = state.streams[stream].extents.iter().find(|extent| extent.end() > first)?;
    let all = state.ranges(stream, *extent)?;
    let (before, rest) = all.split_at(all.partition_point(|range| range.first < first));
    let (ranges, after) = rest.split_at(rest.partition_point(|range| range.first < end));
    let (before, after) = (summarize(model, before), summarize(model, after));
    Some(Proposal::Unseal { stream, before, ranges: ranges.to_vec(), after })
}

/// Prepares an object, and writes it to the store.
fn put(state: &mut Cluster, content: Content) -> ObjectId {
    let id = state.objects.len() as ObjectId;
    state.objects.push(Object { status: Status::Prepared, content: Some(content) });
    id
}

/// Deletes the marked objects from the store, and removes them from the image.
pub(super) fn sweep(model: &ManifestModel, state: &mut Cluster) {
    for object in &mut state.objects {
        if matches!(object.status, Status::Marked | Status::Expired) {
            *object = Object { status: Status::Removed, content: None };
        }
    }
    // The metadata always rejects the commit of an unknown object, so forgetting the proposal only saves states.
    for proposal in state.proposals.iter_mut().filter(|_| !model.has(Bug::CommitsExpired)) {
        let is_removed = |object: ObjectId| state.objects[usize::from(object)].status == Status::Removed;
        proposal.take_if(|proposal| proposal.object().is_some_and(is_removed));
    }
}
