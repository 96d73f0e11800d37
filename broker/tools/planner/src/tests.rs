use crate::units::{DAY, GIB, HOUR, MIB, TB};
use crate::{Host, Kafka, Load, Plan, Prices, Resource, Site, Store, StoreKind, System, Tuning};

fn site(write_bytes_per_second: f64, days: f64, partitions: u32) -> Site {
    Site {
        load: Load {
            write_bytes_per_second,
            peak: 2.0,
            retention_seconds: days * DAY,
            age_seconds: None,
            partitions,
            readers: 2.0,
            late_readers: 0.0,
            batch_bytes: 65_536.0,
        },
        host: Host {
            cores: 16,
            memory_bytes: 32.0 * GIB,
            network_bytes_per_second: 25e9 / 8.0,
            drive_bytes: 6.4 * TB,
            drive_bytes_per_second: 2e9,
            drive_writes_per_day: 3.0,
        },
        store: Store { kind: StoreKind::S3, overhead: 1.5, stripe_bytes: 0.0, put_seconds: 0.5, fill: 0.8 },
        kafka: Kafka { replicas: 3.0, disk_bytes: 48.0 * TB, local_retention_seconds: 6.0 * HOUR },
        tuning: Tuning::default(),
        prices: None,
        brokers: None,
    }
}

const PRICES: Prices =
    Prices { host: 6000.0, wal_drive: 600.0, store_tb: 40.0, store_fixed: 0.0, kafka_tb: 40.0 };

#[track_caller]
fn assert_near(value: f64, expected: f64, tolerance: f64) {
    assert!((value / expected - 1.0).abs() <= tolerance, "{value} is not near {expected}");
}

#[test]
fn a_week_at_100_mb_per_second_agrees_with_a_calculation_by_hand() {
    let plan = Plan::new(&site(1e8, 7.0, 1000));
    assert_eq!((plan.brokers, plan.flow.rewrites), (3, 1.0));
    assert_near(plan.drive_bytes_per_day, 8.64 * TB * (3.1 + 14.0 / 64.0 + 1.0) / 3.0, 0.02);
    assert_near(plan.flow.drive_copies, 3.1, 0.01);
    assert_near(plan.flow.stored_bytes, 60.48 * TB, 0.01);
    assert_near(plan.store_raw_bytes, 60.48 * TB * 1.5 / 0.8, 0.01);
    assert_near(plan.flow.sent_bytes_per_second, 6e8, 0.0);
    assert_near(plan.outage_seconds, 0.8 * 6.4 * TB / 1e8, 0.01);
    assert_eq!(plan.limits[0].resource, Resource::DriveEndurance);
    assert_near(plan.comparison[1].broker_raw_bytes, 2.0 * plan.store_raw_bytes, 0.01);
    assert_eq!(plan.comparison[1].brokers, 5);
}

#[test]
fn kept_points_cost_their_keep_time_and_few_merged_uploads() {
    let mut site = site(1e8, 7.0, 1000);
    let without = Plan::new(&site).flow;
    assert_eq!(without.kept_bytes, 0.0);
    site.tuning.keep_ms = 3.0 * DAY * 1000.0;
    let with = Plan::new(&site).flow;
    assert_near(with.kept_bytes, 3.0 * 8.64 * TB, 0.01);
    assert_near(with.stored_bytes, without.stored_bytes + with.kept_bytes, 1e-9);
    // Before the first records expire, the points hold only the uploads that they have caught before a merge.
    site.load.age_seconds = Some(5.0 * DAY);
    let young = Plan::new(&site).flow.kept_bytes;
    assert!(young > 0.0 && young < 0.01 * with.kept_bytes, "{young}");
}

