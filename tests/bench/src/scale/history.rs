//! Measures the metadata of a cluster that has stored a given amount of data and is still under load.

pub(super) mod build;
mod shape;

use std::fs;
use std::path::Path;

use aquifer_image::{Image, ObjectState};
use aquifer_quorum::create_from_image;
use aquifer_services::free_port;
use aquifer_types::NodeId;
use clap::Args;

use self::build::{Method, build};
use self::shape::Shape;
use super::node::{FIRST_CONTROLLER, Node, Role};
use super::table::{Column, Table};
use super::{BROKER_PARTITIONS, MIB, TERA, failed};
use crate::BenchError;

#[derive(Debug, Args)]
pub(super) struct HistoryArgs {
    /// The size of each history in TB
    #[arg(long, value_delimiter = ',', default_value = "10,100,1000")]
    terabytes: Vec<f64>,
    /// The number of brokers
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    brokers: u64,
    /// The number of partitions of each broker
    #[arg(long, default_value_t = BROKER_PARTITIONS, value_parser = clap::value_parser!(u64).range(1..=4_000))]
    partitions: u64,
}

pub(super) fn run(
    args: &HistoryArgs,
    directory: &Path,
    log: &dyn Fn(&str),
) -> Result<Vec<Table>, BenchError> {
    let mut columns = Vec::new();
    for terabytes in &args.terabytes {
        let (name, directory) = (format!("{terabytes} TB"), directory.join("nodes"));
        log(&format!("{name}: building the history"));
        let image =
            build(&Shape::new(args.brokers, args.partitions, (terabytes * TERA) as u64), Method::Shortcut)?;
        let mut column = Column::new(name.clone());
        count(&image, &mut column);

        let address = format!("127.0.0.1:{}", free_port());
        let first = Role::FirstController.directory(&directory);
        let bytes = create_from_image(&first, NodeId(FIRST_CONTROLLER), &address, &image);
        column.add("snapshot MiB", bytes.map_err(failed("write the snapshot"))? as f64 / MIB);
        let applied = image.applied();
        drop(image);

        log(&format!("{name}: starting the nodes"));
        let controller = Node::start(Role::FirstController, &directory, &address, applied)?;
        controller.report("restarted controller", &mut column)?;
        Node::start(Role::Broker, &directory, &address, applied)?.report("joining broker", &mut column)?;
        Node::start(Role::NewController, &directory, &address, applied)?
            .report("new controller", &mut column)?;
        drop(controller);
        fs::remove_dir_all(&directory).map_err(BenchError::io(format!("remove {}", directory.display())))?;
        columns.push(column);
    }
    Ok(vec![Table { title: "History".to_owned(), columns }])
}

fn count(image: &Image, column: &mut Column) {
    let terabytes = image.streams().map(|stream| stream.bytes).sum::<u64>() as f64 / TERA;
    let objects = committed_objects(image) as f64;
    column.add("TB in the metadata", terabytes);
    column.add("live objects", objects);
    column.add("live objects per TB", objects / terabytes);
    column.add("objects that await deletion", image.marked_count() as f64);
    column.add("listed ranges", image.range_count() as f64);
    column.add("manifests", image.all_manifests().len() as f64);
}

fn committed_objects(image: &Image) -> usize {
    image.objects().filter(|(_, state)| matches!(state, ObjectState::Committed { .. })).count()
}

#[cfg(test)]
mod tests {
    use aquifer_image::encode_snapshot;

    use super::*;

    #[test]
    fn the_shortcut_produces_the_metadata_of_the_full_sequence() {
        let shape = Shape {
            passes: 110,
            uploads_per_pass: 4,
            fresh_uploads: 6,
            seal_from: 4,
            manifest_ranges: 40,
            batch_ranges: 100,
            removal_delay_ms: 2_000,
            ..Shape::new(2, 12, 0)
        };
        let [full, short] =
            [Method::FullSequence, Method::Shortcut].map(|method| build(&shape, method).unwrap());
        let totals = |image: &Image| {
            image.check().unwrap();
            let streams =
                image.streams().map(|stream| (stream.end, stream.bytes, stream.records, stream.ranges));
            let manifests = image.all_manifests().map(|manifest| {
                let summary = manifest.summary;
                (manifest.stream, summary.first, summary.end, summary.bytes, summary.max_timestamp_ms)
            });
            (committed_objects(image), streams.collect::<Vec<_>>(), manifests.collect::<Vec<_>>())
        };
        assert_eq!(totals(&short), totals(&full));
        assert!(full.all_manifests().len() >= 4 * 24, "each partition has several manifests");
        assert!(full.marked_count() > 0);
        let [full, short] = [full, short].map(|image| encode_snapshot(&image).len());
        assert!(full.abs_diff(short) * 20 < full, "the snapshot has {short} bytes instead of {full}");
    }
}
