use crate::broker::System;

const BOTH: &str = "broker,controller";
const BROKER: &str = "broker";
const CONTROLLER: &str = "controller";

/// The nodes that a system consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// One broker.
    One,
    /// Three brokers that are the controllers too.
    Three,
    /// Five combined nodes: enough to lose two, and to move a partition to a broker that has no copy of it.
    Five,
    /// Three controllers and three separate brokers, so that they can fail independently.
    Apart,
}

impl Layout {
    /// In the order in which they are measured.
    pub const ALL: [Self; 4] = [Self::One, Self::Three, Self::Five, Self::Apart];

    /// Its directory, and its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::Three => "three",
            Self::Five => "five",
            Self::Apart => "apart",
        }
    }

    /// Kafka's `process.roles` of each node, which are numbered from 1.
    pub(crate) fn roles(self) -> &'static [&'static str] {
        match self {
            Self::One => &[BOTH],
            Self::Three => &[BOTH; 3],
            Self::Five => &[BOTH; 5],
            Self::Apart => &[CONTROLLER, CONTROLLER, CONTROLLER, BROKER, BROKER, BROKER],
        }
    }

    /// The size of each log of an Aquifer node; `None` for the default. Failover scenarios use small logs,
    /// because their load is low and every node zeroes its logs first.
    pub(crate) fn wal_size(self) -> Option<&'static str> {
        match self {
            Self::One | Self::Three => None,
            Self::Five | Self::Apart => Some("512MiB"),
        }
    }

    /// The systems that are compared by default. The flush policy makes no difference in failover scenarios.
    pub(crate) fn compared(self) -> &'static [System] {
        match self {
            Self::One => {
                &[System::Aquifer, System::AquiferMinio, System::KafkaFsync, System::Kafka, System::Model]
            }
            Self::Three => &[
                System::AquiferMirrorMinio,
                System::AquiferMirrorMinioNoCache,
                System::AquiferMirrorHdd,
                System::AquiferMirrorHddNoCache,
                System::AquiferMirrorHdfs,
                System::AquiferMirrorHdfsNoCache,
                System::KafkaRf3,
                System::KafkaRf3Tls,
            ],
            Self::Five | Self::Apart => &[System::AquiferMirror, System::KafkaRf3],
        }
    }

    /// The Aquifer system, to which the goals apply.
    pub fn ours(self) -> System {
        match self {
            Self::One => System::Aquifer,
            Self::Three => System::AquiferMirrorMinio,
            Self::Five | Self::Apart => System::AquiferMirror,
        }
    }

    /// The Kafka with default durability that the tables compare Aquifer with.
    pub(crate) fn kafka(self) -> System {
        if self == Self::One { System::Kafka } else { System::KafkaRf3 }
    }

    /// Whether such a system can be made of these nodes.
    pub(crate) fn suits(self, system: System) -> bool {
        system.is_cluster() != (self == Self::One)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_layout_compares_only_systems_that_support_it() {
        for layout in Layout::ALL {
            assert!(layout.compared().contains(&layout.ours()));
            assert!(layout.compared().iter().all(|system| layout.suits(*system)), "{layout:?}");
        }
    }
}
