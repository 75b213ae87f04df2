//! Encodes what a producer stores, for the stores and for [`OutboxSql`](crate::OutboxSql).

use std::time::SystemTime;

use aftercommit_core::driver::headers::json;
use aftercommit_core::driver::trace;
use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::Event;
use time::OffsetDateTime;

/// 9999-12-30, the latest time that the tables accept.
const MAX_MILLIS: u128 = 253_402_128_000_000;

/// Encodes an event's headers, with the caller's trace context, and its native properties for storage.
pub(crate) fn encode_headers(event: &Event) -> Result<(Option<String>, Option<String>), StoreError> {
    let message = event.message();
    let headers = trace::with_current_context(&message.headers);
    let both = json::encode(&headers).and_then(|headers| Ok((headers, json::encode(&message.native)?)));
    both.map_err(|error| {
        StoreError::new(Fault::Refused, format!("failed to encode the headers of event {}", event.id()))
            .with_source(error)
    })
}

/// Checks that the events can be scheduled, and formats their time in RFC 3339, as SQLite stores it. It is rounded up, so that none is early.
pub(crate) fn encode_not_before(events: &[Event], time: SystemTime) -> Result<String, StoreError> {
    if let Some(event) = events.iter().find(|event| event.sequence().is_some()) {
        let what = format!(
            "event {} has a sequence and cannot be scheduled: it would block its aggregate, and cancelling it would leave a gap; \
             schedule it without a sequence",
            event.id()
        );
        return Err(StoreError::new(Fault::Refused, what));
    }
    let millis =
        time.duration_since(SystemTime::UNIX_EPOCH).ok().map(|since| since.as_nanos().div_ceil(1_000_000));
    let nanos = millis.filter(|millis| *millis <= MAX_MILLIS).map(|millis| millis.cast_signed() * 1_000_000);
    let time =
        nanos.and_then(|nanos| OffsetDateTime::from_unix_timestamp_nanos(nanos).ok()).ok_or_else(|| {
            StoreError::new(
                Fault::Refused,
                "the time to publish is out of range; use one in the years 1970 to 9999",
            )
        })?;
    let (hour, minute, second, milli) = time.to_hms_milli();
    Ok(format!("{}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z", time.date()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn time_is_rounded_up_to_milliseconds_and_limited_to_the_column_range() {
        let encode =
            |since| encode_not_before(&[], SystemTime::UNIX_EPOCH + since).map_err(|error| error.fault());
        assert_eq!(encode(Duration::ZERO).unwrap(), "1970-01-01T00:00:00.000Z");
        assert_eq!(encode(Duration::from_nanos(1)).unwrap(), "1970-01-01T00:00:00.001Z");
        assert_eq!(encode(Duration::new(86_399, 999_000_001)).unwrap(), "1970-01-02T00:00:00.000Z");
        let latest = Duration::from_millis(MAX_MILLIS.try_into().unwrap());
        assert_eq!(encode(latest).unwrap(), "9999-12-30T00:00:00.000Z");
        assert_eq!(encode(latest + Duration::from_nanos(1)), Err(Fault::Refused));
        encode_not_before(&[], SystemTime::UNIX_EPOCH - Duration::from_secs(1)).unwrap_err();
    }
}
