//! The configurations to check. Tests check the small ones; the others run on demand.

use super::{Bug, SegmentModel};

const ALL: SegmentModel = SegmentModel {
    copies: 3,
    needed: 3,
    records: 2,
    crashes: 1,
    losses: 1,
    rots: 0,
    last_frame_rots: false,
    shortens: false,
    times_out: true,
    recoveries: 2,
    rolls: false,
    bug: None,
};

const TWO_OF_THREE: SegmentModel = SegmentModel { needed: 2, ..ALL };

/// One node's copy is shortened or lost, and all nodes may crash.
const BAD_DISK: SegmentModel = SegmentModel { shortens: true, crashes: 3, records: 1, recoveries: 1, ..ALL };
/// If only two copies acknowledge, the node with the intact one must return in time.
const BAD_DISK_FAST: SegmentModel = SegmentModel { needed: 2, times_out: false, ..BAD_DISK };
const BAD_DISK_OF_TWO: SegmentModel = SegmentModel { copies: 2, records: 2, ..BAD_DISK_FAST };

/// Configurations in which everything must hold; the large ones take minutes.
pub fn holding(large: bool) -> Vec<(&'static str, SegmentModel)> {
    let mut runs = vec![
        ("mirror", SegmentModel { records: 1, ..ALL }),
        ("mirror-fast", SegmentModel { records: 1, ..TWO_OF_THREE }),
        ("mirror with two copies", SegmentModel { copies: 2, needed: 2, losses: 2, ..ALL }),
        ("mirror-fast that rolls", SegmentModel { rolls: true, losses: 0, records: 1, ..TWO_OF_THREE }),
        ("two copies that rot", SegmentModel { copies: 2, needed: 2, rots: 1, ..ALL }),
        ("mirror with a bad disk", BAD_DISK),
        ("mirror-fast with a bad disk", SegmentModel { losses: 0, ..BAD_DISK_FAST }),
        ("two copies with a bad disk", SegmentModel { losses: 0, ..BAD_DISK_OF_TWO }),
    ];
    if large {
        runs.extend([
            ("mirror, large", ALL),
            ("mirror with a bad disk, large", SegmentModel { records: 2, losses: 0, ..BAD_DISK }),
            (
                "mirror with a bad disk and two recoveries, large",
                SegmentModel { recoveries: 2, losses: 0, crashes: 2, ..BAD_DISK },
            ),
            ("mirror-fast, large", TWO_OF_THREE),
            ("mirror-fast that rolls, large", SegmentModel { rolls: true, ..TWO_OF_THREE }),
            ("mirror whose disks rot, large", SegmentModel { rots: 1, losses: 0, crashes: 2, ..ALL }),
            (
                "mirror-fast whose disks rot, large",
                SegmentModel { rots: 1, losses: 0, crashes: 2, ..TWO_OF_THREE },
            ),
        ]);
    }
    runs
}

/// Each bug, the invariant that it violates, and a configuration that exposes it.
pub fn planted() -> Vec<(Bug, char, SegmentModel)> {
    let pair = SegmentModel { copies: 2, needed: 2, losses: 0, crashes: 2, ..ALL };
    let calm = SegmentModel { losses: 0, crashes: 2, ..TWO_OF_THREE };
    let bad_disk = SegmentModel { losses: 0, crashes: 1, ..BAD_DISK };
    let plant = |bug, invariant, model| (bug, invariant, SegmentModel { bug: Some(bug), ..model });
    vec![
        plant(Bug::TakesAnyFrame, 'P', calm),
        plant(Bug::AcknowledgesBeforeSync, 'D', calm),
        plant(Bug::CountsItselfBeforeSync, 'D', calm),
        plant(Bug::ForgetsSeals, 'F', pair),
        plant(Bug::ForgetsSeals, 'N', pair),
        plant(Bug::ReadsUnsealed, 'F', pair),
        plant(Bug::ReadsUnsealed, 'N', pair),
        plant(Bug::BlankAnswers, 'V', SegmentModel { losses: 1, ..pair }),
        plant(Bug::BlankAnswers, 'N', SegmentModel { losses: 1, ..pair }),
        plant(Bug::DamageAnswers, 'V', SegmentModel { rots: 1, ..pair }),
        plant(Bug::DamageAnswers, 'N', SegmentModel { rots: 1, ..pair }),
        plant(Bug::ClosesUncompared, 'E', calm),
        plant(Bug::TooFewAnswers, 'N', calm),
        plant(Bug::TrustsRestarted, 'N', bad_disk),
        plant(Bug::RefusalAbstains, 'N', bad_disk),
        plant(Bug::ReadsUncompared, 'N', bad_disk),
        plant(Bug::ReopensReverted, 'N', bad_disk),
        plant(Bug::TakesShortest, 'N', calm),
        plant(Bug::RollsUnfrozen, 'N', SegmentModel { rolls: true, ..calm }),
        plant(Bug::ThawsOnUnknown, 'N', SegmentModel { rolls: true, ..calm }),
    ]
}

/// A known limit, described in `docs/design/durability.md`: an acknowledged last frame is damaged before
/// another frame follows it, its mirror restarts, and no other copy is reachable.
pub fn limit_of_a_damaged_last_frame() -> SegmentModel {
    SegmentModel {
        copies: 2,
        needed: 2,
        records: 1,
        crashes: 2,
        losses: 0,
        rots: 1,
        last_frame_rots: true,
        ..ALL
    }
}

/// A known limit, described in `docs/design/durability.md`: of the two copies that have acknowledged a record, one is
/// shortened, and the node with the other one stays unavailable.
pub fn limits_of_two_acknowledging_copies() -> [SegmentModel; 2] {
    [BAD_DISK_FAST, BAD_DISK_OF_TWO].map(|model| SegmentModel {
        times_out: true,
        losses: 0,
        crashes: 1,
        ..model
    })
}
