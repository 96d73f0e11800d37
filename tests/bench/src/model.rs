//! A minimal broker that only makes Produce requests durable, as a baseline for real brokers.
//!
//! It verifies each batch's checksum, and group-commits the batches with direct I/O, one write at a time. It
//! has no readable records, persistent metadata or producer state.
//!
//! ```text
//!   connection: reader ── batch ──> log: one buffer fills while the other is written and synced
//!                  └── reply, and the log's end ──> writer, in order, once the log is durable up to there
//! ```

mod answers;
mod log;

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;

use self::answers::{Answer, Topics};
use self::log::Log;
use crate::BenchError;

/// The size of the circular log file, which is zeroed first, like Aquifer's WAL.
const LOG_BYTES: u64 = 256 << 20;
const ZEROS: usize = 1 << 20;
/// No client here sends more.
const MOST_REQUEST_BYTES: usize = 100 << 20;

/// Serves on loopback until the process is killed.
#[expect(clippy::print_stderr, reason = "a program's own voice; it goes to the log beside its files")]
pub(crate) fn serve(port: u16, path: &Path) -> Result<(), BenchError> {
    let address = (Ipv4Addr::LOCALHOST, port);
    let listener = TcpListener::bind(address).map_err(BenchError::io(format!("listen on {address:?}")))?;
    let file = prepare(path).map_err(BenchError::io(format!("prepare {}", path.display())))?;
    let (log, topics) = (Arc::new(Log::new()), Arc::new(Topics::new(port)));
    let writing = Arc::clone(&log);
    start("log", move || {
        let Err(error) = writing.write(&file, LOG_BYTES);
        // No request could complete after this failure.
        eprintln!("cannot write the log: {error}");
        std::process::exit(1)
    })?;
    loop {
        let (stream, _) = listener.accept().map_err(BenchError::io("accept a connection"))?;
        let (log, topics) = (Arc::clone(&log), Arc::clone(&topics));
        start("connection", move || connection(&stream, &log, &topics))?;
    }
}

fn prepare(path: &Path) -> io::Result<File> {
    let mut file = File::create(path)?;
    let zeros = vec![0; ZEROS];
    for _ in 0..LOG_BYTES / ZEROS as u64 {
        file.write_all(&zeros)?;
    }
    file.sync_all()?;
    OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(path)
}

/// Uses a thread, which has less overhead than an async task.
#[expect(clippy::print_stderr, reason = "a program's own voice; it goes to the log beside its files")]
fn start(name: &str, work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), BenchError> {
    let told = name.to_owned();
    let work = move || {
        if let Err(error) = work() {
            eprintln!("{told}: {error}");
        }
    };
    let started = thread::Builder::new().name(name.to_owned()).spawn(work);
    started.map(drop).map_err(BenchError::io("start a thread"))
}

/// Reads requests until the client goes away.
fn connection(mut stream: &TcpStream, log: &Arc<Log>, topics: &Topics) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (sender, answers) = mpsc::channel();
    let (out, durable) = (stream.try_clone()?, Arc::clone(log));
    start("answers", move || reply(out, &answers, &durable)).map_err(io::Error::other)?;
    let mut buffer = Vec::new();
    loop {
        let mut size = [0; 4];
        if let Err(error) = stream.read_exact(&mut size) {
            return if error.kind() == io::ErrorKind::UnexpectedEof { Ok(()) } else { Err(error) };
        }
        let size = u32::from_be_bytes(size) as usize;
        if size > MOST_REQUEST_BYTES {
            return Err(io::Error::other(format!("a request of {size} bytes")));
        }
        if buffer.len() < size {
            buffer.resize(size, 0);
        }
        let request = &mut buffer[..size];
        stream.read_exact(request)?;
        let answer = topics.answer(request, log).map_err(io::Error::other)?;
        if sender.send(answer).is_err() {
            return Ok(());
        }
    }
}

/// Sends answers in order, each once the log is durable as far as it needs.
fn reply(stream: TcpStream, answers: &mpsc::Receiver<Answer>, log: &Log) -> io::Result<()> {
    let mut out = BufWriter::new(stream);
    while let Ok(first) = answers.recv() {
        let mut next = Some(first);
        while let Some(answer) = next {
            if !log.is_durable(answer.after) {
                out.flush()?;
                log.wait(answer.after);
            }
            out.write_all(&answer.frame)?;
            next = answers.try_recv().ok();
        }
        out.flush()?;
    }
    Ok(())
}
