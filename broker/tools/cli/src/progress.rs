use indicatif::{ProgressBar, ProgressStyle};

/// A bar on standard error for what takes long. Nothing is drawn unless a person looks.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Draws nothing.
    pub(crate) fn none() -> Self {
        Self(ProgressBar::hidden())
    }

    /// Counts bytes, of which there may be a known number.
    pub(crate) fn bytes(what: &'static str, total: Option<u64>) -> Self {
        let counted = "{bytes}  {bytes_per_sec}";
        Self::with(what, total, &format!("  {{msg}}  {{bar:40}}  {counted}  {{eta}} left"), counted)
    }

    /// Counts records, of which there may be a known number.
    pub(crate) fn records(what: &'static str, total: Option<u64>) -> Self {
        let counted = "{human_pos} records  {per_sec}";
        Self::with(what, total, &format!("  {{msg}}  {{bar:40}}  {counted}  {{eta}} left"), counted)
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

    /// Takes the bar away.
    pub(crate) fn end(&self) {
        self.0.finish_and_clear();
    }
}
