//! Metrics of balancing.

use std::fmt::Result;

use aquifer_image::Image;
use aquifer_rebalancing::BalancerHandle;
use aquifer_types::{BalanceState, BalanceStatus, MoveReason, Symptom};

use super::catalog;
use super::encoder::Encoder;

/// Writes the metrics that every broker reads from its image.
pub(super) fn write_recorded(out: &mut Encoder<'_>, image: &Image) -> Result {
    out.single(catalog::BALANCE_PAUSED, image.is_balancing_paused())?;
    let mut family = out.family(catalog::BROKER_DEGRADED)?;
    image.degraded_brokers().try_for_each(|(node, symptom)| {
        let symptom = match symptom {
            Symptom::SlowDisk => "slow-disk",
            Symptom::Stalls => "stalls",
            Symptom::NoNetwork => "no-network",
            Symptom::NoStore => "no-store",
            Symptom::NoCommits => "no-commits",
        };
        family.series(&[&node.to_string(), symptom], 1)
    })
}

/// Writes the metrics of a controller.
pub(super) fn write_balancer(out: &mut Encoder<'_>, balancer: &BalancerHandle) -> Result {
    let moves = balancer.moves_total();
    let mut family = out.family(catalog::BALANCE_MOVES)?;
    for reason in MoveReason::ALL {
        family.series(&[reason.name()], moves.get(&reason).copied().unwrap_or(0))?;
    }
    balancer.status().map_or(Ok(()), |status| write_status(out, &status))
}

fn write_status(out: &mut Encoder<'_>, status: &BalanceStatus) -> Result {
    let mut family = out.family(catalog::BALANCE_STATE)?;
    for state in BalanceState::ALL {
        family.series(&[state.name()], state == status.state)?;
    }
    let mut family = out.family(catalog::BALANCE_LOAD)?;
    for broker in &status.brokers {
        broker.rates.map_or(Ok(()), |rates| family.series(&[&broker.node.to_string()], rates.load))?;
    }
    let mut family = out.family(catalog::BALANCE_RATIO)?;
    for broker in &status.brokers {
        broker.ratio.map_or(Ok(()), |ratio| family.series(&[&broker.node.to_string()], ratio))?;
    }
    Ok(())
}
