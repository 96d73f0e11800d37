//! The configurations to check. Tests check the small ones; the others run on demand.

use super::{Bug, SpoolModel};

const ALL: SpoolModel = SpoolModel { brokers: 3, losses: 2, leaves: 1, hasty: false, bug: None };

/// Configurations in which everything must hold; the large ones take minutes.
pub fn holding(large: bool) -> Vec<(&'static str, SpoolModel)> {
    let mut runs = vec![("two losses and a broker that leaves", ALL)];
    if large {
        runs.extend([
            ("three losses and two brokers that leave, large", SpoolModel { losses: 3, leaves: 2, ..ALL }),
            ("four brokers, large", SpoolModel { brokers: 4, leaves: 2, ..ALL }),
        ]);
    }
    runs
}

/// Each bug, the invariant that it violates, and a configuration that exposes it.
pub fn planted() -> Vec<(Bug, char, SpoolModel)> {
    let plant = |bug, invariant, model| (bug, invariant, SpoolModel { bug: Some(bug), ..model });
    let still = SpoolModel { losses: 0, leaves: 0, ..ALL };
    let leaving = SpoolModel { leaves: 1, ..still };
    vec![
        plant(Bug::AnswersBeforeSync, 'R', still),
        plant(Bug::DeletesTheUnknown, 'R', still),
        plant(Bug::DeletesThePrepared, 'R', still),
        plant(Bug::DeletesAfterPut, 'R', still),
        plant(Bug::ForgetsTheLastHolder, 'R', SpoolModel { leaves: 2, ..still }),
        plant(Bug::DropsUncompared, 'R', SpoolModel { brokers: 2, leaves: 0, ..ALL }),
        plant(Bug::ParksUncompared, 'R', ALL),
        plant(Bug::ParksTooFew, 'M', still),
        plant(Bug::ParksOnTheForgotten, 'M', leaving),
        plant(Bug::ForgetsWithOneOther, 'M', leaving),
        plant(Bug::CommitsBeforeParked, 'S', still),
        plant(Bug::CommitsBeforePut, 'S', still),
        plant(Bug::MarksBeforePut, 'S', still),
        plant(Bug::MovesUnchecked, 'S', SpoolModel { losses: 1, ..still }),
        plant(Bug::ParksAgain, 'U', still),
        plant(Bug::MarksUncommitted, 'U', still),
    ]
}

/// Violates R without a planted bug: a dead holder is removed while the other holder has lost its copy but is
/// still listed.
pub fn limit_of_forgetting_a_dead_holder() -> SpoolModel {
    SpoolModel { losses: 1, hasty: true, ..ALL }
}
