/// A planted bug, which disables one rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bug {
    /// A roll closes a segment by one entry and opens the next by another.
    RollsInTwoEntries,
    /// The next segment begins at the end of the written records, not where the previous segment was closed.
    ResumesAtLogEnd,
    /// Consumers see records that are only on the owner's disk.
    ShowsUncommitted,
    /// A restarted process serves before the segments of its predecessor are ended.
    ServesBeforeItsTail,
    /// A commit need not continue the stream.
    OffloadsUncompared,
    /// A commit from a fenced or replaced process is accepted.
    OffloadsUnderAnOldEpoch,
    /// The WAL is trimmed once the object is in the store.
    TrimsAfterPut,
    /// The WAL is trimmed up to the high watermark, on the assumption that mirrors have the records.
    TrimsBelowHighWatermark,
    /// Fencing a broker immediately reassigns its partitions.
    LeadsOnceFenced,
    /// A takeover covers only the newest abandoned segment instead of all of them.
    TakesOverNewestOnly,
    /// A hand-over is not compared with the committed end.
    HandsOverUncompared,
    /// Producers are admitted again although a hand-over may still take effect.
    ResumesWhileUnsettled,
    /// A takeover moves partitions although their owner came back meanwhile.
    MovesFromTheLiving,
    /// A part of a takeover is committed although its segments have ended.
    CommitsLatePart,
    /// A recoverer ends the segments without waiting for the commits of its parts.
    EndsBeforeItsParts,
}
