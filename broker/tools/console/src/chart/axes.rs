//! The axes of a chart, and clock times. The server writes times in UTC, and `charts.js` converts them to the browser's time zone.

use aquifer_kafka_client::time_text;
use maud::{Markup, html};

use crate::format::Unit;

const MINUTE_MS: i64 = 60_000;
/// The distances between the ticks of the time axis, in minutes.
const TIME_STEPS: [i64; 8] = [1, 2, 5, 10, 15, 30, 60, 120];
/// More labels do not fit on a phone.
const MAX_TIME_TICKS: i64 = 6;

/// The grid and its labels. They are a separate drawing with relative positions, because the lines' drawing is stretched.
pub(super) fn draw(unit: Unit, most: f64, (from, to): (i64, i64)) -> Markup {
    let percent = |share: f64| format!("{:.2}%", share * 100.0);
    html! {
        svg.axes aria-hidden="true" {
            @for value in value_ticks(unit, most) {
                @let y = percent(1.0 - value / most);
                line x1="0" x2="100%" y1=(y) y2=(y) {}
                text.value x="-6" y=(y) { (if value > 0.0 { unit.text(value) } else { "0".to_owned() }) }
            }
            @for at in time_ticks(from, to) {
                @let x = percent((at - from) as f64 / (to - from).max(1) as f64);
                line x1=(x) x2=(x) y1="0" y2="100%" {}
                text.tick x=(x) y="100%" dy="15" data-clock=(at) { (time_text(at).get(11..16).unwrap_or_default()) }
            }
        }
    }
}

/// The name of the time zone of all clock times.
pub(crate) fn zone() -> Markup {
    html! { span data-zone { "UTC" } }
}

/// A date and a time, to the second.
pub(crate) fn moment(ms: i64) -> Markup {
    let text = time_text(ms);
    html! { time.nowrap datetime=(text) data-moment=(ms) { (text.get(..19).unwrap_or(&text).replace('T', " ")) } }
}

/// The smallest difference that the labels of a unit can show.
pub(super) fn smallest_step(unit: Unit) -> f64 {
    match unit {
        Unit::Seconds => 0.0001,
        Unit::PerSecond => 0.1,
        _ => 1.0,
    }
}

/// Zero, and the multiples of a round step up to `most`.
fn value_ticks(unit: Unit, most: f64) -> Vec<f64> {
    // Without the margin, rounding errors would omit the tick at the top.
    let most = most * (1.0 + 1e-9);
    let half = most / 2.0;
    let step = if matches!(unit, Unit::Bytes | Unit::BytesPerSecond) {
        2_f64.powf(half.log2().floor())
    } else {
        let power = 10_f64.powf(half.log10().floor());
        [5.0, 2.0].into_iter().map(|factor| factor * power).find(|step| *step <= half).unwrap_or(power)
    };
    let step = step.max(smallest_step(unit));
    (0..=(most / step) as u8).map(|number| f64::from(number) * step).collect()
}

fn time_ticks(from: i64, to: i64) -> Vec<i64> {
    let shortest = (to - from) / MAX_TIME_TICKS;
    let step = TIME_STEPS.into_iter().map(|minutes| minutes * MINUTE_MS).find(|step| *step >= shortest);
    let step = step.unwrap_or(shortest);
    (from.div_euclid(step) + 1..=to.div_euclid(step)).map(|slot| slot * step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_round_in_their_unit() {
        let labels = |unit: Unit, most| {
            value_ticks(unit, most).into_iter().map(|it| unit.text(it)).collect::<Vec<_>>()
        };
        assert_eq!(labels(Unit::Bytes, 1.5 * 1_048_576.0), ["0 B", "512 KiB", "1 MiB", "1.5 MiB"]);
        assert_eq!(labels(Unit::Seconds, 0.02), ["0 ms", "10 ms", "20 ms"]);
        assert_eq!(labels(Unit::PerSecond, 500.0), ["0/s", "200/s", "400/s"]);
        assert_eq!(labels(Unit::Records, 1.0), ["0", "1"]);
    }

    #[test]
    fn times_are_round_on_the_clock() {
        let now = 1_700_000_000_000;
        let axes = draw(Unit::Records, 1.0, (now - 15 * MINUTE_MS, now)).into_string();
        assert!([">22:00<", ">22:05<", ">22:10<"].iter().all(|label| axes.contains(label)), "{axes}");
        assert_eq!(time_ticks(now - 360 * MINUTE_MS, now).len(), 6);
        assert!(moment(now).into_string().contains(">2023-11-14 22:13:20<"));
    }
}
