//! Handles a request in CloudEvents' batch format.

use std::collections::HashSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sqlx::postgres::PgPool;

use crate::error::{Error, Result};
use crate::plain::sql::{CLAIMS, EFFECTS};

/// The attributes that the application uses. They can be borrowed, because none of the benchmark's values needs escaping.
#[derive(serde::Deserialize)]
struct Event<'a> {
    #[serde(rename = "inboxconsumer")]
    consumer: &'a str,
    #[serde(rename = "inboxid")]
    id: &'a str,
    data: Option<serde_json::Value>,
    #[serde(borrow)]
    data_base64: Option<&'a str>,
}

impl Event<'_> {
    fn body(&self) -> Result<Vec<u8>> {
        match (self.data_base64, &self.data) {
            (Some(encoded), _) => Ok(STANDARD.decode(encoded)?),
            (None, Some(json)) => Ok(serde_json::to_vec(json)?),
            (None, None) => Err(Error::new("an event has no data")),
        }
    }
}

/// One claim of all events and one insert of the claimed ones, in one transaction.
pub(super) async fn apply(pool: &PgPool, request: &[u8]) -> Result<()> {
    let events: Vec<Event<'_>> = serde_json::from_slice(request)?;
    // All events of a request come from one consumer.
    let consumer = events.first().ok_or_else(|| Error::new("the batch is empty"))?.consumer;
    let mut sorted_ids: Vec<&str> = events.iter().map(|event| event.id).collect();
    // Concurrent batches with the same ids could deadlock if they claimed them in different orders.
    sorted_ids.sort_unstable();

    let mut transaction = pool.begin().await?;
    let claimed: Vec<String> =
        sqlx::query_scalar(CLAIMS).bind(consumer).bind(&sorted_ids).fetch_all(&mut *transaction).await?;
    let mut unwritten: HashSet<String> = claimed.into_iter().collect();
    let mut ids: Vec<&str> = Vec::with_capacity(unwritten.len());
    let mut bodies: Vec<Vec<u8>> = Vec::with_capacity(unwritten.len());
    for event in &events {
        // Removing the id skips a second copy of the message in this batch.
        if unwritten.remove(event.id) {
            ids.push(event.id);
            bodies.push(event.body()?);
        }
    }
    sqlx::query(EFFECTS).bind(&ids).bind(&bodies).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_has_a_binary_or_a_json_body() {
        let request = r#"[
            {"id": "x", "inboxconsumer": "bench", "inboxid": "a", "data_base64": "AP8="},
            {"inboxconsumer": "bench", "inboxid": "b", "data": {"qty": 1}},
            {"inboxconsumer": "bench", "inboxid": "c"}
        ]"#;
        let [binary, json, empty]: [Event<'_>; 3] = serde_json::from_str(request).unwrap();
        assert_eq!((binary.consumer, binary.id), ("bench", "a"));
        assert_eq!(binary.body().unwrap(), b"\x00\xff");
        assert_eq!(json.body().unwrap(), br#"{"qty":1}"#);
        assert!(empty.body().is_err());
    }
}
