//! Metrics of links.

use std::fmt::Result;

use aquifer_link::{LinkMetrics, Links};

use super::catalog;
use super::encoder::{Encoder, Metric};

type Figure = fn(&LinkMetrics) -> u64;

const FIGURES: [(Metric, Figure); 10] = [
    (catalog::LINK_COPY_LAG, |link| link.copy_lag),
    (catalog::LINK_COPY_DELAY, |link| link.copy_lag_seconds),
    (catalog::LINK_RETURN_LAG, |link| link.return_lag),
    (catalog::LINK_RETURN_DELAY, |link| link.return_lag_seconds),
    (catalog::LINK_STOPPED, |link| link.stopped_partitions),
    (catalog::LINK_FAILURES, |link| link.failures),
    (catalog::LINK_GROUPS_ON_BOTH, |link| link.groups_on_both),
    (catalog::LINK_COPIED, |link| link.copied_bytes),
    (catalog::LINK_FORWARDED, |link| link.forwarded_bytes),
    (catalog::LINK_RETURNED, |link| link.returned_bytes),
];

pub(super) fn write(out: &mut Encoder<'_>, links: &Links) -> Result {
    let links = links.metrics();
    if links.is_empty() {
        return Ok(());
    }
    for (metric, figure) in FIGURES {
        let mut family = out.family(metric)?;
        links.iter().try_for_each(|link| family.series(&[&link.link], figure(link)))?;
    }
    Ok(())
}
