//! The warnings that follow from comparing a start with the previous one.

use aftercommit_core::driver::inert;

use super::{Deployment, Stage};

/// Returns one warning for each change that can lose, double or reorder an effect. `former_ids` are those that the consumer still
/// looks up.
pub(super) fn warnings(
    name: &str,
    before: &Deployment,
    now: &Deployment,
    former_ids: Option<&str>,
) -> Vec<String> {
    let mut warnings = Vec::from_iter(possible_rename(name, now));
    if before.stage != Stage::Started {
        return warnings;
    }
    let source = &now.source;
    if before.broker_identity().differs_from(&now.broker_identity()) {
        warnings.push(format!(
            "{name} has read {source} on {}, and now reads it on {}; if that is another broker, keep an instance on the first until \
             it is drained",
            inert(before.broker_identity()),
            now.broker_identity()
        ));
    }
    let has_lost_order = before.is_ordered && !now.is_ordered;
    if has_lost_order || (before.blocks_keys && !now.blocks_keys) {
        let fix = if has_lost_order { "remove `unordered`" } else { "restore blocking keys" };
        warnings.push(format!(
            "{name} kept each key's order on {source} at its last start, and no longer does, so a later message can overtake a \
             failed one; if its handler relies on the order, {fix}"
        ));
    }
    if before.stores_failures && !now.stores_failures {
        warnings.push(format!(
            "{name} kept its failures from {source} in the database at its last start, and now keeps them at the broker; the stored \
             ones remain in the database, and `aftercommit dlq` needs `--failures database` for them"
        ));
    }
    if before.ids != now.ids && former_ids != Some(&before.ids) {
        warnings.push(format!(
            "{name} identified the messages of {source} by {} at its last start, and now by {}, so a redelivered one is handled \
             again, and one whose new id is not unique is skipped; restore that, or in Rust pass the earlier policy to Consumer::former_ids",
            inert(&before.ids),
            now.ids
        ));
    }
    warnings.extend(missing_routes(name, before, now));
    warnings
}

/// The names of the other consumers that have read the same source.
pub(super) fn others_on_source(records: &[Deployment], own: &Deployment) -> Vec<String> {
    let identity = own.broker_identity();
    let has_same_source =
        |other: &Deployment| other.source == own.source && !other.broker_identity().differs_from(&identity);
    let others =
        records.iter().filter(|it| it.has_run() && !own.has_name(&it.consumer) && has_same_source(it));
    others.map(|other| inert(&other.consumer).to_string()).collect()
}

pub(super) fn shared_queue(name: &str, queue: &str, others: &[String]) -> String {
    format!(
        "{name} reads the queue {queue}, which {} has also read; a queue gives each message to only one consumer, so each misses the \
         other's messages: give each consumer a queue of its own, or run `aftercommit inbox forget` for a retired one",
        others.join(" and ")
    )
}

fn possible_rename(name: &str, record: &Deployment) -> Option<String> {
    let first = inert(record.possible_originals.first()?);
    let others = Vec::from_iter(record.possible_originals.iter().map(|other| inert(other).to_string()));
    Some(format!(
        "{name} is a new consumer of messages that {} has also consumed in this database, and its own inbox does not prevent \
         handling them again; if it was renamed, set renamed_from to its original name, such as \"{first}\", and otherwise set \
         confirm_new_consumer",
        others.join(" and ")
    ))
}

/// Two services with one consumer name have different routes, and each takes messages that the other needs.
fn missing_routes(name: &str, before: &Deployment, now: &Deployment) -> Option<String> {
    let is_kept = |route: &String| now.routes.iter().flatten().any(|current| current == route);
    let missing = before.routes.iter().flatten().filter(|route| !is_kept(route));
    let missing = Vec::from_iter(missing.map(|route| inert(route).to_string()));
    (!missing.is_empty()).then(|| {
        format!(
            "{name} had routes on {} at its last start that this instance lacks: {}; unless this deploy removes or moves them, \
             another service uses the same consumer name and each takes the other's messages: give each its own name",
            now.source,
            missing.join(", ")
        )
    })
}
