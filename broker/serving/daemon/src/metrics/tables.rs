//! Metrics of the tables that this broker owns.

use std::fmt::Result;

use aquifer_tables::Tables;
use aquifer_types::tables::{TableContent, TableState};

use super::catalog;
use super::encoder::{Encoder, Metric};

type Figure = fn(&TableContent) -> Option<u64>;

const FIGURES: [(Metric, Figure); 6] = [
    (catalog::TABLE_LAG, |content| content.lag_ms.map(|lag_ms| lag_ms.unsigned_abs() / 1_000)),
    (catalog::TABLE_ROWS, |content| Some(content.rows)),
    (catalog::TABLE_FILES, |content| Some(content.files)),
    (catalog::TABLE_BYTES, |content| Some(content.bytes)),
    (catalog::TABLE_UNDECODABLE, |content| Some(content.undecodable_rows)),
    (catalog::TABLE_SKIPPED, |content| Some(content.skipped_offsets)),
];

pub(super) fn write(out: &mut Encoder<'_>, tables: &Tables) -> Result {
    let tables = tables.owned();
    if tables.is_empty() {
        return Ok(());
    }
    let mut family = out.family(catalog::TABLE_PAUSED)?;
    tables
        .iter()
        .try_for_each(|it| family.series(&[&it.table], u64::from(it.state == TableState::Paused)))?;
    for (metric, figure) in FIGURES {
        let mut family = out.family(metric)?;
        let mut values = tables.iter().filter_map(|it| Some((&it.table, figure(it.content.as_ref()?)?)));
        values.try_for_each(|(table, value)| family.series(&[table], value))?;
    }
    Ok(())
}
