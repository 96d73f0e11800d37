//! Reads the input in batches of lines.

use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};
use tokio::time::timeout;

/// Reading stops within a line of this length, which the caller must reject.
pub(super) const MAX_LINE_BYTES: usize = 256 << 20;
/// The maximum number of records in one request.
const MOST_RECORDS: usize = 5_000;
/// The size limit of one request, well below the brokers' default `max.message.bytes`.
const MOST_BYTES: usize = 512 << 10;
/// How long a batch waits for further lines.
const LINGER: Duration = Duration::from_millis(5);

/// The lines of an input, in batches.
pub(super) struct Lines<R> {
    input: R,
    /// The incomplete next line.
    begun: Vec<u8>,
    pub(super) number: usize,
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, begun: Vec::new(), number: 0 }
    }

    /// Waits for a line, and adds the lines that follow immediately, each with its number. Returns no lines at the end of the input.
    pub(super) async fn next_batch(&mut self) -> std::io::Result<Vec<(usize, Bytes)>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < MOST_RECORDS && bytes < MOST_BYTES {
            let line = match batch.is_empty() {
                true => self.next().await?,
                false => match timeout(LINGER, self.next()).await {
                    Ok(line) => line?,
                    Err(_) => break,
                },
            };
            let Some(line) = line else { break };
            bytes += line.1.len();
            batch.push(line);
        }
        Ok(batch)
    }

    /// The next line, without its line break. Cancel-safe.
    async fn next(&mut self) -> std::io::Result<Option<(usize, Bytes)>> {
        let limit = (MAX_LINE_BYTES - self.begun.len()) as u64;
        (&mut self.input).take(limit).read_until(b'\n', &mut self.begun).await?;
        if self.begun.is_empty() {
            return Ok(None);
        }
        let mut line = std::mem::take(&mut self.begun);
        if line.last() == Some(&b'\n') {
            line.pop();
            if line.last() == Some(&b'\r') {
                line.pop();
            }
        }
        self.number += 1;
        Ok(Some((self.number, line.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_are_read_whole_and_numbered() {
        let mut lines = Lines::new(&b"a\r\n\nb"[..]);
        let batch = lines.next_batch().await.expect("readable");
        assert_eq!(batch, [(1, "a".into()), (2, "".into()), (3, "b".into())]);
        assert!(lines.next_batch().await.expect("readable").is_empty());
    }
}
