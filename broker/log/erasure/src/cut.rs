//! Rewrites the range that contains a stream's start offset without the records below that offset.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_image::{EraseStep, ErasureStage, Image};
use aquifer_partition::StartCut;
use aquifer_runtime::blocking;
use aquifer_stream::Scan;
use aquifer_tier::is_responsible;
use aquifer_types::StreamId;

use crate::{Eraser, ITEMS_PER_STEP, Result};

/// Ranges share an object until they reach this size.
const OBJECT_BYTES: u64 = 128 << 20;

/// A range that begins below the start of its stream.
struct Straddling {
    stream: StreamId,
    start: u64,
    scan: Scan,
}

pub(crate) async fn cut(eraser: &Eraser, image: Arc<Image>) -> Result {
    let (mut clean, mut group, mut result) = (Vec::new(), Vec::new(), Ok(()));
    let mut awaits_upload = false;
    for (stream, wanted) in own_streams(eraser, &image) {
        let (start, end) = image.stream(stream).map_or((u64::MAX, u64::MAX), |it| (it.start, it.end));
        // The releaser frees the sealed ranges that lie wholly below the start.
        if image.manifests(stream, 0).next().is_some_and(|oldest| oldest.summary.head.end <= start) {
            continue;
        }
        if end < wanted {
            awaits_upload = true;
            continue;
        }
        match eraser.streams.scan_at(stream, start).await {
            Ok(Some(scan)) if scan.first() < start => group.push(Straddling { stream, start, scan }),
            Ok(_) => clean.push((stream, wanted)),
            Err(error) => result = Err(error.into()),
        }
        if group.len() >= ITEMS_PER_STEP
            || group.iter().map(|it| it.scan.bytes()).sum::<u64>() >= OBJECT_BYTES
        {
            result = rewrite_group(eraser, std::mem::take(&mut group)).await.and(result);
        }
    }
    for cuts in clean.chunks(ITEMS_PER_STEP) {
        eraser.propose(EraseStep::Cut(cuts.to_vec())).await?;
    }
    result = rewrite_group(eraser, group).await.and(result);
    if awaits_upload {
        eraser.streams.flush().await?;
    }
    result
}

/// The streams that this broker has to cut, each with the offset below which the oldest erasure needs its records gone.
fn own_streams(eraser: &Eraser, image: &Image) -> BTreeMap<StreamId, u64> {
    let node = eraser.context().node;
    let is_own = |stream: StreamId| match image.stream_leader(stream).filter(|leader| image.is_live(*leader))
    {
        Some(leader) => leader == node,
        None => is_responsible(image, node, 0),
    };
    let mut streams = BTreeMap::new();
    for (_, erasure) in image.pending_erasures().filter(|(_, erasure)| erasure.stage == ErasureStage::Cutting)
    {
        for (&stream, &start) in erasure.uncut.iter().filter(|(stream, _)| is_own(**stream)) {
            streams.entry(stream).or_insert(start);
        }
    }
    streams
}

/// Rewrites ranges into one object. If that fails, each range gets its own attempt, so that a damaged one does not hold up the others.
async fn rewrite_group(eraser: &Eraser, mut group: Vec<Straddling>) -> Result {
    if group.is_empty() || eraser.streams.outage().is_some() {
        return Ok(());
    }
    let mut result = Box::pin(rewrite(eraser, &mut group)).await;
    if result.is_err() && group.len() > 1 {
        result = Ok(());
        for range in group.chunks_mut(1).take_while(|_| eraser.streams.outage().is_none()) {
            range[0].scan.rewind();
            result = Box::pin(rewrite(eraser, range)).await.and(result);
        }
    }
    result
}

async fn rewrite(eraser: &Eraser, ranges: &mut [Straddling]) -> Result {
    let mut rewrite = eraser.streams.rewrite(ranges.iter().map(|range| range.scan.bytes()).sum()).await?;
    for Straddling { start, scan, .. } in &mut *ranges {
        rewrite.begin_range(scan);
        let mut cut = StartCut::new(scan.first(), *start);
        while let Some(batches) = scan.next().await? {
            let kept;
            (cut, kept) = blocking(move || cut.pass(batches).map(|kept| (cut, kept))).await??;
            for batch in kept {
                rewrite.add(batch).await?;
            }
        }
        for batch in cut.finish() {
            rewrite.add(batch).await?;
        }
    }
    // A range that was replaced meanwhile is cut in the next round.
    let replaced = rewrite.commit_each(|_| true).await?;
    let cuts = ranges.iter().zip(replaced).filter(|(_, is_replaced)| *is_replaced);
    Ok(eraser.propose(EraseStep::Cut(cuts.map(|(range, _)| (range.stream, range.start)).collect())).await?)
}
