//! Events between their columns and what is sent, whichever database they are in.

use aftercommit_core::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::headers::json;
use aftercommit_core::{Fault, Headers, StoreError};
use aftercommit_outbox::{Event, Unsent, Verdict};

/// Where headers stand that cannot be read, as they were found.
const UNREADABLE: &str = "aftercommit-unreadable-headers";

/// Headers as we wrote them or as anybody writes them. Never fails: an event that somebody else wrote is sent as far as it
/// can be understood.
pub(crate) fn headers(text: Option<String>) -> Headers {
    // JSON's own null is how some programs write that there are none.
    let Some(text) = text.filter(|text| text.trim() != "null") else { return Headers::new() };
    json::decode(&text).or_else(|| json::decode_object(&text)).unwrap_or_else(|| {
        let mut headers = Headers::new();
        headers.append(UNREADABLE, text);
        headers
    })
}

/// An event's headers and native properties as they are stored.
pub(crate) fn encode_headers(event: &Event) -> Result<(Option<String>, Option<String>), StoreError> {
    let message = event.message();
    let both =
        json::encode(&message.headers).and_then(|headers| Ok((headers, json::encode(&message.native)?)));
    both.map_err(|error| {
        StoreError::new(Fault::Refused, format!("the event {} cannot be kept", event.id())).with_source(error)
    })
}

/// What is written to an event that was not published.
pub(crate) struct UnsentUpdate {
    /// Seconds; 0 keeps the time at which it was due.
    pub(crate) after: f64,
    pub(crate) counts: bool,
    pub(crate) is_final: bool,
    /// `None` keeps the last one.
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
        // A NUL in the text would make PostgreSQL refuse the row.
        let error = event.error.as_deref().map(|error| readable(error, MAX_ERROR));
        Self { after, counts, is_final, error }
    }
}

/// An event outside a transaction would stay whatever becomes of the change that it tells of.
pub(crate) fn not_in_transaction() -> StoreError {
    let what = "an event can be appended inside a transaction only: begin one with sqlx, write what the event tells of, \
        append, commit";
    StoreError::new(Fault::Refused, what)
}
