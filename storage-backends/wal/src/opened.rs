use std::sync::Arc;

use aquifer_disk::{BLOCK, Disk};
use aquifer_runtime::{OnEnd, TaskGroup};

use crate::preallocation::Preallocator;
use crate::recovery::{self, Accepted, Scan};
use crate::ring::{Files, Name, NewNames, Ring, RingFile};
use crate::roll::Control;
use crate::shared::Shared;
use crate::writer::{NextFrame, Start, Writer};
use crate::{
    Absence, Ensemble, Identity, Lsn, OpenError, Recovered, RecoveredSegment, Wal, WalConfig, identity,
};

/// A recovered WAL that does not write yet.
#[derive(Debug)]
pub struct Opened {
    /// The recovered records. Take them out with [`std::mem::take`], and serve them only after [`start`](Self::start) has returned.
    pub recovered: Recovered,
    /// Whether the directory was empty, as on a new node or after the disk was replaced or wiped. Every start
    /// reports this until it is [confirmed](Self::confirm_blank).
    pub blank: bool,
    /// Whether it is blank and was not confirmed.
    unconfirmed: bool,
    config: WalConfig,
    disk: Arc<dyn Disk>,
    identity: Identity,
    files: Files,
    next_lsn: u64,
    trimmed: u64,
    checksum: u32,
    recovered_bytes: u64,
    newest: Option<u64>,
}

/// Opens a WAL's directory, and reads all files that are not trimmed. Keeps the records in memory that `config.needed` selects, with
/// their frames.
///
/// A blank directory is initialised. Space for `config.capacity_bytes` is reserved now, so that a disk that is too small is an error here
/// ([`OpenError::NoSpace`]), and not during a write.
pub async fn open(config: WalConfig, disk: Arc<dyn Disk>, identity: Identity) -> Result<Opened, OpenError> {
    let mut names = Vec::new();
    for entry in disk.list().await? {
        match Name::parse(&entry.name) {
            // The process ended between creating the file and setting its length.
            Some(Name::Zeroing(_)) if entry.length < BLOCK as u64 => disk.remove(&entry.name).await?,
            name => names.extend(name),
        }
    }
    let blank = identity::check(&disk, &identity, !names.is_empty()).await?;
    if blank {
        identity::write(&disk, &identity).await?;
    }
    // Open the files concurrently, because a restart waits for them.
    let opening = names.iter().map(async |name| {
        let name = name.to_string();
        disk.open(&name).await.map(|file| RingFile { name, file })
    });
    let files = futures::future::try_join_all(opening).await?;
    let (mut ready, mut zeroing) = (Vec::new(), Vec::new());
    for (name, file) in names.iter().zip(files) {
        match name {
            Name::Ready(_) => ready.push(file),
            Name::Zeroing(_) => zeroing.push(file),
        }
    }
    let Scan { segments, live, free, next_lsn, trimmed, checksum, newest, recovered_bytes, absence } =
        recovery::scan(ready, &identity, Accepted::of(&config), &config.needed).await?;
    let mut files = Files { live, free, zeroing, names: NewNames::after(&names) };
    files.complete(&disk, &config).await?;
    for segment in &segments {
        let RecoveredSegment { id, records, end, verdict } = segment;
        tracing::info!(segment = id, needed = records.len(), %end, ?verdict, "recovered a WAL segment");
    }
    let absence = if blank || names.is_empty() { Absence::Unknown } else { absence };
    let recovered = Recovered { segments, absence };
    Ok(Opened {
        recovered,
        blank,
        unconfirmed: blank,
        config,
        disk,
        identity,
        files,
        next_lsn,
        trimmed,
        checksum,
        recovered_bytes,
        newest,
    })
}

impl Opened {
    /// The id of the newest segment, or 0. The next one must be larger.
    pub fn newest_segment(&self) -> u64 {
        self.newest.unwrap_or(0)
    }

