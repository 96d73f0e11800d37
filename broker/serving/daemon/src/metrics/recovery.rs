//! Metrics of restore points and deleted topics.

use std::fmt::Result;

use aquifer_admin::JournalMonitor;
use aquifer_image::Image;

use super::catalog;
use super::encoder::Encoder;

pub(super) fn write(out: &mut Encoder<'_>, journal: &JournalMonitor, image: &Image) -> Result {
    if let Some(age) = journal.age(image) {
        out.single(catalog::RESTORE_POINT_AGE, age.as_secs())?;
        out.single(catalog::RESTORE_POINT_INTERVAL, journal.interval.as_secs_f64())?;
    }
    out.single(catalog::KEPT_POINTS, image.kept_points().count())?;
    out.single(catalog::KEPT_POINT_BYTES, image.held_bytes())?;
    out.single(
        catalog::KEPT_POINTS_INCOMPLETE,
        image.kept_points().filter(|it| it.erased_objects > 0).count(),
    )?;
    out.single(catalog::KEPT_POINTS_GIVEN_UP, image.given_up_points())?;
    out.single(catalog::TOPIC_RESTORES, image.running_restores().count())?;
    let bytes: u64 = image.deleted_topics().map(|deleted| image.deleted_bytes(deleted)).sum();
    out.single(catalog::DELETED_TOPICS, image.deleted_topics().count())?;
    out.single(catalog::DELETED_TOPIC_BYTES, bytes)
}