#[test]
fn the_chosen_cluster_is_the_smallest_one_that_fits() {
    for rate in [1.0, 1e3, 1e6, 1e8, 1e9, 1e10] {
        for (days, partitions) in [(0.001, 100), (1.0, 100), (30.0, 5000), (365.0, 50_000)] {
            let mut site = site(rate, days, partitions);
            site.host.memory_bytes = 256.0 * GIB;
            let plan = Plan::new(&site);
            assert!(plan.fits(), "{plan:?}");
            assert!(plan.limits.iter().all(|limit| limit.growth.is_finite()), "{plan:?}");
            site.brokers = Some(plan.brokers - 1);
            assert!(plan.brokers == 3 || !Plan::new(&site).fits(), "{plan:?}");
        }
    }
}

#[test]
fn little_traffic_is_rewritten_more_often_and_short_retention_never() {
    assert!(Plan::new(&site(1e4, 30.0, 100)).flow.rewrites >= 2.0);
    assert_near(Plan::new(&site(1e8, 0.01, 3)).flow.store_written_bytes_per_second, 1e8, 0.0);
}

#[test]
fn a_petabyte_of_small_partitions_has_about_a_million_objects() {
    let flow = Plan::new(&site(1e9, 1e6 / DAY, 20_000)).flow;
    assert_near(flow.objects, 1e6, 0.3);
}

#[test]
fn large_partitions_are_uploaded_once_up_to_a_petabyte_whose_metadata_fits() {
    let plan = |days, cores| {
        let mut site = site(1e9, days, 240);
        (site.brokers, site.load.peak, site.host.cores) = (Some(10), 1.0, cores);
        Plan::new(&site)
    };
    let day = plan(0.25, 16);
    assert_eq!((day.flow.rewrites, day.metadata.upload_bytes), (0.0, 32.0 * MIB));
    assert_near(day.flow.store_written_bytes_per_second, 1e9, 0.0);

    let petabyte = plan(1e6 / DAY, 16);
    assert_eq!((petabyte.flow.rewrites, petabyte.metadata.upload_bytes), (0.0, 128.0 * MIB));
    assert_near(petabyte.flow.objects, 8e6, 0.1);
    assert!(!petabyte.limits.iter().any(|it| it.resource == Resource::Memory && it.is_exceeded()));
}

#[test]
fn uploads_that_cannot_grow_are_merged_beyond_two_million_objects() {
    let mut site = site(1e8, 30.0, 36);
    site.tuning.is_upload_size_fixed = true;
    let flow = Plan::new(&site).flow;
    assert_eq!(flow.rewrites, 1.0);
    assert_near(flow.objects, 2e6, 0.1);
}

#[test]
fn a_limit_that_more_brokers_do_not_lift_is_reported() {
    let mut site = site(3e9, 365.0, 50_000);
    site.store.kind = StoreKind::Hdfs;
    site.host.memory_bytes = 16.0 * GIB;
    let plan = Plan::new(&site);
    assert!(!plan.fits() && plan.brokers < 100, "{plan:?}");
    assert_eq!(plan.limits[0].resource, Resource::Memory);
    let one_partition = Plan::new(&self::site(5e9, 1.0, 1));
    assert!(
        one_partition.limits.iter().any(|it| it.resource == Resource::BrokerThroughput && it.is_exceeded())
    );
}

#[test]
fn more_brokers_do_not_share_the_wear_of_one_partition() {
    let plan = Plan::new(&site(3e8, 7.0, 1));
    assert!(!plan.fits() && plan.drive_bytes_per_day > 3e8 * DAY, "{plan:?}");
}

#[test]
fn kafka_is_cheaper_for_a_small_site_that_must_buy_a_store() {
    let mut small = site(5e6, 3.0, 100);
    assert_eq!(Plan::new(&small).cheapest, None);
    small.prices = Some(Prices { store_fixed: 20_000.0, ..PRICES });
    assert_eq!(Plan::new(&small).cheapest, Some(System::Kafka));
    let mut large = site(1e8, 90.0, 1000);
    large.prices = Some(Prices { kafka_tb: 400.0, ..PRICES });
    assert_eq!(Plan::new(&large).cheapest, Some(System::Aquifer));
}