    /// Drops all recovered records, as they are offloaded. The next LSN is `base`, or the end of the log if that is larger.
    pub fn discard(&mut self, base: Lsn) {
        self.recovered = Recovered::default();
        self.recovered_bytes = 0;
        self.next_lsn = self.next_lsn.max(base.0);
        self.trimmed = self.next_lsn;
    }

    /// Confirms that a blank directory is expected, so that later starts do not find it blank. To be called before any segment in it
    /// becomes known.
    pub async fn confirm_blank(&mut self) -> Result<(), OpenError> {
        if self.unconfirmed {
            identity::confirm(&self.disk).await?;
            self.unconfirmed = false;
        }
        Ok(())
    }

    /// Begins a segment, and returns the running log. Recovered records stay on disk until they are trimmed.
    ///
    /// Recovered records count as durable once this returns. Some of them were never acknowledged, and a recovery before that could still
    /// drop them: the first frame of the new segment fixes where the last one ends.
    ///
    /// `segment` is an id from the metadata quorum, a raft log index, which grows. The writer's task calls `sink` with the tags of
    /// committed records, in LSN order and before it wakes the waiters of [`Wal::committed`]. It must be quick. Tags that it leaves in
    /// the vector are dropped.
    ///
    /// The writer is a task of `tasks`. It ends when the group stops or at [`Wal::close`], after it has written all appended records.
    pub async fn start<T: Send + 'static>(
        self,
        segment: u64,
        sink: impl FnMut(&mut Vec<T>) + Send + 'static,
        tasks: &TaskGroup,
    ) -> Result<Wal<T>, OpenError> {
        self.start_with(segment, Ensemble::alone(), sink, tasks).await
    }

    /// The same with mirrors. Records count as durable once enough copies of `ensemble` have them.
    pub async fn start_with<T: Send + 'static>(
        mut self,
        segment: u64,
        ensemble: Ensemble,
        sink: impl FnMut(&mut Vec<T>) + Send + 'static,
        tasks: &TaskGroup,
    ) -> Result<Wal<T>, OpenError> {
        self.confirm_blank().await?;
        let Self {
            recovered_bytes,
            config,
            disk,
            identity,
            mut files,
            next_lsn,
            trimmed,
            checksum,
            newest,
            ..
        } = self;
        if let Some(newest) = newest
            && segment <= newest
        {
            return Err(OpenError::StaleSegment { segment, newest });
        }
        let (zeroing, names) = (std::mem::take(&mut files.zeroing), std::mem::take(&mut files.names));
        let zeroing_bytes = zeroing.iter().map(RingFile::length).sum();
        let (control, commands) = Control::new();
        let (capacity, file) = (config.capacity_bytes, config.ring_file_bytes());
        let shared = Arc::new(Shared::new(next_lsn, trimmed, capacity, file, control));
        shared.recovered(next_lsn, recovered_bytes);
        let ring = Ring::new(files, zeroing_bytes, &config);
        let (preallocator, zeroed, file_requests) =
            Preallocator::new(disk.clone(), zeroing, names, config.zeroing_bytes_per_second);
        let next_frame =
            NextFrame { identity, segment, sequence: 0, lsn: next_lsn, touched: next_lsn, checksum, trimmed };
        let pool = disk.pool().clone();
        let start = Start {
            shared: shared.clone(),
            ring,
            pool,
            next_frame,
            ensemble,
            commands,
            zeroed,
            file_requests,
        };
        let mut writer = Writer::new(start, sink, &config);
        writer.begin().await?;

        let (stopping, ended) = (tasks.stopping().clone(), shared.ended.clone());
        // A node whose disk has failed can acknowledge nothing, so it ends with an error.
        tasks.spawn("wal-writer", OnEnd::StopGroup, async move { writer.run(stopping).await });
        let for_preallocation = shared.clone();
        tasks.spawn("wal-preallocation", OnEnd::StopGroup, async move {
            let ended = preallocator.run(ended).await;
            ended.inspect_err(|error| for_preallocation.die(error.to_string()))
        });
        Ok(Wal::new(shared))
    }
}
