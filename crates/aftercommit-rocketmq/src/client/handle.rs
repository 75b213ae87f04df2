//! Reads receipt handles, and corrects the one that a proxy in local mode returns for a renewal.
//!
//! A handle's first field identifies the broker's checkpoint by its start offset, and the eighth is the message's offset.
//! A renewal creates a checkpoint for that message alone, but local mode returns the start offset of the original batch.
//! The broker confirms requests with such a handle without applying them, so each further renewal would cause a redelivery.
//! See <https://github.com/apache/rocketmq/issues/9583>.

/// Returns the handle as cluster mode writes it. A handle of another format is returned unchanged.
pub(super) fn renewed(handle: String) -> String {
    let is_offset = |field: &str| field.parse::<u64>().is_ok();
    match (handle.split_once(' '), handle.split(' ').nth(7)) {
        (Some((start, rest)), Some(offset)) if is_offset(start) && is_offset(offset) => {
            format!("{offset} {rest}")
        }
        _ => handle,
    }
}

/// Whether the message was received by an orderly poll, which has a reserved number in place of a checkpoint queue.
pub(crate) fn is_orderly(handle: &str) -> bool {
    handle.split(' ').nth(3) == Some("999")
}

/// The record's offset in the broker's commit log.
pub(crate) fn log_offset(handle: &str) -> Option<u64> {
    handle.split(' ').nth(8)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::renewed;

    #[test]
    fn renewed_handle_starts_at_its_own_message() {
        let correct = "8 1798314084667 10000 6 0 broker-a 0 8 73676";
        assert_eq!(renewed("1 1798314084667 10000 6 0 broker-a 0 8 73676".to_owned()), correct);
        assert_eq!(renewed(correct.to_owned()), correct);
    }

    #[test]
    fn other_formats_are_unchanged() {
        for handle in ["", "b3BhcXVl", "1 2 3", "v2 1 2 3 4 5 6 7 8", "1 2 3 4 5 6 7 x 9"] {
            assert_eq!(renewed(handle.to_owned()), handle);
        }
    }
}