#[test]
fn a_fast_broker_needs_options_only_on_a_small_host() {
    let mut site = site(1e9, 1.0, 1000);
    (site.brokers, site.host.drive_writes_per_day, site.host.drive_bytes_per_second) = (Some(3), 100.0, 1e10);
    assert_eq!(Plan::new(&site).settings.len(), 1);
    site.host.memory_bytes = 8.0 * GIB;
    let plan = Plan::new(&site);
    let settings: Vec<_> = plan.settings.iter().map(|it| format!("{}={}", it.name, it.value)).collect();
    assert_eq!(
        settings[..4],
        [
            "wal.size=8GiB",
            "wal.mirror.size=8GiB",
            "wal.unoffloaded.max.bytes=1024MiB",
            "store.offload.max.in.flight=16"
        ]
    );
}

#[test]
fn erasure_coding_on_hdfs_multiplies_the_reads_of_ranges_below_a_stripe() {
    let factor = |partitions| {
        let mut site = site(1e8, 7.0, partitions);
        (site.load.late_readers, site.brokers, site.tuning.disk_cache_bytes) = (1.0, Some(3), Some(0.0));
        let replicated = Plan::new(&site);
        site.store.stripe_bytes = 6.0 * MIB;
        let striped = Plan::new(&site);
        assert!(striped.memory_bytes > replicated.memory_bytes);
        striped.flow.store_read_bytes_per_second / replicated.flow.store_read_bytes_per_second
    };
    // Ranges of a whole upload, of a tenth of a final upload, of a hundredth of a merged object, and of a two-thousandth.
    let factors = [3, 30, 300, 6000].map(factor);
    let expected = [1.0..1.2, 2.0..3.0, 1.0..1.5, 4.0..f64::MAX];
    assert!(factors.iter().zip(expected).all(|(factor, range)| range.contains(factor)), "{factors:?}");
}

/// A hundred brokers, each with 100 MB/s in 2 000 partitions.
fn hundred_brokers() -> Site {
    let mut site = site(1e10, 3.0, 200_000);
    (site.brokers, site.load.batch_bytes, site.host.drive_bytes) = (Some(100), 16_384.0, 25.6 * TB);
    site
}

fn exceeded(site: &Site) -> Vec<Resource> {
    Plan::new(site).limits.iter().filter(|it| it.is_exceeded()).map(|it| it.resource).collect()
}

#[test]
fn a_hundred_brokers_fit_because_their_uploads_grow() {
    let mut site = hundred_brokers();
    site.load.peak = 1.0;
    let plan = Plan::new(&site);
    assert!(plan.fits() && plan.settings.len() == 1, "{plan:?}");
    assert_eq!((plan.metadata.upload_bytes, plan.flow.rewrites), (128.0 * MIB, 1.0));
    assert_near(plan.metadata.ranges_per_second, 150_000.0, 0.03);
    site.load.peak = 2.0;
    assert_eq!(exceeded(&site), [Resource::MetadataCpu]);
    (site.tuning.is_upload_size_fixed, site.host.network_bytes_per_second) = (true, 20e9 / 8.0);
    let exceeded = exceeded(&site);
    assert!(
        exceeded.contains(&Resource::MetadataCpu) && exceeded.contains(&Resource::MetadataFeed),
        "{exceeded:?}"
    );
}

#[test]
fn a_plan_lists_the_larger_uploads_that_it_assumes() {
    let mut site = hundred_brokers();
    (site.tuning.upload_bytes, site.tuning.is_upload_size_fixed) = (256.0 * MIB, true);
    let plan = Plan::new(&site);
    assert!(plan.fits(), "{plan:?}");
    assert_eq!((plan.settings[0].name, &*plan.settings[0].value), ("store.offload.bytes", "256MiB"));
}

