//! Restores the order of dead letters that republishing or redelivery has changed.

use std::collections::HashMap;

use aftercommit_core::Message;
use aftercommit_core::driver::dead_letter::{header, order, ordering_key};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The time of the last failure that the headers have, by the database's clock.
pub(super) fn failed_at(message: &Message) -> Option<OffsetDateTime> {
    let time = |name| OffsetDateTime::parse(message.headers.get(name)?.as_str()?, &Rfc3339).ok();
    time(header::LAST_FAILED_AT).or_else(|| time(header::FIRST_FAILED_AT))
}

/// Puts republished dead letters back in front, and then sorts those of each key by the time of their failure.
pub(super) fn restore<T>(mut dead_letters: Vec<T>, message: impl Fn(&T) -> &Message) -> Vec<T> {
    dead_letters.sort_by_cached_key(|it| order::recorded(&message(it).headers).unwrap_or(i64::MAX));
    let mut keys = HashMap::<_, Vec<(Option<OffsetDateTime>, usize)>>::new();
    for (index, message) in dead_letters.iter().map(&message).enumerate() {
        let Some(key) = ordering_key::of(message) else { continue };
        let of_key = keys.entry(key).or_default();
        // One without a time stays behind its predecessor.
        of_key.push((failed_at(message).or_else(|| of_key.last()?.0), index));
    }
    let mut indexes: Vec<_> = (0..dead_letters.len()).collect();
    for received in keys.into_values() {
        let mut sorted = received.clone();
        sorted.sort_unstable();
        for ((_, place), (_, index)) in received.into_iter().zip(sorted) {
            indexes[place] = index;
        }
    }
    let mut dead_letters: Vec<_> = dead_letters.into_iter().map(Some).collect();
    indexes.into_iter().filter_map(|index| dead_letters[index].take()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each is a name that starts with its key, the second of its failure, and its recorded order.
    fn restored(dead_letters: &[(&'static str, Option<u8>, Option<u8>)]) -> Vec<&'static str> {
        let messages = dead_letters.iter().map(|&(name, second, recorded)| {
            let mut message = Message::new("").with_key(&name[..1]);
            if let Some(second) = second {
                message.headers.set(header::LAST_FAILED_AT, format!("2026-01-01T00:00:{second:02}Z"));
            }
            if let Some(recorded) = recorded {
                message.headers.set(order::HEADER, recorded.to_string());
            }
            (name, message)
        });
        restore(messages.collect(), |(_, message)| message).into_iter().map(|(name, _)| name).collect()
    }

    #[test]
    fn copies_precede_the_others_when_their_times_are_equal() {
        let dead_letters = [("a3", Some(1), None), ("a2", Some(1), Some(10)), ("a1", Some(1), Some(9))];
        assert_eq!(restored(&dead_letters), ["a1", "a2", "a3"]);
    }

    #[test]
    fn failure_times_order_only_the_dead_letters_of_one_key() {
        let dead_letters =
            [("a2", Some(5), None), ("b1", Some(1), None), ("a3", None, None), ("a1", Some(4), None)];
        assert_eq!(restored(&dead_letters), ["a1", "b1", "a2", "a3"]);
    }
}
