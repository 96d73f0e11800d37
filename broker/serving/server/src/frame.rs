//! Frames from a byte stream: a four-byte size, then that many bytes.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use aquifer_runtime::ExpectedBytes;
use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, timeout};

use crate::budget::{Claim, FrameClaim, LoginMemory, RequestMemory, SMALL_FRAME_BYTES};
use crate::config::Limits;
use crate::pace::{MIN_RATE, MIN_RATE_SMALL, MinTransferRate, TransferMonitor, Verdict};
use crate::slabs::Slabs;

/// A frame claims memory once it is complete or this much of it has arrived. Announcing a size alone claims nothing.
const BEGUN_BYTES: usize = 8 << 10;

/// A connection that is quiet holds a read buffer of this size.
const LEAST_BUFFER_BYTES: usize = 2 << 10;

/// How long a connection may be silent before it counts as quiet.
const QUIET: Duration = Duration::from_secs(1);

/// A large frame's buffer never has more than this many times the bytes that arrived for it.
const GROWTH: usize = 16;
/// For this long, a large frame wakes its reader only when a large part has arrived. After that every byte does, so that the rate of a
/// slow client can be judged.
const FAST_ARRIVAL: Duration = Duration::from_millis(100);

/// A request as it arrived, without its size.
#[derive(Debug)]
pub(crate) struct Frame {
    /// Header and body.
    pub(crate) bytes: BytesMut,
    /// The allocation holds this frame alone, so parts of it may be kept without pinning others.
    pub(crate) alone: bool,
    /// The claim on the frame's memory.
    pub(crate) claim: FrameClaim,
}

/// Why no further frame can be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    /// The socket failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The peer closed in the middle of a frame.
    #[error("the client disconnected in the middle of a request")]
    Truncated,
    /// The announced size is negative or beyond `socket.request.max.bytes`.
    #[error("invalid request size of {size} bytes: socket.request.max.bytes is {limit}")]
    Size {
        /// The announced size.
        size: i32,
        /// `socket.request.max.bytes`
        limit: usize,
    },
    /// The announced size is negative or beyond what a login may take.
    #[error(
        "invalid request size of {0} bytes before authentication: sasl.server.max.receive.size is {1}; check the client's security.protocol"
    )]
    SizeBeforeLogin(i32, usize),
    /// Nothing arrived for the idle time.
    #[error("the connection was idle for {0:?} (connections.max.idle.ms)")]
    Idle(Duration),
    /// The client stopped sending in the middle of a frame.
    #[error("the client sent part of a request and then nothing for {0:?}")]
    Stalled(Duration),
    /// A frame arrived too slowly while other connections waited for its memory.
    #[error(
        "the client sent less than {} bytes of a request in {:?} while other connections waited for request memory",
        .0.bytes,
        .0.every
    )]
    TooSlow(MinTransferRate),
}

/// Reads frames in order.
pub(crate) struct FrameReader<R> {
    reader: R,
    buffer: BytesMut,
    /// Size of the next read buffer: doubles while reads fill it, shrinks when they do not.
    room: usize,
    max_request_bytes: usize,
    idle: Duration,
    stall: Duration,
    memory: RequestMemory,
    /// Used instead of `memory` and `max_request_bytes` until the client has logged in.
    login: Option<BeforeLogin>,
    slabs: Slabs,
    expected: ExpectedBytes,
}

