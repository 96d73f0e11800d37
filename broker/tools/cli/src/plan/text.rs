//! A plan as text.

use aquifer_planner::units::{DAY, GIB, MIB, duration, number, rate, size};
use aquifer_planner::{Alternative, CacheConflict, Limit, Plan, Resource, Site, StoreKind, System};

use super::Report;
use super::measure::Measurement;
use crate::table::{Table, cell};

/// A limit is out of reach if the load would have to grow by this factor.
const FAR: f64 = 1000.0;
const LARGER_BUDGETS: &str = "Add brokers, or use hosts with more cores and memory.";
const FEWER_RANGES: &str = "Write to fewer partitions, set store.offload.bytes above the upload size of this plan, or divide the load between several clusters.";

pub(super) fn render(Report { site, measured, plan, .. }: &Report) -> String {
    let sections = [
        Some(summary(site, plan)),
        measured.as_ref().map(measurement),
        Some(load(site)),
        Some(brokers(site, plan)),
        Some(disk_cache(plan)),
        Some(store(site, plan)),
        Some(metadata(site, plan)),
        Some(limits(plan)),
        Some(comparison(site, plan)),
        Some(settings(plan)),
    ];
    sections.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

fn section(title: &str, rows: impl IntoIterator<Item = (&'static str, String)>) -> String {
    let lines = rows.into_iter().map(|(label, text)| format!("  {label:<14}{text}\n"));
    format!("{title}\n{}", lines.collect::<String>())
}

fn summary(site: &Site, plan: &Plan) -> String {
    let hosts = hosts(plan.brokers);
    let raw = size(plan.store_raw_bytes);
    let mut text = match plan.fits() {
        true => format!("This load fits on {hosts}, with {raw} of raw capacity in the object store.\n"),
        false => format!("This load does not fit on {hosts}; see Limits.\n"),
    };
    if let Some(conflict) = &plan.disk_cache.conflict {
        text += &cache_conflict(plan, conflict);
    }
    if site.brokers.is_some_and(|brokers| brokers < 3) {
        text += "With fewer than 3 hosts, the cluster does not survive the loss of a host.\n";
    }
    text
}

fn cache_conflict(
    plan: &Plan,
    CacheConflict { brokers, limit, brokers_with_cache }: &CacheConflict,
) -> String {
    let (name, amount, _) = describe(limit.resource);
    let (needed, usable) = (amount(limit.needed), amount(limit.usable));
    let advice = match (plan.disk_cache.bytes > 0.0, brokers_with_cache) {
        (true, _) => "To disable the cache, set cache.disk.bytes=0.".to_owned(),
        (false, None) => "This plan therefore sets cache.disk.bytes=0.".to_owned(),
        (false, Some(more)) => {
            format!(
                "This plan therefore sets cache.disk.bytes=0. With the cache, the load needs {more} hosts."
            )
        }
    };
    format!(
        "With the disk cache, {} would exceed the {name}: {needed} is needed, and {usable} is usable.\n{advice}\n",
        hosts(*brokers)
    )
}

fn hosts(count: u32) -> String {
    if count == 1 { "1 host".to_owned() } else { format!("{count} hosts") }
}

fn measurement(measured: &Measurement) -> String {
    let Measurement { brokers, topics, partitions, .. } = measured;
    let rows = [
        ("Cluster", format!("brokers: {brokers}, topics: {topics}, partitions: {partitions}")),
        ("Stored now", format!("{}, without replicas", size(measured.stored_bytes))),
    ];
    let caveats = measured.caveats.iter().map(|caveat| ("Note", caveat.clone()));
    section(&format!("Measured for {}", duration(measured.seconds)), rows.into_iter().chain(caveats))
}

fn load(Site { load, .. }: &Site) -> String {
    let average = load.write_bytes_per_second;
    let age = load.age_seconds.map(|age| format!("; the cluster is {} old", duration(age)));
    let rows = [
        (
            "Writes",
            format!(
                "{} ({} a day), {} at the peak",
                rate(average),
                size(average * DAY),
                rate(average * load.peak)
            ),
        ),
        ("Retention", duration(load.retention_seconds) + &age.unwrap_or_default()),
        ("Partitions", number(load.partitions.into())),
        (
            "Readers",
            format!("{}, of which {} read from the store", number(load.readers), number(load.late_readers)),
        ),
    ];
    section("Load", rows)
}

fn brokers(Site { host, load, .. }: &Site, plan: &Plan) -> String {
    let each = |total: f64| rate(total / f64::from(plan.brokers));
    let (cache, cached) = (gib(plan.memory.log_cache_bytes), duration(plan.memory.log_cache_seconds));
    let link = number(host.network_bytes_per_second * 8.0 / 1e9);
    let (wal, worn) = (gib(plan.wal_bytes), plan.drive_bytes_per_day);
    let (sent, received) = (each(plan.flow.sent_bytes_per_second), each(plan.flow.received_bytes_per_second));
    let written = plan.flow.wal_bytes_per_second + plan.flow.cache_written_bytes_per_second;
    let (used, rated) = (number(worn / host.drive_bytes), number(host.drive_writes_per_day));
    let rows = [
        (
            "Hardware",
            format!("{} cores, {link} Gbit/s, a WAL drive of {}", host.cores, size(host.drive_bytes)),
        ),
        (
            "Memory",
            format!("{}, including a log cache of {cache} for {cached} at the peak", gib(plan.memory_bytes)),
        ),
        ("WAL", format!("{wal}, a mirror log of {wal}, and a spool of {}", size(plan.spool_bytes))),
        (
            "Copies",
            format!(
                "each byte is written to the drives of the cluster {} times, including padding",
                number(written / load.write_bytes_per_second)
            ),
        ),
        (
            "Drive wear",
            format!("{} a day, which is {used} of the rated {rated} drive writes per day", size(worn)),
        ),
        ("Network", format!("{sent} sent and {received} received, on average")),
    ];
    section("Each broker", rows)
}

fn disk_cache(Plan { disk_cache: cache, memory, flow, .. }: &Plan) -> String {
    if cache.bytes <= 0.0 {
        return section("Disk cache", [("Size", "0; merges and replays read from the store".to_owned())]);
    }
    let saved = rate(flow.cache_saved_bytes_per_second);
    let rows = [
        (
            "Size",
            format!(
                "{} while the spool is empty, for the last {}",
                size(cache.bytes),
                duration(cache.seconds)
            ),
        ),
        ("Drive wear", format!("{} a day", size(cache.drive_bytes_per_day))),
        ("Memory", format!("up to {}", gib(memory.disk_cache_bytes))),
        ("Saves", format!("{saved} of store reads for the cluster's merges, and the replays of that period")),
    ];
    section("Disk cache of each broker (included above)", rows)
}

fn store(Site { store, tuning, .. }: &Site, plan: &Plan) -> String {
    let Plan { flow, .. } = plan;
    let (stored, raw) = (size(flow.stored_bytes), size(plan.store_raw_bytes));
    let (overhead, fill) = (number(store.overhead), number(store.fill * 100.0));
    let (written, read) = (rate(flow.store_written_bytes_per_second), rate(flow.store_read_bytes_per_second));
    let requests = flow.requests_per_second;
    let [writes, reads, deletes] = [requests.write, requests.read, requests.delete].map(number);
    let outage = match plan.spool_bytes > 0.0 {
        true => format!("the spools bridge {} at the average rate", duration(plan.outage_seconds)),
        false => "none can be bridged, because the WAL drive has no space for a spool".to_owned(),
    };
    let merges =
        if flow.rewrites > 0.0 { "including merges" } else { "without merges: each record is written once" };
    let kept = match tuning.keep_ms > 0.0 {
        true => {
            format!("{} of these objects, for {}", size(flow.kept_bytes), duration(tuning.keep_ms / 1000.0))
        }
        false => "none on a schedule; to see their cost, add --set store.journal.keep.ms=MS".to_owned(),
    };
    let rows = [
        (
            "Capacity",
            format!("{stored} of objects; {raw} raw, with an overhead of {overhead} and {fill} % full"),
        ),
        ("Kept points", kept),
        ("Traffic", format!("{written} written and {read} read, {merges}")),
        ("Requests", format!("{writes} writes, {reads} reads and {deletes} deletions per second")),
        (
            "Objects",
            format!(
                "{}; old records are in objects of {}",
                number(flow.objects.ceil()),
                size(flow.object_bytes)
            ),
        ),
        ("Outage", outage),
    ];
    let namenode = plan.namenode.map(|it| {
        let [files, blocks, directories] = [it.files, it.blocks, it.directories].map(|it| number(it.ceil()));
        ("NameNode", format!("{files} files, {blocks} blocks and {directories} directories"))
    });
    let kind = match store.kind {
        StoreKind::S3 => "S3",
        StoreKind::Hdfs => "HDFS",
        StoreKind::File => "shared directory",
    };
    section(&format!("Object store ({kind})"), rows.into_iter().chain(namenode))
}

fn metadata(site: &Site, Plan { metadata, memory, .. }: &Plan) -> String {
    let how = if site.tuning.is_upload_size_fixed { "fixed by" } else { "sized automatically, as with" };
    let (broker, controller) = (number(metadata.broker_cores), number(metadata.controller_cores));
    let (feed, written) = (rate(metadata.feed_bytes_per_second), size(metadata.drive_bytes_per_day));
    let rows = [
        ("Uploads", format!("{how} store.offload.bytes={:.0}MiB", metadata.upload_bytes / MIB)),
        ("Ranges", format!("{} per second", number(metadata.ranges_per_second))),
        ("Each node", format!("{broker} cores and {} of memory", size(memory.metadata_bytes))),
        ("Controller", format!("{controller} cores, {feed} sent, and {written} written a day")),
    ];
    section("Metadata, on average", rows)
}

/// The name of a resource, how to write an amount of it, and how to get more of it.
fn describe(resource: Resource) -> (&'static str, fn(f64) -> String, &'static str) {
    match resource {
        Resource::Network => ("network link", rate, "Add brokers, or use faster links."),
        Resource::Cpu => ("CPU cores", number, "Add brokers or cores."),
        Resource::DriveSpeed => ("WAL drive speed", rate, "Add brokers, or use faster drives."),
        Resource::DriveEndurance => {
            ("WAL drive endurance", daily, "Use larger drives, or add brokers and partitions.")
        }
        Resource::BrokerThroughput => ("writes to one broker", rate, "Add brokers and partitions."),
        Resource::BrokerPartitions => ("partitions per broker", number, "Add brokers."),
        Resource::Memory => ("memory", gib, "Add memory to every node."),
        Resource::ClusterPartitions => {
            ("partitions per cluster", number, "Divide the load between several clusters.")
        }
        Resource::UploadRate => ("uploads in flight", rate, LARGER_BUDGETS),
        Resource::MergeRate => {
            ("merge rate", rate, "Add brokers, or raise store.background.bytes.in.flight.")
        }
        Resource::CatchUpRate => ("reads to catch up", rate, LARGER_BUDGETS),
        Resource::MetadataCpu => ("core applying metadata", number, FEWER_RANGES),
        Resource::MetadataFeed => ("metadata feed", rate, FEWER_RANGES),
        Resource::ControllerDrive => {
            ("controller drive wear", daily, "Give metadata.dir a drive of its own on the controllers.")
        }
    }
}

fn limits(plan: &Plan) -> String {
    let mut table = Table::new(["LIMIT", "NEEDED", "USABLE", "REACHED AT"]).with_units();
    for Limit { resource, needed, usable, growth } in &plan.limits {
        let (name, amount, _) = describe(*resource);
        table.row([name.to_owned(), amount(*needed), amount(*usable), times(*growth)]);
    }
    let sentence = |limit: &Limit| {
        let (name, _, remedy) = describe(limit.resource);
        match limit.is_exceeded() {
            true => format!("Exceeded: {name}. {remedy}\n"),
            false if limit.growth >= FAR => "No limit is near.\n".to_owned(),
            false => format!("First limit: {name}, at {} this load. {remedy}\n", times(limit.growth)),
        }
    };
    let nearest = plan.limits.iter().enumerate().filter(|(index, limit)| *index == 0 || limit.is_exceeded());
    let advice: String = nearest.map(|(_, limit)| sentence(limit)).collect();
    format!(
        "Limits (speeds are at the peak, with one broker down; 70 % of the hardware is usable)\n{}",
        indented(&format!("{table}{advice}"))
    )
}

fn gib(bytes: f64) -> String {
    format!("{} GiB", number(bytes / GIB))
}

fn daily(bytes: f64) -> String {
    format!("{}/day", size(bytes))
}

fn times(factor: f64) -> String {
    match factor < FAR {
        true => format!("{:.2} times", (factor * 100.0).floor() / 100.0),
        false => format!("{FAR} or more"),
    }
}

fn name(system: System) -> &'static str {
    match system {
        System::Aquifer => "Aquifer",
        System::Kafka => "Kafka",
        System::KafkaTiered => "Kafka with tiered storage",
    }
}

fn comparison(site: &Site, plan: &Plan) -> String {
    let mut table =
        Table::new(["SYSTEM", "HOSTS", "BROKER DISKS", "STORE", "SENT", "REPLACING A BROKER COPIES", "COST"]);
    for it in &plan.comparison {
        let amount = |bytes: f64| cell((bytes > 0.0).then(|| size(bytes)));
        table.row([
            name(it.system).to_owned(),
            it.brokers.to_string(),
            amount(it.broker_raw_bytes),
            amount(it.store_raw_bytes),
            rate(it.sent_bytes_per_second),
            amount(it.replacement_bytes),
            cell(it.cost.map(number)),
        ]);
    }
    let (replicas, disks) = (number(site.kafka.replicas), size(site.kafka.disk_bytes));
    let text = indented(&format!("{table}{}", verdict(plan)));
    format!(
        "The same load on Kafka (replication factor {replicas}, up to {disks} per broker; capacities are raw)\n{text}"
    )
}

fn verdict(plan: &Plan) -> String {
    let cost = |it: &Alternative| it.cost.unwrap_or_default();
    let kafka = plan.comparison[1..].iter().min_by(|one, other| cost(one).total_cmp(&cost(other)));
    let (Some(cheapest), Some(kafka)) = (plan.cheapest, kafka) else {
        return "To compare costs, add --price-host, --price-wal-drive, --price-store-tb and --price-kafka-tb.".to_owned();
    };
    let (ours, theirs, other) = (cost(&plan.comparison[0]), cost(kafka), name(kafka.system));
    let saved = |low: f64, high: f64| format!("{} ({:.0} %)", number(high - low), 100.0 * (1.0 - low / high));
    match cheapest {
        System::Aquifer => format!("Aquifer is cheaper than {other}, by {}.", saved(ours, theirs)),
        _ if theirs < ours => format!("{other} is cheaper than Aquifer, by {}.", saved(theirs, ours)),
        _ => format!("Aquifer and {other} cost the same."),
    }
}

fn settings(plan: &Plan) -> String {
    let lines: String = plan.settings.iter().map(|it| format!("  {}={}\n", it.name, it.value)).collect();
    let mode = if plan.brokers > 1 { "mirror" } else { "local" };
    format!("Options for every broker\n  wal.mode={mode}\n{lines}")
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}\n")).collect()
}
