use std::sync::Arc;

use aquifer_disk::{BadBlocks, Disk};
use aquifer_runtime::{OnEnd, TaskGroup};

use crate::expected::Expected;
use crate::preallocation::Preallocator;
use crate::recovery::{self, Scan};
use crate::ring::{Files, Name, NewNames, Ring, RingFile};
use crate::roll::Control;
use crate::shared::Shared;
use crate::witness::{Reached, Witness};
use crate::writer::{NextFrame, Start, Writer};
use crate::{
    Ensemble, Identity, Lsn, Notes, OpenError, Recovered, RecoveredSegment, Wal, WalConfig, identity, repair,
};

/// A recovered WAL that does not write yet.
#[derive(Debug)]
pub struct Opened {
    /// The recovered records. Take them out with [`std::mem::take`], and serve them only after [`start`](Self::start) has returned.
    pub recovered: Recovered,
    /// Whether the directory was empty, as on a new node or after the disk was replaced or wiped. Every start
    /// reports this until it is [confirmed](Self::confirm_blank).
    pub blank: bool,
    /// The [finding](OpenError::finding) of damage in spite of which the log was opened.
    pub damage: Option<String>,
    /// The last durable notes of the previous process. [`start`](Self::start) makes changes durable.
    pub notes: Notes,
    witness: Witness,
    offloaded: u64,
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
/// ([`OpenError::NoSpace`]), and not during a write. A failed call changes no frame.
pub async fn open(config: WalConfig, disk: Arc<dyn Disk>, identity: Identity) -> Result<Opened, OpenError> {
    let bad = BadBlocks::new(disk.pool());
    let mut opened =
        recover(config, disk, identity, &bad).await.map_err(|error| error.with_read_errors(&bad))?;
    opened.damage = bad.finding().or(opened.damage);
    Ok(opened)
}

/// Reads the unreadable blocks as wrong bytes, and adds them to `bad`.
async fn recover(
    config: WalConfig,
    disk: Arc<dyn Disk>,
    identity: Identity,
    bad: &BadBlocks,
) -> Result<Opened, OpenError> {
    let listed = disk.list().await?;
    let names: Vec<_> = listed.iter().filter_map(|entry| Name::parse(&entry.name)).collect();
    let has_logs = listed.iter().any(|entry| entry.length > 0 && crate::is_log_file(&entry.name));
    let repairs = config.only_copy || config.disposable || config.accept_loss.is_some();
    let (blank, bad_identity) = match identity::check(&disk, &identity, has_logs, bad).await {
        Err(error @ OpenError::IdentityDamaged { .. }) if repairs => (false, Some(error)),
        checked => (checked?, None),
    };
    let [ready, zeroing, unusable] = open_files(&disk, &names).await?;
    let reached = Reached::read(&disk, &identity, bad).await?;
    // The caller decides whether a blank directory is a loss.
    let reached_in_metadata = if blank { None } else { config.reached };
    let expected = Expected::new(disk.path(), reached, reached_in_metadata, bad.clone());
    let masked = masked(&ready, bad);
    let scanned = recovery::scan(&masked, &identity, &expected, &config.needed).await;
    let damage = scanned.as_ref().err().or(bad_identity.as_ref()).map(OpenError::finding);
    let Scan {
        segments,
        mut live,
        mut free,
        next_lsn,
        trimmed,
        checksum,
        newest,
        recovered_bytes,
        incomplete,
    } = match scanned {
        Err(OpenError::Corrupt(first)) if repairs => {
            repair::scan(&masked, &identity, &config, &expected, *first).await?
        }
        scanned => scanned?,
    };
    debug_assert!(trimmed <= next_lsn, "both scans continue the log after its trimmed part");
    debug_assert!(live.iter().all(|file| file.end <= next_lsn), "a trim of the whole log frees all files");
    for file in live.iter_mut().map(|live| &mut live.file).chain(&mut free) {
        *file = ready.iter().find(|it| it.name == file.name).expect("the scan adds no file").clone();
    }
    let has_unreadable_copy = bad.is_within(&disk.path().join(identity::FILE), 0..u64::MAX);
    match bad_identity {
        Some(error) if newest.is_none() && !config.disposable => return Err(error),
        // The frames have the identity too.
        Some(_) => identity::rewrite(&disk, &identity).await?,
        None if blank => identity::write(&disk, &identity).await?,
        // A drive replaces a bad sector when it is written.
        None if has_unreadable_copy => identity::rewrite(&disk, &identity).await?,
        None => {}
    }
    for file in unusable {
        disk.remove(&file.name).await?;
    }
    let witness = Witness::open(&disk, &identity).await?;
    let mut files = Files { live, free, zeroing, names: NewNames::after(&names) };
    files.complete(&disk, &config).await?;
    for segment in &segments {
        let RecoveredSegment { id, records, end, verdict } = segment;
        tracing::info!(segment = id, needed = records.len(), %end, ?verdict, "recovered a WAL segment");
    }
    let recovered = Recovered { segments, incomplete: incomplete || blank || !has_logs };
    Ok(Opened {
        recovered,
        blank,
        damage,
        notes: reached.notes,
        witness,
        offloaded: if newest == Some(reached.segment) { reached.offloaded } else { 0 },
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

/// Views of the files in which unreadable blocks have wrong bytes.
pub(crate) fn masked(files: &[RingFile], bad: &BadBlocks) -> Vec<RingFile> {
    files.iter().map(|it| RingFile { name: it.name.clone(), file: bad.mask(it.file.clone()) }).collect()
}

/// Opens the files concurrently, because a restart waits for them. Returns the ready ones, those to be zeroed, and unusable ones.
pub(crate) async fn open_files(
    disk: &Arc<dyn Disk>,
    names: &[Name],
) -> Result<[Vec<RingFile>; 3], OpenError> {
    let opening = names.iter().map(async |name| {
        let name = name.to_string();
        disk.open(&name).await.map(|file| RingFile { name, file })
    });
    let files = futures::future::try_join_all(opening).await?;
    let (mut ready, mut zeroing, mut unusable) = (Vec::new(), Vec::new(), Vec::new());
    for (name, file) in names.iter().zip(files) {
        match name {
            // The file was truncated, or the process ended between creating it and setting its length.
            _ if file.length() == 0 => unusable.push(file),
            Name::Zeroing(_) if file.length() != file.file.length() => unusable.push(file),
            Name::Zeroing(_) => zeroing.push(file),
            Name::Ready(_) => ready.push(file),
        }
    }
    Ok([ready, zeroing, unusable])
}

impl Opened {
    /// The id of the newest segment, or 0. The next one must be larger.
    pub fn newest_segment(&self) -> u64 {
        self.newest.unwrap_or(0)
    }

    /// The LSN below which all records were offloaded and trimmed.
    pub fn trimmed(&self) -> Lsn {
        Lsn(self.trimmed)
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
            notes,
            mut witness,
            offloaded,
            ..
        } = self;
        if let Some(newest) = newest
            && segment <= newest
        {
            return Err(OpenError::StaleSegment { newest });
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
        shared.witness(|reached| (reached.notes, reached.offloaded) = (notes, offloaded));
        witness.write(&shared).await?;

        let (stopping, ended) = (tasks.stopping().clone(), shared.ended.clone());
        // A node whose disk has failed can acknowledge nothing, so it ends with an error.
        tasks.spawn("wal-writer", OnEnd::StopGroup, async move { writer.run(stopping).await });
        tasks.spawn("wal-witness", OnEnd::StopGroup, witness.run(shared.clone()));
        let for_preallocation = shared.clone();
        tasks.spawn("wal-preallocation", OnEnd::StopGroup, async move {
            let ended = preallocator.run(ended).await;
            ended.inspect_err(|error| for_preallocation.die(error.to_string()))
        });
        Ok(Wal::new(shared))
    }
}
