//! The live output: bars that are redrawn in place on a terminal, and plain lines otherwise.

use aquifer_cli::show;
use aquifer_types::{Counted, single_line};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::timeline::Sample;

/// The length of a full bar in characters. With it, a line fits 80 columns.
const BAR_WIDTH: usize = 24;
/// The rate of a full bar, in bytes per second.
const BAR_RATE: f64 = 2e6;
/// The balancer's explanation below the bars is truncated to this length.
const MAX_EXPLANATION_BYTES: usize = 300;

pub(super) struct Screen {
    /// The redrawn area. It is hidden unless standard output is a terminal.
    area: ProgressBar,
}

impl Screen {
    pub(super) fn new() -> Self {
        let style = ProgressStyle::with_template("{msg}").expect("a constant template");
        Self { area: ProgressBar::with_draw_target(None, ProgressDrawTarget::stdout()).with_style(style) }
    }

    /// Prints a permanent line above the bars.
    pub(super) fn event(&self, at: f64, text: &str) {
        self.area.suspend(|| show(&format!("  {at:3.0} s  {text}")));
    }

    /// Shows a sample. `partitions` returns the number of partitions that a broker leads.
    pub(super) fn load(&self, sample: &Sample, partitions: impl Fn(u32) -> usize, explanation: &str) {
        if self.area.is_hidden() {
            show(&plain_line(sample));
        } else {
            let (bars, explanation) =
                (bars(sample, partitions), single_line(explanation, MAX_EXPLANATION_BYTES));
            self.area.set_message(format!(" \n{bars} \n  {:3.0} s  {explanation}", sample.at));
        }
    }
}

impl Drop for Screen {
    /// Leaves the last bars on the terminal.
    fn drop(&mut self) {
        let last = self.area.message();
        self.area.finish_and_clear();
        if let Some((bars, _explanation)) = last.rsplit_once('\n') {
            show(bars);
        }
    }
}

fn bars(sample: &Sample, partitions: impl Fn(u32) -> usize) -> String {
    let line = |(&node, &rate): (&u32, &f64)| {
        let filled = ((rate / BAR_RATE * BAR_WIDTH as f64).round() as usize).min(BAR_WIDTH);
        format!(
            "    broker {node}  {}{}  {:.2} MB/s  {:.2} × mean  {}\n",
            "█".repeat(filled),
            "░".repeat(BAR_WIDTH - filled),
            rate / 1e6,
            sample.ratio(rate),
            Counted(partitions(node), "partition"),
        )
    };
    sample.rates.iter().map(line).collect()
}

fn plain_line(sample: &Sample) -> String {
    let rates: Vec<_> = sample.rates.values().map(|rate| format!("{:.2}", rate / 1e6)).collect();
    format!(
        "  {:3.0} s    MB/s by broker: {:22}  busiest: {:.2} times the mean",
        sample.at,
        rates.join("  "),
        sample.highest_ratio()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Sample {
        Sample { at: 12.2, rates: [(1, 2.5e6), (2, 0.5e6), (3, 0.0)].into() }
    }

    #[test]
    fn bars_are_proportional_and_fit_a_terminal() {
        let bars = bars(&sample(), |_| 12);
        let filled: Vec<_> = bars.lines().map(|line| line.matches('█').count()).collect();
        assert_eq!(filled, [BAR_WIDTH, BAR_WIDTH / 4, 0]);
        assert!(bars.lines().all(|line| line.chars().count() < 80), "{bars}");
        assert!(bars.contains("2.50 MB/s  2.50 × mean  12 partitions"), "{bars}");
    }

    #[test]
    fn a_plain_line_has_every_broker() {
        let expected = "   12 s    MB/s by broker: 2.50  0.50  0.00        busiest: 2.50 times the mean";
        assert_eq!(plain_line(&sample()), expected);
    }
}
