//! JSON text of bounded size. Every decoded value adds to the text, so the size also bounds the work.

use std::fmt::Display;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::{Result, SchemaError};

const MAX_OUTPUT_BYTES: usize = 8 << 20;
const MAX_DEPTH: usize = 100;

#[derive(Default)]
pub(crate) struct Output(String);

impl Output {
    pub(crate) fn raw(&mut self, text: &str) -> Result<()> {
        if self.0.len() + text.len() > MAX_OUTPUT_BYTES {
            let limit = MAX_OUTPUT_BYTES >> 20;
            return Err(SchemaError::new(format!("the decoded record is larger than {limit} MiB")));
        }
        self.0.push_str(text);
        Ok(())
    }

    /// Writes the comma that precedes every element of an object or array except the first.
    pub(crate) fn element(&mut self) -> Result<()> {
        if self.0.ends_with(['{', '[']) { Ok(()) } else { self.raw(",") }
    }

    pub(crate) fn key(&mut self, name: &str) -> Result<()> {
        self.element()?;
        self.string(name)?;
        self.raw(":")
    }

    pub(crate) fn string(&mut self, text: &str) -> Result<()> {
        self.raw(&serde_json::to_string(text).map_err(SchemaError::new)?)
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<()> {
        self.string(&STANDARD.encode(bytes))
    }

    pub(crate) fn plain(&mut self, value: impl Display) -> Result<()> {
        self.raw(&value.to_string())
    }

    /// JSON has no numbers for infinity and NaN, so they become strings.
    pub(crate) fn float(&mut self, value: impl Into<f64> + std::fmt::Debug + Copy) -> Result<()> {
        let text = format!("{value:?}");
        if value.into().is_finite() { self.raw(&text) } else { self.string(&text) }
    }

    pub(crate) fn finish(self) -> String {
        self.0
    }

    /// Like [`finish`](Self::finish), but a single string loses its quotes.
    pub(crate) fn finish_unquoted(self) -> String {
        if self.0.starts_with('"') { serde_json::from_str(&self.0).unwrap_or(self.0) } else { self.0 }
    }
}

/// The depth of the values within a value at `depth`.
pub(crate) fn deeper(depth: usize) -> Result<usize> {
    match depth < MAX_DEPTH {
        true => Ok(depth + 1),
        false => Err(SchemaError::new(format!("the record is nested more than {MAX_DEPTH} levels deep"))),
    }
}
