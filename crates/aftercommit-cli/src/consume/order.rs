//! States at startup which order holds.

use aftercommit::core::Order;
use aftercommit_mapping::source::Source;

use crate::config::Config;

/// `delivery` is the broker's order, if that is known.
pub(super) fn describe(config: &Config, delivery: Option<Order>) -> String {
    let Some(routed) = config.routed().next() else {
        return "order: that of each queue or partition; later events wait for a retry, and behind a dead letter".to_owned();
    };
    let key = Vec::from_iter(config.mapping.key.iter().map(Source::to_string)).join(" and ");
    let mut parts = vec![match (key.as_str(), config.ordered_keyless) {
        ("", true) => "by key, and messages without a key one at a time per queue or partition".to_owned(),
        ("", false) => "by key, and none for messages without a key".to_owned(),
        (key, _) => format!("by {key}, within each queue or partition"),
    }];
    let retry = &routed.retry;
    parts.push(
        match (retry.blocks_keys(), retry.dead_letters_block()) {
            _ if key.is_empty() && config.ordered_keyless && routed.passes_keyless_dead_letters() => {
                "later messages wait for a retry, and those with a key also behind a dead letter"
            }
            (_, true) => "later messages wait for a retry, and behind a dead letter",
            (true, _) => "later messages wait for a retry",
            (false, _) => "later messages overtake a retry",
        }
        .to_owned(),
    );
    parts.extend((config.subscriptions.len() > 1).then(|| "there is none between sources".to_owned()));
    parts.extend(
        match delivery {
            Some(Order::None) => {
                Some("but the broker does not guarantee an order for this source without its ordered mode")
            }
            Some(Order::PerSource) if !routed.requires_order => {
                Some("none between instances, because the file opts out of it")
            }
            _ => None,
        }
        .map(str::to_owned),
    );
    format!("order: {}", parts.join("; "))
}
