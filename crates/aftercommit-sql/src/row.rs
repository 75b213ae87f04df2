//! Conversions between outbox events and their columns.

use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::driver::headers::json;
use aftercommit_core::{Fault, Headers, StoreError};
use aftercommit_outbox::driver::{Unsent, Verdict};

/// The header that carries the raw text of headers that cannot be parsed.
const UNREADABLE: &str = "aftercommit-unreadable-headers";

/// Parses stored headers, in this crate's format or as a plain JSON object. Never fails, so that events inserted by
/// other programs are still published.
pub(crate) fn headers(text: Option<String>) -> Headers {
    // Some programs write JSON `null` for no headers.
    let Some(text) = text.filter(|text| text.trim() != "null") else { return Headers::new() };
    json::decode(&text).or_else(|| json::decode_object(&text)).unwrap_or_else(|| {
        let mut headers = Headers::new();
        headers.append(UNREADABLE, text);
        headers
    })
}

/// The column changes for an event that was not published.
pub(crate) struct UnsentUpdate {
    /// The retry delay in seconds; 0 keeps the current due time.
    pub(crate) after: f64,
    pub(crate) counts: bool,
    pub(crate) is_final: bool,
    /// `None` keeps the previous error.
    pub(crate) error: Option<String>,
}

impl UnsentUpdate {
    pub(crate) fn new(event: &Unsent) -> Self {
        let (after, counts, is_final) = match event.verdict {
            Verdict::Unanswered { after } => (after.as_secs_f64(), false, false),
            Verdict::Refused { after } => (after.as_secs_f64(), true, false),
            Verdict::Failed => (0.0, true, true),
            Verdict::Behind => (0.0, false, false),
        };
        // PostgreSQL rejects text that contains NUL.
        let error = event.error.as_deref().map(|error| readable(error, MAX_ERROR));
        Self { after, counts, is_final, error }
    }

    /// Whether the event can be claimed again at once.
    pub(crate) fn is_due(&self) -> bool {
        self.after == 0.0 && !self.is_final
    }
}

/// Outside a transaction, an event would be committed independently of the change that it describes.
pub(crate) fn not_in_transaction() -> StoreError {
    let what =
        "events must be appended inside a transaction; begin one with sqlx, and commit it after append";
    StoreError::new(Fault::Refused, what)
}
