//! Read buffering for a consumer that issues small reads.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use crate::forward_writes::forward_writes;

/// The size of one read. The buffer fits into a processor's second-level cache.
const BUFFER_BYTES: usize = 128 << 10;

/// Reads a stream in large portions while much is arriving.
///
/// `rustls` reads 4 KiB at a time, which makes five system calls for each TLS record. Unlike a `BufReader`, this reader has a buffer
/// only while bytes are flowing, so an idle connection takes no memory.
#[derive(Debug)]
pub struct ReadAhead<S> {
    stream: S,
    buffer: Vec<u8>,
    /// How many bytes of `buffer` the caller has received.
    taken: usize,
    /// Whether the last read was as large as the caller allowed, so that more is likely to follow.
    is_busy: bool,
}

impl<S> ReadAhead<S> {
    /// Wraps `stream`. Writes pass through unchanged.
    pub fn new(stream: S) -> Self {
        Self { stream, buffer: Vec::new(), taken: 0, is_busy: false }
    }
}

impl<S: AsyncRead + Unpin> ReadAhead<S> {
    fn poll_fill(&mut self, context: &mut Context<'_>, wanted: usize) -> Poll<io::Result<()>> {
        self.taken = 0;
        self.buffer.clear();
        self.buffer.reserve_exact(BUFFER_BYTES);
        let Poll::Ready(read) = pin!(self.stream.read_buf(&mut self.buffer)).poll(context) else {
            self.buffer = Vec::new();
            return Poll::Pending;
        };
        self.is_busy = read? >= wanted;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        target: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.taken == this.buffer.len() {
            if !this.is_busy {
                (this.buffer, this.taken) = (Vec::new(), 0);
                ready!(Pin::new(&mut this.stream).poll_read(context, target))?;
                this.is_busy = target.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            ready!(this.poll_fill(context, target.remaining()))?;
        }
        let unread = &this.buffer[this.taken..];
        let count = unread.len().min(target.remaining());
        target.put_slice(&unread[..count]);
        this.taken += count;
        Poll::Ready(Ok(()))
    }
}

forward_writes!(ReadAhead);

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    /// Counts the reads of a slice.
    struct Counted<'a>(&'a [u8], usize);

    impl AsyncRead for Counted<'_> {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            target: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            self.1 += 1;
            Pin::new(&mut self.0).poll_read(context, target)
        }
    }

    #[tokio::test]
    async fn small_reads_of_a_long_stream_become_few_large_ones() {
        let sent: Vec<u8> = (0..1_000_003_u32).map(|at| (at % 251) as u8).collect();
        let mut reader = ReadAhead::new(Counted(&sent, 0));
        let (mut received, mut portion) = (Vec::new(), [0; 4096]);
        while let count @ 1.. = reader.read(&mut portion).await.unwrap() {
            received.extend_from_slice(&portion[..count]);
        }
        assert!(received == sent);
        assert_eq!(reader.stream.1, 1 + sent.len().div_ceil(BUFFER_BYTES) + 1);
    }

    #[tokio::test]
    async fn a_waiting_reader_has_no_buffer() {
        let (mut sender, receiver) = duplex(1 << 20);
        let (mut reader, mut portion) = (ReadAhead::new(receiver), [0; 4096]);
        for length in [10, 4_096, 4_097, 50_000, 10, 10] {
            sender.write_all(&vec![7; length]).await.unwrap();
            let mut received = 0;
            while let Some(count) = reader.read(&mut portion).now_or_never() {
                received += count.unwrap();
            }
            assert_eq!((received, reader.buffer.capacity()), (length, 0));
        }
    }
}