#[test]
fn a_slow_pipeline_limits_merging_and_many_late_readers_limit_catching_up() {
    let mut site = site(3e8, 3.0, 3000);
    (site.brokers, site.host.drive_bytes, site.host.network_bytes_per_second) = (Some(3), 30.0 * TB, 1e11);
    assert_eq!(exceeded(&site), []);
    site.store.kind = StoreKind::Hdfs;
    assert_eq!(exceeded(&site), [Resource::MergeRate]);
    (site.load.readers, site.load.late_readers) = (20.0, 20.0);
    assert!(exceeded(&site).contains(&Resource::CatchUpRate));
}

#[test]
fn the_wear_agrees_with_the_bytes_that_the_kernel_counted() {
    for (batch_bytes, batches, counted) in
        [(250_000.0, 60.0, 3.2), (16_384.0, 600.0, 4.02), (16_384.0, 60.0, 5.61)]
    {
        let mut site = site(batch_bytes * batches, 7.0, 60);
        site.load.batch_bytes = batch_bytes;
        assert_near(Plan::new(&site).flow.wal_bytes_per_second, counted * batch_bytes * batches, 0.1);
    }
}

#[test]
fn the_disk_cache_holds_hours_and_serves_merges_unless_it_is_tiny() {
    let mut site = site(1e8, 7.0, 1000);
    let plan = Plan::new(&site);
    assert_near(plan.disk_cache.seconds, 42.5 * HOUR, 0.01);
    assert_near(plan.memory.disk_cache_bytes, 1.75 * GIB, 0.0);
    assert_eq!((plan.flow.store_read_bytes_per_second, plan.flow.cache_saved_bytes_per_second), (0.0, 1e8));
    site.tuning.disk_cache_bytes = Some(GIB);
    assert_near(Plan::new(&site).flow.store_read_bytes_per_second, 1e8, 0.0);
    assert_near(Plan::new(&self::site(1e6, 1.0, 100)).disk_cache.seconds, DAY, 0.0);
}

#[test]
fn uploads_that_cannot_wait_in_memory_for_their_merge_wear_the_drive_too() {
    for (rate, memory_gib, copies) in [(1e8, 64.0, 1.0), (1e8, 8.0, 1.8), (1e7, 64.0, 1.85), (2e6, 64.0, 2.0)]
    {
        let mut site = site(rate, 7.0, 1000);
        (site.host.memory_bytes, site.host.drive_writes_per_day) = (memory_gib * GIB, 10.0);
        assert_near(Plan::new(&site).disk_cache.drive_bytes_per_day, copies * rate * DAY / 3.0, 0.03);
        (site.tuning.upload_bytes, site.tuning.is_upload_size_fixed) = (8.0 * MIB, true);
        assert_near(Plan::new(&site).flow.cache_written_bytes_per_second, 2.0 * rate, 0.0);
    }
}

#[test]
fn a_disk_cache_that_needs_more_brokers_is_disabled_unless_its_size_is_set() {
    let mut site = site(1.3e8, 7.0, 1000);
    for (brokers, bytes, expected) in [
        (None, None, (3, true, "0", Some(4))),
        (Some(3), None, (3, true, "0", None)),
        (None, Some(100.0 * GIB), (4, true, "102400MiB", Some(4))),
        (Some(3), Some(100.0 * GIB), (3, false, "102400MiB", None)),
    ] {
        (site.brokers, site.tuning.disk_cache_bytes) = (brokers, bytes);
        let plan = Plan::new(&site);
        let conflict = plan.disk_cache.conflict.expect("the cache exceeds a limit");
        let setting = plan.settings.iter().find(|it| it.name == "cache.disk.bytes").expect("it is listed");
        assert_eq!((conflict.brokers, conflict.limit.resource), (3, Resource::DriveEndurance));
        assert_eq!((plan.brokers, plan.fits(), &*setting.value, conflict.brokers_with_cache), expected);
    }
}
