//! The maximum rate with a load generator that leaves most of the CPU to the broker.

use super::{PLAIN, PREBUILT};
use crate::layout::Layout;
use crate::scenario::{Scenario, Work};

pub(super) const ONE: Scenario = Scenario {
    name: "prebuilt-1",
    group: PREBUILT,
    what: "prebuilt batches of 1 MB with acks=all to 1 partition, at the maximum rate",
    work: Work::Prebuilt { partitions: 1 },
    ..PLAIN
};

pub(super) const TLS_8: Scenario = Scenario {
    name: "prebuilt-tls-8",
    what: "the same batches to 8 partitions over TLS",
    work: Work::Prebuilt { partitions: 8 },
    tls: true,
    ..ONE
};

pub(super) const CLUSTER_16: Scenario = Scenario {
    name: "cluster-prebuilt-16",
    what: "the same batches to 16 partitions on three nodes; CPU is the sum of the nodes",
    work: Work::Prebuilt { partitions: 16 },
    layout: Layout::Three,
    ..ONE
};
