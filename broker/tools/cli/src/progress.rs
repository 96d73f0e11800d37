use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar on standard error. It is drawn only on a terminal.
pub struct Progress(ProgressBar);

impl Progress {
    /// Draws nothing.
    pub(crate) fn none() -> Self {
        Self(ProgressBar::hidden())
    }

    /// Counts bytes, with an optional total.
    pub fn bytes(what: &'static str, total: Option<u64>) -> Self {
        let counted = "{bytes}  {bytes_per_sec}";
        Self::with(what, total, &format!("  {{msg}}  {{bar:40}}  {counted}  {{eta}} left"), counted)
    }

    /// Counts records, with an optional total.
    pub fn records(what: &'static str, total: Option<u64>) -> Self {
        let counted = "{human_pos} records  {per_sec}";
        Self::with(what, total, &format!("  {{msg}}  {{bar:40}}  {counted}  {{eta}} left"), counted)
    }

    /// Counts a known number of partitions.
    pub fn partitions(what: &'static str, total: u64) -> Self {
        Self::with(
            what,
            Some(total),
            "  {msg}  {bar:40}  {human_pos} of {human_len} partitions  {elapsed}",
            "",
        )
    }

    fn with(what: &'static str, total: Option<u64>, known: &str, unknown: &str) -> Self {
        let (bar, template) = match total {
            Some(total) => (ProgressBar::new(total), known.to_owned()),
            None => (ProgressBar::no_length(), format!("  {{msg}}  {unknown}")),
        };
        let style = ProgressStyle::with_template(&template).expect("a constant template");
        Self(bar.with_style(style).with_message(what))
    }

    pub(crate) fn advance(&self, by: u64) {
        self.0.inc(by);
    }

    /// Shows the progress of work that another process performs.
    pub fn set(&self, done: u64, total: u64) {
        let is_first = self.0.length() == Some(0);
        self.0.set_length(total);
        self.0.set_position(done);
        // The work that was done before the bar appeared must not count towards the rate.
        if is_first {
            self.0.reset_eta();
        }
    }

    /// Hides the bar while `print` writes to the terminal.
    pub fn suspend(&self, print: impl FnOnce()) {
        self.0.suspend(print);
    }

    /// Removes the bar.
    pub fn end(&self) {
        self.0.finish_and_clear();
    }
}
