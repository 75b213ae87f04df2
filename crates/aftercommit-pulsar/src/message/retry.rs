use std::time::Duration;

use aftercommit_core::{HeaderValue, Message};
use rand::RngExt as _;

use super::native;
use crate::message::clock;

/// Delays a message's delivery by `after` plus up to 10% jitter, so that messages that failed together do not return
/// together.
pub(crate) fn with_retry_delay(mut message: Message, after: Duration) -> Message {
    message.native.remove(native::DELIVER_AT_TIME);
    if !after.is_zero() {
        let waits = rand::rng().random_range(clock::millis(after)..=clock::millis(with_max_jitter(after)));
        let at = clock::now().saturating_add(waits);
        message.native.set(native::DELIVER_AT_TIME, HeaderValue::I64(at));
    }
    message
}

/// The longest actual delay for a requested delay of `after`.
pub(crate) fn with_max_jitter(after: Duration) -> Duration {
    after.saturating_add(after / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_delay_sets_a_jittered_delivery_time_and_zero_clears_it() {
        let second = Duration::from_secs(1);
        let at =
            |message: &Message| message.native.get(native::DELIVER_AT_TIME).and_then(HeaderValue::as_i64);
        let mut seen = Vec::new();
        for _ in 0..50 {
            let before = clock::now();
            let sent = at(&with_retry_delay(Message::new("x"), second * 100)).unwrap();
            assert!((before + 100_000..=clock::now() + 110_000).contains(&sent), "{}", sent - before);
            seen.push(sent);
        }
        seen.sort_unstable();
        assert!(seen[49] - seen[0] > 1000, "the delays have no jitter");
        let delayed = with_retry_delay(Message::new("x"), second);
        assert_eq!(at(&with_retry_delay(delayed, Duration::ZERO)), None);
        assert!(at(&with_retry_delay(Message::new("x"), Duration::MAX)).is_some());
    }
}
