//! The keys that choose a config file's order, and what waits for a failed message.

use aftercommit::{KeyOrder, RetryPolicy, Subscription};
use aftercommit_diagnostics::command::CommandError;

use super::root::Root;
use super::table::Entry;
use super::values::retry_policy;

/// Adds the order and the retry policy to a subscription that has its failure storage.
pub(super) fn with_order(
    root: &Root<'_>,
    mut subscription: Subscription,
) -> Result<Subscription, CommandError> {
    if let Some(order) = stated_order(root)? {
        subscription = subscription.with_order(order);
    }
    refuse_contradictions(root, &subscription)?;
    let policy = retry(root, subscription.order())?;
    Ok(subscription.with_retry(policy))
}

fn stated_order(root: &Root<'_>) -> Result<Option<KeyOrder>, CommandError> {
    let ordered = root.read("ordered", order_of)?;
    let opts_out = root.flag("unordered", false)? || !root.flag("blocking_keys", true)?;
    Ok(ordered.or(opts_out.then_some(KeyOrder::Unordered)))
}

fn order_of(entry: &Entry<'_>) -> Result<KeyOrder, CommandError> {
    match (entry.boolean(), entry.text()) {
        (Ok(true), _) => Ok(KeyOrder::WithKeyless),
        (Ok(false), _) => Ok(KeyOrder::Unordered),
        (_, Ok("by_key")) => Ok(KeyOrder::ByKey),
        _ => Err(entry.at.error("expected \"by_key\", true or false")),
    }
}

fn refuse_contradictions(root: &Root<'_>, subscription: &Subscription) -> Result<(), CommandError> {
    const ORDERED: &str = "it contradicts `ordered`; remove one of the two";
    if subscription.order() == KeyOrder::WithKeyless {
        root.refuse(&["blocking_dead_letters", "ordered_keyless"], false, ORDERED)?;
    }
    if subscription.requires_order {
        root.refuse(&["blocking_keys"], false, ORDERED)?;
        root.refuse(&["unordered"], true, ORDERED)?;
    }
    if let Some(entry) = root.get("failures").filter(|_| subscription.has_failures_at_broker()) {
        if subscription.requires_order {
            return Err(entry.at.error("`ordered` needs failures in the database; remove it"));
        }
        let reason = "only a dead letter in the database can block its key; remove failures = \"broker\"";
        root.refuse(&["blocking_dead_letters"], true, reason)?;
    }
    if !root.flag("blocking_keys", true)? {
        let reason = "it contradicts blocking_keys = false; remove one of the two";
        root.refuse(&["blocking_dead_letters"], true, reason)?;
    }
    Ok(())
}

fn retry(root: &Root<'_>, order: KeyOrder) -> Result<RetryPolicy, CommandError> {
    let policy = root.read("retry", retry_policy)?.unwrap_or_default();
    if !root.flag("blocking_keys", true)? {
        return Ok(policy);
    }
    Ok(match root.read("blocking_dead_letters", Entry::boolean)? {
        Some(true) => policy.blocking_dead_letters(),
        // The order then decides.
        None if order != KeyOrder::Unordered => policy,
        _ => policy.blocking_keys(),
    })
}