/// The limits on frames of a client that has not logged in.
#[derive(Debug)]
pub(crate) struct BeforeLogin {
    pub(crate) memory: LoginMemory,
    pub(crate) max_bytes: usize,
    pub(crate) address: IpAddr,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(reader: R, limits: &Limits, memory: RequestMemory, slabs: Slabs) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
            room: LEAST_BUFFER_BYTES,
            max_request_bytes: limits.max_request_bytes,
            idle: limits.idle,
            stall: limits.stall,
            memory,
            login: None,
            slabs,
            expected: ExpectedBytes::default(),
        }
    }

    /// Tells the socket through `expected` how much of a large frame is still to come.
    pub(crate) fn announcing_to(self, expected: ExpectedBytes) -> Self {
        Self { expected, ..self }
    }

    /// Applies these limits from the next frame on; `None` lifts them.
    pub(crate) fn before_login(&mut self, limits: Option<BeforeLogin>) {
        self.login = limits;
    }

    /// The next frame; `None` when the peer closed between two frames.
    pub(crate) async fn next(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some(size) = self.size().await? else { return Ok(None) };
        self.fill(size.min(BEGUN_BYTES), &FrameClaim::default()).await?;
        let whole = self.buffer.len() >= size;
        let _place = match &self.login {
            Some(login) if !whole => Some(login.memory.place_for_unfinished(login.address).await),
            _ => None,
        };
        let memory = match &self.login {
            Some(login) => login.memory.of_frame(size),
            None => self.memory.of_frame(self.api_key(size)),
        };
        let claim = memory.claim(size, whole).await;
        if size <= SMALL_FRAME_BYTES {
            self.fill(size, &claim).await?;
            return Ok(Some(Frame { bytes: self.buffer.split_to(size), alone: false, claim }));
        }
        let bytes = self.large(size, &claim).await?;
        Ok(Some(Frame { bytes, alone: true, claim }))
    }

    /// Resolves when the peer has closed the connection. It reads ahead only a little, so a close behind further requests is
    /// noticed later. Cancel-safe.
    pub(crate) async fn closed(&mut self) {
        while self.buffer.len() < BEGUN_BYTES {
            if !matches!(self.read_more(0).await, Ok(1..)) {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    async fn size(&mut self) -> Result<Option<usize>, FrameError> {
        if self.buffer.is_empty() {
            let quiet = QUIET.min(self.idle);
            let first = match timeout(quiet, self.read_more(0)).await {
                Ok(first) => first?,
                Err(_) => {
                    self.shrink();
                    let first = timeout(self.idle - quiet, self.read_more(0)).await;
                    first.map_err(|_| FrameError::Idle(self.idle))??
                }
            };
            if first == 0 {
                return Ok(None);
            }
        }
        self.fill(4, &FrameClaim::default()).await?;
        let size = self.buffer.get_i32();
        let limit = self.login.as_ref().map_or(self.max_request_bytes, |login| login.max_bytes);
        match usize::try_from(size) {
            Ok(bytes) if bytes <= limit => Ok(Some(bytes)),
            _ if self.login.is_some() => Err(FrameError::SizeBeforeLogin(size, limit)),
            _ => Err(FrameError::Size { size, limit: self.max_request_bytes }),
        }
    }

    /// The unvalidated API key of the first frame in the buffer. A frame that is too short for a key does not count as Produce.
    fn api_key(&self, size: usize) -> i16 {
        match *self.buffer {
            [high, low, ..] if size >= 2 => i16::from_be_bytes([high, low]),
            _ => -1,
        }
    }

    /// Reads until the buffer holds `wanted` bytes, which is at most the size of a small frame. `claim` is that frame's claim.
    async fn fill(&mut self, wanted: usize, claim: &FrameClaim) -> Result<(), FrameError> {
        if self.buffer.len() >= wanted {
            return Ok(());
        }
        let mut pace = TransferMonitor::new(self.stall, MIN_RATE_SMALL, Instant::now());
        loop {
            let more = some(&pace, self.read_more(wanted - self.buffer.len())).await?;
            if self.buffer.len() >= wanted {
                return Ok(());
            }
            judge(&mut pace, more, claim)?;
            if more == 0 {
                self.shrink();
            }
        }
    }

    /// Shrinks the buffer of a quiet connection to the bytes that it holds.
    fn shrink(&mut self) {
        self.room = LEAST_BUFFER_BYTES;
        if self.buffer.capacity() > LEAST_BUFFER_BYTES.max(2 * self.buffer.len()) {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
    }

    async fn read_more(&mut self, wanted: usize) -> io::Result<usize> {
        let room = self.room.max(wanted.min(4 * self.buffer.len().max(LEAST_BUFFER_BYTES)));
        self.buffer.reserve(room);
        let read = (&mut self.reader).take(room as u64).read_buf(&mut self.buffer).await?;
        if read == room {
            self.room = (room * 2).min(SMALL_FRAME_BYTES);
        } else if read < room / 4 {
            self.room = (room / 2).max(LEAST_BUFFER_BYTES);
        }
        Ok(read)
    }

    /// Reads a large frame directly into its own allocation, which `claim` covers.
    async fn large(&mut self, size: usize, claim: &FrameClaim) -> Result<BytesMut, FrameError> {
        let arrived = self.buffer.len().min(size);
        // The claim covers the whole slab.
        let slab = self.slabs.take(size);
        let mut bytes = slab.unwrap_or_else(|| BytesMut::with_capacity(size.min(arrived * GROWTH)));
        bytes.extend_from_slice(&self.buffer[..arrived]);
        self.buffer.advance(arrived);
        let mut pace = TransferMonitor::new(self.stall, MIN_RATE, Instant::now());
        let fast = timeout(FAST_ARRIVAL.min(self.stall), self.read_fast(&mut bytes, size)).await;
        self.expected.set(0);
        fast.unwrap_or(Ok(()))?;
        if bytes.len() < size && bytes.len() > arrived {
            judge(&mut pace, bytes.len() - arrived, claim)?;
        }
        while bytes.len() < size {
            let more = some(&pace, self.read_part(&mut bytes, size)).await?;
            if bytes.len() < size {
                judge(&mut pace, more, claim)?;
            }
        }
        self.slabs.hand_out(&mut bytes, size);
        // Keeps the next read small, because its bytes must be copied if the next frame is large too.
        self.room = 2 * BEGUN_BYTES;
        Ok(bytes)
    }

    /// Reads the rest of a large frame with few wake-ups. Cancel-safe.
    async fn read_fast(&mut self, bytes: &mut BytesMut, size: usize) -> Result<(), FrameError> {
        while bytes.len() < size {
            self.expected.set(size - bytes.len());
            if self.read_part(bytes, size).await? == 0 {
                return Err(FrameError::Truncated);
            }
        }
        Ok(())
    }

    /// Reads once into a large frame of `size` bytes, and never beyond its end.
    async fn read_part(&mut self, bytes: &mut BytesMut, size: usize) -> io::Result<usize> {
        if bytes.len() == bytes.capacity() {
            bytes.reserve((bytes.len() * (GROWTH - 1)).min(size - bytes.len()));
        }
        let room = bytes.capacity().min(size) - bytes.len();
        self.reader.read_buf(&mut bytes.limit(room)).await
    }
}

/// Awaits one `read` within a frame. Returns the number of bytes, or 0 if none arrive within the check interval.
async fn some(
    pace: &TransferMonitor,
    read: impl Future<Output = io::Result<usize>>,
) -> Result<usize, FrameError> {
    match timeout(pace.check_interval(), read).await {
        Ok(read) => match read? {
            0 => Err(FrameError::Truncated),
            more => Ok(more),
        },
        Err(_) => Ok(0),
    }
}

/// Records `more` received bytes, and fails if the frame has stalled or arrives too slowly.
fn judge(pace: &mut TransferMonitor, more: usize, claim: &FrameClaim) -> Result<(), FrameError> {
    match pace.judge(Instant::now(), more, claim.iter().any(Claim::is_wanted)) {
        Verdict::Continue => Ok(()),
        Verdict::Stalled => Err(FrameError::Stalled(pace.stall())),
        Verdict::TooSlow => Err(FrameError::TooSlow(pace.min_rate())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> Limits {
        Limits { max_request_bytes: 1 << 20, ..Limits::default() }
    }

    fn framed(bodies: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        for body in bodies {
            out.put_i32(i32::try_from(body.len()).expect("small"));
            out.extend_from_slice(body);
        }
        out
    }

    #[tokio::test]
    async fn frames_of_all_sizes_arrive_whole_and_in_order() {
        let large: Vec<u8> = (0..300_000u32).map(|i| i as u8).collect();
        let bytes = framed(&[b"one", &large, b"", b"three"]);
        let budget = RequestMemory::new(1 << 20);
        let mut reader = FrameReader::new(&bytes[..], &limits(), budget.clone(), Slabs::default());
        let mut seen = Vec::new();
        while let Some(frame) = reader.next().await.expect("well formed") {
            seen.push(frame.bytes.to_vec());
        }
        assert_eq!(seen, [b"one".to_vec(), large, Vec::new(), b"three".to_vec()]);
        assert_eq!(budget.claimed(), 0);
    }

    #[tokio::test]
    async fn an_announced_size_alone_takes_neither_buffer_nor_budget() {
        let (mut client, server) = tokio::io::duplex(64);
        let budget = RequestMemory::new(1 << 20);
        let mut reader = FrameReader::new(server, &limits(), budget.clone(), Slabs::default());
        tokio::io::AsyncWriteExt::write_all(&mut client, &(1i32 << 20).to_be_bytes()).await.expect("open");
        {
            let mut next = Box::pin(reader.next());
            assert!(futures::poll!(&mut next).is_pending());
        }
        assert_eq!(budget.claimed(), 0);
        assert!(reader.buffer.capacity() <= 4 * LEAST_BUFFER_BYTES);
    }

    #[tokio::test]
    async fn sizes_out_of_range_and_cut_frames_are_errors() {
        for (bytes, text) in [
            ((-1i32).to_be_bytes().to_vec(), "invalid request size of -1 bytes"),
            (i32::MAX.to_be_bytes().to_vec(), "invalid request size of 2147483647 bytes"),
            (vec![0, 0], "the client disconnected in the middle"),
            (vec![0, 0, 0, 9, 1], "the client disconnected in the middle"),
        ] {
            let mut reader =
                FrameReader::new(&bytes[..], &limits(), RequestMemory::new(1 << 20), Slabs::default());
            let error = reader.next().await.expect_err("malformed").to_string();
            assert!(error.starts_with(text), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_logins_of_one_address_do_not_delay_a_large_login_of_another() {
        let memory = LoginMemory::default();
        let bytes = framed(&[&vec![0_u8; 60_000][..]]);
        let connect = async |host: u8, sent: usize| {
            let (mut client, server) = tokio::io::duplex(sent);
            tokio::io::AsyncWriteExt::write_all(&mut client, &bytes[..sent]).await.expect("open");
            let mut reader =
                FrameReader::new(server, &limits(), RequestMemory::new(1 << 20), Slabs::default());
            let address = IpAddr::from([192, 0, 2, host]);
            reader.before_login(Some(BeforeLogin { memory: memory.clone(), max_bytes: 1 << 20, address }));
            (client, reader)
        };
        let (mut stalled, mut readers) = (Vec::new(), tokio::task::JoinSet::new());
        for _ in 0..300 {
            let (client, mut reader) = connect(1, 9_000).await;
            readers.spawn(async move { drop(reader.next().await) });
            stalled.push(client);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        let (_client, mut reader) = connect(2, bytes.len()).await;
        let frame = timeout(Duration::from_secs(1), reader.next()).await.expect("it is not delayed");
        assert_eq!(frame.expect("well formed").expect("a frame").bytes.len(), 60_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_trickles_in_gives_its_memory_to_others() {
        let memory = RequestMemory::new(1 << 20);
        let (mut client, server) = tokio::io::duplex(200_000);
        let mut slow = FrameReader::new(server, &limits(), memory.clone(), Slabs::default());
        let mut begun = vec![0; SMALL_FRAME_BYTES + 4];
        begun[..4].copy_from_slice(&(1_i32 << 20).to_be_bytes());
        tokio::io::AsyncWriteExt::write_all(&mut client, &begun).await.expect("open");
        let trickle = async {
            for _ in 0..300 {
                tokio::time::sleep(MIN_RATE.every).await;
                if tokio::io::AsyncWriteExt::write_u8(&mut client, 0).await.is_err() {
                    break;
                }
            }
        };
        let other = async {
            tokio::time::sleep(MIN_RATE.every * 100).await;
            memory.of_frame(0).claim(1 << 20, false).await
        };
        let (slow, _, _) = tokio::join!(slow.next(), trickle, other);
        assert!(matches!(slow, Err(FrameError::TooSlow(_))), "{slow:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_and_a_stalled_frame_time_out() {
        let (client, server) = tokio::io::duplex(64);
        let mut reader = FrameReader::new(server, &limits(), RequestMemory::new(1 << 20), Slabs::default());
        assert!(matches!(reader.next().await, Err(FrameError::Idle(_))));
        drop(client);
        let (mut client, server) = tokio::io::duplex(64);
        let mut reader = FrameReader::new(server, &limits(), RequestMemory::new(1 << 20), Slabs::default());
        tokio::io::AsyncWriteExt::write_all(&mut client, &[0, 0]).await.expect("open");
        assert!(matches!(reader.next().await, Err(FrameError::Stalled(_))));
    }
}
