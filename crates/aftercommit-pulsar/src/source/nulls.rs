//! Null values inside batches.
//!
//! The client library drops a member's `null_value` flag when it splits a batch, so null and empty look the same. The REST API
//! returns the entry decompressed, with the flags.

use std::collections::BTreeSet;

use aftercommit_core::BrokerError;

use super::spec::SubscriptionSpec;
use crate::entry_id::EntryId;
use crate::source::entries::Member;
use crate::topology;

/// Field numbers of `SingleMessageMetadata`.
const PAYLOAD_SIZE: u64 = 3;
const NULL_VALUE: u64 = 9;

/// Remembers the last entry fetched: members of a batch arrive together.
#[derive(Debug, Default)]
pub(super) struct Nulls {
    last: Option<(EntryId, BTreeSet<u32>)>,
}

impl Nulls {
    /// Whether this member, whose payload is empty, is a null value. Fails while the REST API is unavailable.
    pub(super) async fn is_null(
        &mut self,
        spec: &SubscriptionSpec,
        member: Member,
    ) -> Result<bool, BrokerError> {
        if self.last.as_ref().is_none_or(|(entry, _)| *entry != member.entry) {
            self.last = Some((member.entry, fetch(spec, member.entry).await?));
        }
        Ok(self.last.as_ref().is_some_and(|(_, nulls)| nulls.contains(&member.index)))
    }
}

async fn fetch(spec: &SubscriptionSpec, entry: EntryId) -> Result<BTreeSet<u32>, BrokerError> {
    let payload = topology::payload(&spec.config, &spec.topic, entry).await?;
    let nulls = payload.and_then(|batch| null_members(&batch).ok_or_else(|| "it is not a batch".to_owned()));
    // Waiting would not change a refusal, and would stop the partition.
    Ok(nulls.unwrap_or_else(|reason| {
        tracing::warn!(
            topic = %spec.topic, entry.ledger, entry.entry, reason,
            "failed to fetch a batch from the REST API; its null values are delivered as empty bodies. \
             Allow this role to peek at messages, or disable batching in the producer"
        );
        BTreeSet::new()
    }))
}

/// The indexes of the null members; `None` if the batch is malformed. Each member is a 32-bit length, its metadata, and its payload.
fn null_members(mut batch: &[u8]) -> Option<BTreeSet<u32>> {
    let (mut nulls, mut index) = (BTreeSet::new(), 0);
    while !batch.is_empty() {
        let length = u32::from_be_bytes(take(&mut batch, 4)?.try_into().ok()?);
        let (size, is_null) = member(take(&mut batch, length.into())?)?;
        take(&mut batch, size)?;
        if is_null {
            nulls.insert(index);
        }
        index += 1;
    }
    Some(nulls)
}

/// Payload size and null flag. Decoded here: the library's type would tie this crate to the library's version of `prost`.
fn member(mut metadata: &[u8]) -> Option<(u64, bool)> {
    let (mut size, mut is_null) = (None, false);
    while !metadata.is_empty() {
        let tag = varint(&mut metadata)?;
        let skipped = match (tag >> 3, tag & 7) {
            (field, 0) => {
                let value = varint(&mut metadata)?;
                match field {
                    PAYLOAD_SIZE => size = Some(value),
                    NULL_VALUE => is_null = value != 0,
                    _ => {}
                }
                0
            }
            (_, 1) => 8,
            (_, 2) => varint(&mut metadata)?,
            (_, 5) => 4,
            _ => return None,
        };
        take(&mut metadata, skipped)?;
    }
    Some((size?, is_null))
}

fn take<'a>(bytes: &mut &'a [u8], count: u64) -> Option<&'a [u8]> {
    bytes.split_off(..usize::try_from(count).ok()?)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *take(bytes, 1)?.first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From Apache's Python client: `{}`, null, empty.
    const BATCH: &[u8] = b"\0\0\0\x14\n\x0e\n\tmessageId\x12\x010\x18\x02@\0{}\
        \0\0\0\x16\n\x0e\n\tmessageId\x12\x011\x18\0@\x01H\x01\
        \0\0\0\x14\n\x0e\n\tmessageId\x12\x012\x18\0@\x02";

    #[test]
    fn null_members_differ_from_empty_ones() {
        assert_eq!(null_members(BATCH), Some([1].into()));
        let long = [&b"\0\0\0\x03\x18\xac\x02"[..], &[b'H'; 300], BATCH].concat();
        assert_eq!(null_members(&long), Some([2].into()));
    }

    #[test]
    fn truncated_batch_is_malformed() {
        let whole: Vec<_> = (1..BATCH.len()).filter(|end| null_members(&BATCH[..*end]).is_some()).collect();
        assert_eq!(whole, [26, 52], "only where a member ends");
    }
}
