//! The entries that a subscription will not deliver again.

use std::ops::Range;

use aftercommit_core::BrokerError;
use serde_json::Value;

use super::inspect::cursor_stats;
use super::stored::{after, internal_stats};
use crate::config::Config;
use crate::entry_id::EntryId;
use crate::topic::Topic;

/// Sorted ranges of ids that are acknowledged or have no entry.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged(Vec<Range<EntryId>>);

impl Acknowledged {
    fn of(stats: &Value, subscription: &str) -> Option<Self> {
        let cursor = cursor_stats(stats, subscription);
        let (mut ranges, mut end) = (Vec::new(), EntryId::default());
        ranges.push(end..after(cursor["markDeletePosition"].as_str()?)?);
        for ledger in stats["ledgers"].as_array()? {
            let first = EntryId { ledger: ledger["ledgerId"].as_u64()?, entry: 0 };
            ranges.push(end..first);
            end = EntryId { entry: ledger["entries"].as_u64()?, ..first };
        }
        for range in cursor["individuallyDeletedMessages"].as_str()?.split('(').skip(1) {
            let (before, last) = range.split_once(']')?.0.split_once("..")?;
            ranges.push(after(before)?..after(last)?);
        }
        ranges.sort_unstable_by_key(|range| range.start);
        Some(Self(ranges))
    }

    pub(crate) fn covers(&self, ids: Range<EntryId>) -> bool {
        let skip = |next, range: &Range<EntryId>| if range.contains(&next) { range.end } else { next };
        ids.is_empty() || self.0.iter().fold(ids.start, skip) >= ids.end
    }
}

/// `None`: the broker does not report them.
pub(crate) async fn acknowledged(
    config: &Config,
    topic: &Topic,
    subscription: &str,
) -> Result<Option<Acknowledged>, BrokerError> {
    Ok(internal_stats(config, topic).await?.and_then(|stats| Acknowledged::of(&stats, subscription)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ranges_continue_across_ledgers() {
        let stats = json!({
            "ledgers": [{ "ledgerId": 3, "entries": 10 }, { "ledgerId": 8, "entries": 0 }],
            "cursors": { "a+b": { "markDeletePosition": "3:1", "individuallyDeletedMessages": "[(3:4..3:9],(8:-1..8:2]]" } },
        });
        let acknowledged = Acknowledged::of(&stats, "a b").unwrap();
        for (ids, expected) in [
            ([(0, 0), (3, 2)], true),
            ([(0, 0), (3, 3)], false),
            ([(3, 5), (8, 3)], true),
            ([(3, 4), (8, 3)], false),
            ([(3, 5), (8, 4)], false),
        ] {
            let [from, to] = ids.map(|(ledger, entry)| EntryId { ledger, entry });
            assert_eq!(acknowledged.covers(from..to), expected, "{ids:?}");
        }
    }
}
