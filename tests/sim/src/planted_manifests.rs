//! Planted bugs for manifests, header blocks and deletion: background tasks that misuse the metadata commands or the store.

use std::sync::Arc;
use std::time::Duration;

use aquifer_format::{Batch, ObjectWriter, Origin, StreamKind};
use aquifer_image::{
    CommittedRange, Extent, ManifestSplit, MergeRanges, MergedRange, NewManifest, ObjectState, Outcome,
    PrepareObjects, SealRanges, Summary, UnsealRanges, objects_read,
};
use aquifer_tier::object_key;
use bytes::Bytes;
use tokio::time::sleep;

use crate::inventory::{StoreReader, batches_of, index_of};
use crate::planted::Planted;
use crate::process::Process;
use crate::world::{World, numbered};

const INTERVAL: Duration = Duration::from_millis(300);

/// Starts the task of the planted bug, if it is one of this module.
pub(crate) fn start(world: &Arc<World>) {
    let Some(
        planted @ (Planted::SealedObjectsDeleted
        | Planted::ManifestsDeleted
        | Planted::IncompleteManifest
        | Planted::AnonymousHeaders
        | Planted::WrongRangeUnsealed),
    ) = world.scenario.planted
    else {
        return;
    };
    let held = world.clone();
    world.spawn("a planted bug", async move {
        loop {
            sleep(INTERVAL).await;
            let Some(process) = held.process(held.any_node()) else { continue };
            process.body.dead.run_until_cancelled(act(&held, &process, planted)).await;
        }
    });
}

async fn act(world: &World, process: &Process, planted: Planted) -> Option<()> {
    match planted {
        Planted::IncompleteManifest => seal_incompletely(world, process).await,
        Planted::WrongRangeUnsealed => unseal_wrong_range(world, process).await,
        Planted::AnonymousHeaders => merge_anonymously(world, process).await,
        _ => sweep(world, process, planted),
    }
}

/// Deletes objects as a sweeper would that overlooks sealed ranges, or manifests, as references.
fn sweep(world: &World, process: &Process, planted: Planted) -> Option<()> {
    let image = process.metadata.image();
    let (_, key) = numbered(&world.store.objects()).into_iter().find(|(id, _)| match planted {
        Planted::ManifestsDeleted => image.all_manifests().any(|manifest| manifest.block.object == *id),
        _ => matches!(image.object(*id), Some(ObjectState::Committed { live_ranges, sealed, .. })
            if *live_ranges == sealed.ranges),
    })?;
    world.store.remove(&key);
    Some(())
}

/// Extends a manifest by the next listed range in the image, but stores only the old list.
async fn seal_incompletely(world: &World, process: &Process) -> Option<()> {
    let image = process.metadata.image();
    let (old, summary) = image.all_manifests().find_map(|manifest| {
        let next = Extent::Listed(image.range_at(manifest.stream, manifest.summary.end)?);
        Some((*manifest, Summary::join([manifest.summary, next.summary(&image)])?))
    })?;
    let content = world.store.content(&object_key(old.block.object))?;
    let (node, broker_epoch) = (process.node, process.epoch);
    let now_ms = world.machines[&node].clock.wall_ms();
    let prepare = PrepareObjects { node, broker_epoch, count: 1, now_ms, time_limit_ms: 10_000 };
    let Outcome::ObjectsPrepared { first: object, .. } = process.metadata.propose(prepare).await.ok()? else {
        return None;
    };
    let size_bytes = content.len() as u64;
    process.body.store.put_new(&object_key(object), vec![content]).await.ok()?;
    let (position, size) = (old.block.position, old.block.size);
    let manifests = vec![NewManifest { stream: old.stream, position, size, summary }];
    let command = SealRanges { node, broker_epoch, object, size_bytes, now_ms, manifests };
    process.metadata.propose(command).await.ok().map(drop)
}

/// Moves a replayed range to an object with the same records, and with headers that have no producer id.
async fn merge_anonymously(world: &World, process: &Process) -> Option<()> {
    const PRODUCER_ID: std::ops::Range<usize> = 43..51;
    let (image, keys) = (process.metadata.image(), numbered(&world.store.objects()));
    let CommittedRange { stream, first, end, object: source, .. } = image
        .streams()
        .flat_map(|stream| image.replayed_ranges(stream))
        .find(|range| keys.contains_key(&range.object))?;
    let content = world.store.content(&keys[&source])?;
    let index = index_of(&content).ok()?;
    let batches = batches_of(&content, &index, stream.get()).ok()?;
    let (node, broker_epoch) = (process.node, process.epoch);
    let now_ms = world.machines[&node].clock.wall_ms();
    let prepare = PrepareObjects { node, broker_epoch, count: 1, now_ms, time_limit_ms: 10_000 };
    let Outcome::ObjectsPrepared { first: object, .. } = process.metadata.propose(prepare).await.ok()? else {
        return None;
    };
    let [right, wrong] = [0..0, PRODUCER_ID].map(|erased| {
        let origin = Origin { object: object.get(), ..index.origin };
        let mut writer = ObjectWriter::new(origin).with_headers([(stream.get(), 0)].into(), false);
        for batch in &batches {
            let mut payload = batch.payload.to_vec();
            payload[erased.clone()].fill(0xff);
            writer.add(
                StreamKind::Data,
                stream.get(),
                Batch { payload: Bytes::from(payload).into(), ..*batch },
            );
        }
        Bytes::from(writer.finish().parts.into_iter().map(Bytes::from).collect::<Vec<_>>().concat())
    });
    let headers = index_of(&wrong).ok()?.headers[0].position as usize;
    process
        .body
        .store
        .put_new(&object_key(object), vec![right.slice(..headers), wrong.slice(headers..)])
        .await
        .ok()?;
    let ranges = vec![MergedRange { stream, first, end, read: objects_read([source]), kept: None }];
    let size_bytes = wrong.len() as u64;
    let command = MergeRanges { node, broker_epoch, object, size_bytes, now_ms, ranges, index_bytes: 0 };
    process.metadata.propose(command).await.ok().map(drop)
}

/// Unseals the last range of a manifest with the object of another sealed range, and adjusts the digest of the rest to match.
async fn unseal_wrong_range(world: &World, process: &Process) -> Option<()> {
    let image = process.metadata.image();
    let inventory = StoreReader::default().inventory(&image, &world.store).ok()?;
    let split = image.all_manifests().find_map(|manifest| {
        let offsets = manifest.summary.first..manifest.summary.end;
        let ranges = inventory[&manifest.stream].iter().map(|item| item.range);
        let ranges: Vec<_> = ranges.filter(|range| offsets.contains(&range.first)).collect();
        let (last, others) = ranges.split_last()?;
        let wrong =
            CommittedRange { object: others.iter().find(|it| it.bytes >= last.bytes)?.object, ..*last };
        let mut before = ManifestSplit::new(&ranges, others.len()..ranges.len()).before?;
        before.digest = manifest.summary.digest.wrapping_sub(Summary::of(&wrong).digest);
        Some(ManifestSplit { before: Some(before), ranges: vec![wrong], after: None })
    })?;
    let (node, broker_epoch) = (process.node, process.epoch);
    let now_ms = world.machines[&node].clock.wall_ms();
    let command = UnsealRanges { node, broker_epoch, now_ms, splits: vec![split] };
    process.metadata.propose(command).await.ok().map(drop)
}
