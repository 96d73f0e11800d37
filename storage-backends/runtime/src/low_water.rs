//! Lets a reader sleep until a large part of a message has arrived.

#![expect(unsafe_code, reason = "no library wraps SO_RCVLOWAT")]

use std::io;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

use crate::forward_writes::forward_writes;

/// The reader wakes up at least once for this many bytes, so that it works while the rest of the message arrives.
const HIGHEST_MARK: usize = 256 << 10;
/// A TLS layer above the socket may already hold an incomplete record, with up to this many of the expected bytes.
const TLS_RECORD_BYTES: usize = 18 << 10;
/// A lower mark would save fewer wake-ups than its system calls cost.
const LOWEST_MARK: usize = 32 << 10;
/// The receive buffer must hold this many times the mark. A sender stops before a smaller buffer is full, and the mark is never reached.
const BUFFER_PER_MARK: usize = 4;

/// The number of bytes that the reader of a [`LowWater`] socket still needs for its current message. Clones share the number.
#[derive(Clone, Debug, Default)]
pub struct ExpectedBytes(Arc<AtomicUsize>);

impl ExpectedBytes {
    /// Applies to the following reads. With 0, any byte wakes the reader.
    ///
    /// A read does not return while only a small part of these bytes arrives, so the caller must limit its time.
    pub fn set(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    fn mark(&self) -> usize {
        match self.0.load(Ordering::Relaxed).saturating_sub(TLS_RECORD_BYTES) {
            ..LOWEST_MARK => 1,
            certain => certain.min(HIGHEST_MARK),
        }
    }
}

/// A socket whose receive low-water mark (`SO_RCVLOWAT`) follows its [`ExpectedBytes`].
///
/// Without the mark, every packet or TLS record wakes the reader, and a wake-up costs more than copying the bytes. The kernel still
/// wakes the reader when the peer closes the connection, or when the receive window is full.
#[derive(Debug)]
pub struct LowWater<S> {
    stream: S,
    expected: ExpectedBytes,
    mark: usize,
    /// The highest mark that the receive buffer allows. It is determined for the first large message.
    highest_mark: Option<usize>,
}

impl<S> LowWater<S> {
    /// Wraps `stream`. Writes pass through unchanged.
    pub fn new(stream: S, expected: ExpectedBytes) -> Self {
        Self { stream, expected, mark: 1, highest_mark: None }
    }
}

impl<S: AsRef<TcpStream>> LowWater<S> {
    fn update_mark(&mut self) -> io::Result<()> {
        let (socket, wanted) = (self.stream.as_ref(), self.expected.mark());
        if wanted > 1 && self.highest_mark.is_none() {
            // Linux grows the receive buffer to fit a mark, as far as net.ipv4.tcp_rmem allows, and keeps that size.
            set_low_water_mark(socket, BUFFER_PER_MARK * HIGHEST_MARK)?;
            self.mark = low_water_mark(socket)?;
            self.highest_mark = Some((self.mark / BUFFER_PER_MARK).max(1));
        }
        let mark = wanted.min(self.highest_mark.unwrap_or(1));
        if mark != self.mark {
            // If the new mark is already reached, Linux signals the socket at once.
            set_low_water_mark(socket, mark)?;
            self.mark = mark;
        }
        Ok(())
    }
}

impl<S: AsyncRead + AsRef<TcpStream> + Unpin> AsyncRead for LowWater<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        target: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, target);
        if polled.is_pending() {
            self.update_mark()?;
        }
        polled
    }
}

forward_writes!(LowWater);

fn set_low_water_mark(socket: &TcpStream, bytes: usize) -> io::Result<()> {
    let value = libc::c_int::try_from(bytes).map_err(io::Error::other)?;
    let (pointer, length) = ((&raw const value).cast(), size_of_val(&value) as libc::socklen_t);
    // SAFETY: the descriptor is open while `socket` lives, and the kernel only reads `value`, which outlives the call.
    match unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, pointer, length)
    } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn low_water_mark(socket: &TcpStream) -> io::Result<usize> {
    let (mut value, mut length): (libc::c_int, _) = (0, size_of::<libc::c_int>() as libc::socklen_t);
    let pointer = (&raw mut value).cast();
    // SAFETY: as in `set_low_water_mark`. The kernel writes at most `length` bytes, which is the size of `value`.
    match unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVLOWAT, pointer, &raw mut length)
    } {
        0 => usize::try_from(value).map_err(io::Error::other),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    /// A sender, and a reader that has begun to wait for 1 MB and has slept through the first 1 000 bytes.
    async fn sleeping_reader() -> (TcpStream, LowWater<TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut reader = LowWater::new(listener.accept().await.unwrap().0, ExpectedBytes::default());
        reader.expected.set(1_000_000);
        assert!(reader.read_u8().now_or_never().is_none());
        sender.write_all(&[7; 1_000]).await.unwrap();
        assert!(timeout(Duration::from_millis(100), reader.read_u8()).await.is_err());
        (sender, reader)
    }

    #[tokio::test]
    async fn the_reader_wakes_when_the_mark_is_reached() {
        let (mut sender, mut reader) = sleeping_reader().await;
        let rest = vec![7; HIGHEST_MARK];
        let (sent, read) =
            tokio::join!(timeout(PATIENCE, sender.write_all(&rest)), timeout(PATIENCE, reader.read_u8()));
        sent.unwrap().unwrap();
        assert_eq!(read.unwrap().unwrap(), 7);
    }

    #[tokio::test]
    async fn bytes_below_the_mark_are_read_once_nothing_is_expected() {
        let (_sender, mut reader) = sleeping_reader().await;
        reader.expected.set(0);
        timeout(PATIENCE, reader.read_exact(&mut [0; 1_000])).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn the_mark_stays_well_below_a_small_receive_buffer() {
        let (_sender, mut reader) = sleeping_reader().await;
        rustix::net::sockopt::set_socket_recv_buffer_size(&reader.stream, 64 << 10).unwrap();
        reader.highest_mark = None;
        reader.update_mark().unwrap();
        assert_eq!(low_water_mark(&reader.stream).unwrap(), (64 << 10) / BUFFER_PER_MARK);
    }

    #[tokio::test]
    async fn a_closed_connection_wakes_the_reader() {
        let (sender, mut reader) = sleeping_reader().await;
        drop(sender);
        let read = timeout(PATIENCE, reader.read_to_end(&mut Vec::new())).await;
        assert_eq!(read.unwrap().unwrap(), 1_000);
    }
}
