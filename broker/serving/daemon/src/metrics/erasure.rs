//! Metrics of erasure deadlines.

use std::fmt::Result;

use aquifer_image::{Erasure, Image};

use super::catalog;
use super::encoder::Encoder;

pub(super) fn write(out: &mut Encoder<'_>, image: &Image, now_ms: i64) -> Result {
    let pending = || image.pending_erasures().map(|(_, erasure)| erasure);
    let used = |it: &Erasure| (now_ms - it.first_ms) as f64 / it.delay_ms() as f64;
    out.single(catalog::ERASURES_PENDING, pending().count())?;
    if let Some(deadline_ms) = pending().map(|erasure| erasure.deadline_ms).min() {
        out.single(catalog::ERASURE_DEADLINE, deadline_ms as f64 / 1e3)?;
    }
    out.single(catalog::ERASURE_DELAY_USED, pending().map(used).fold(0.0, f64::max))
}
