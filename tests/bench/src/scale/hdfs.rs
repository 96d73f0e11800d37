//! The transfers of a broker on a real HDFS, beside Hadoop's own client.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use aquifer_objects::{Store, StoreError, StoreOptions};
use aquifer_runtime::{Clock, Random};
use aquifer_services::Hdfs;
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};

use super::table::{Column, Table};
use super::{GIGA, MEGA, failed};
use crate::BenchError;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/java/Files.java");
/// The default size of an upload, of a consumer's read, and the default number of concurrent uploads.
const OBJECT_BYTES: usize = 32 << 20;
const PIECE_BYTES: usize = 4 << 20;
const CONCURRENT: usize = 4;
const TASKS: [&str; 3] = ["upload", "replay", "merge"];
/// The NameNode's metrics are a second old at most.
const METRICS_LAG: Duration = Duration::from_millis(1_200);

#[derive(Debug, Args)]
pub(super) struct HdfsArgs {
    /// The number of objects of 32 MiB
    #[arg(long, default_value_t = 16)]
    objects: usize,
    /// How often each task is measured after a round that warms up the JVMs; the table shows medians
    #[arg(long, default_value_t = 3)]
    repeats: usize,
}

pub(super) fn run(args: &HdfsArgs, log: &dyn Fn(&str)) -> Result<Vec<Table>, BenchError> {
    let runtime = tokio::runtime::Runtime::new().map_err(BenchError::io("start a runtime"))?;
    runtime.block_on(async {
        let hdfs = Hdfs::start_for_benchmark(5).await?;
        hdfs.change("/", "ENABLEECPOLICY&ecpolicy=RS-3-2-1024k").await;
        hdfs.change("/coded", "MKDIRS").await;
        hdfs.change("/coded", "SETECPOLICY&ecpolicy=RS-3-2-1024k").await;
        let mut command = hdfs.client(Path::new(SOURCE));
        command.args([args.objects, OBJECT_BYTES, PIECE_BYTES, CONCURRENT].map(|number| number.to_string()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        // The JVM ends when its input is closed.
        let mut hadoop = command.spawn().map_err(BenchError::io("start java"))?;
        let mut tables = Vec::new();
        for (title, root) in [("Three replicas", "/replicated"), ("RS-3-2-1024k", "/coded")] {
            log(&format!("measuring {title}"));
            tables.push(Table {
                title: title.to_owned(),
                columns: compare(args, &hdfs, &mut hadoop, root).await?,
            });
        }
        hadoop.wait().map_err(BenchError::io("wait for java"))?;
        Ok(tables)
    })
}

async fn compare(
    args: &HdfsArgs,
    hdfs: &Hdfs,
    hadoop: &mut Child,
    root: &str,
) -> Result<Vec<Column>, BenchError> {
    let (url, options) = (format!("hdfs://{}{root}", hdfs.address()), StoreOptions::default());
    let store = aquifer_objects::open(&url, &options, Clock::system(), Random::seeded(1)).await;
    let store = store.map_err(failed("open the store"))?;
    let requests = async || {
        sleep(METRICS_LAG).await;
        hdfs.client_requests()
            .await
            .ok_or_else(|| BenchError::Wrong("the NameNode has no metrics".to_owned()))
    };
    let (bytes, mut before) = ((args.objects * OBJECT_BYTES) as f64, requests().await?);
    let mut runs: [[Vec<(f64, f64)>; TASKS.len()]; 2] = Default::default();
    for round in 0..=args.repeats {
        for (number, task) in TASKS.into_iter().enumerate() {
            for (client, runs) in runs.iter_mut().enumerate() {
                let begun = Instant::now();
                match (client, task) {
                    (0, _) => {
                        perform(&store, task, round, args.objects).await.map_err(failed("use the store"))?;
                    }
                    (_, "upload") => order(hadoop, &format!("{task} {root}/hadoop-{round}"))?,
                    // Both clients read the same files.
                    _ => order(hadoop, &format!("{task} {root}/{round}"))?,
                }
                let rate = bytes / MEGA / begun.elapsed().as_secs_f64();
                let after = requests().await?;
                let per_gb = (after - std::mem::replace(&mut before, after)) as f64 / (bytes / GIGA);
                runs[number].extend((round > 0).then_some((rate, per_gb)));
            }
        }
        for directory in [format!("{root}/{round}"), format!("{root}/hadoop-{round}")] {
            order(hadoop, &format!("delete {directory}"))?;
        }
        before = requests().await?;
    }
    let column = |(name, runs): (&str, [Vec<(f64, f64)>; TASKS.len()])| {
        let mut column = Column::new(name);
        for (task, mut runs) in TASKS.into_iter().zip(runs) {
            runs.sort_by(|a, b| a.0.total_cmp(&b.0));
            if let Some((rate, per_gb)) = runs.get(runs.len() / 2) {
                column.add(format!("{task}, MB/s"), *rate);
                column.add(format!("{task}, NameNode requests per GB"), per_gb.round());
            }
        }
        column
    };
    Ok(["Aquifer", "Hadoop"].into_iter().zip(runs).map(column).collect())
}

fn order(hadoop: &mut Child, line: &str) -> Result<(), BenchError> {
    let (input, output) = hadoop.stdin.as_mut().zip(hadoop.stdout.as_mut()).expect("both are piped");
    let mut answer = String::new();
    let answered = writeln!(input, "{line}").and_then(|()| BufReader::new(output).read_line(&mut answer));
    match answered.map_err(BenchError::io("run Hadoop's client"))? {
        0 => Err(BenchError::Client(format!("Hadoop's client failed at '{line}'"))),
        _ => Ok(()),
    }
}

async fn perform(store: &Store, task: &str, round: usize, objects: usize) -> Result<(), StoreError> {
    const PIECES: usize = OBJECT_BYTES / PIECE_BYTES;
    let keys = (0..objects).map(|number| format!("{round}/{number}"));
    if task == "merge" {
        let mut sources: Vec<_> = keys.map(|key| store.download(&key, 0..OBJECT_BYTES as u64)).collect();
        let mut merged =
            store.background_upload(&format!("{round}/merged"), (objects * OBJECT_BYTES) as u64).await?;
        for turn in 0..PIECES * objects {
            let (piece, drained) = tokio::join!(sources[turn % objects].read(PIECE_BYTES), merged.drain());
            merged.write(drained.and(piece)?).await?;
        }
        return merged.finish().await;
    }
    let piece = &Bytes::from(vec![7; PIECE_BYTES]);
    let transfer = async |key: String| {
        if task == "upload" {
            return store.put_new(&key, vec![piece.clone(); PIECES]).await;
        }
        for start in (0..OBJECT_BYTES as u64).step_by(PIECE_BYTES) {
            store.get_range(&key, start..start + PIECE_BYTES as u64).await?;
        }
        Ok(())
    };
    stream::iter(keys).map(transfer).buffer_unordered(CONCURRENT).try_collect().await
}
