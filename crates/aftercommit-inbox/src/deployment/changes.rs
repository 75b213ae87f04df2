//! Compares the settings of a start with those of the previous one.

use std::time::Duration;

use aftercommit_core::driver::inert;
use aftercommit_core::{ConfigError, RouteSummary};

use super::{Deployment, Stage};
use crate::environment;
use crate::retention::REPUBLISHING_TIME;

const LOOK_UP: &str = "set former_id in a config file, or Consumer::former_ids in Rust";

/// Refuses an id rule under which a handled message would count as new. `former` describes the ids that are looked up too.
pub(super) fn check_ids(
    name: &str,
    before: &Deployment,
    now: &Deployment,
    former: Option<&str>,
) -> Result<(), ConfigError> {
    let invalid = |reason| Err(ConfigError::Invalid { what: "the id rule", reason });
    let is_looked_up = |ids: &str| ids == now.ids || Some(ids) == former;
    let source = &now.source;
    if before.stage == Stage::Started && !is_looked_up(&before.ids) {
        return invalid(format!(
            "{name} has identified the messages of {source} by {}, and now would by {}, so one that arrives again would be handled \
             again; restore that rule, or keep looking it up: {LOOK_UP}",
            inert(&before.ids),
            now.ids
        ));
    }
    let Some((replaced, replaced_at)) = &before.replaced_ids else { return Ok(()) };
    let age = environment::now_utc().unix_timestamp() - replaced_at;
    let age = Duration::from_secs(age.try_into().unwrap_or(0));
    let remaining = now.retention.unwrap_or(REPUBLISHING_TIME).saturating_sub(age);
    if remaining.is_zero() || is_looked_up(replaced) {
        return Ok(());
    }
    invalid(format!(
        "{name} has recently identified the messages of {source} by {}, and one of those can still arrive again; keep looking that \
         rule up for {} h more: {LOOK_UP}",
        inert(replaced),
        remaining.as_secs().div_ceil(3600)
    ))
}

/// Refuses a new rule for the type while all other types are skipped, because a mistake in it would skip every message.
pub(super) fn check_types(
    name: &str,
    before: &Deployment,
    now: &Deployment,
    routes: &[RouteSummary],
) -> Result<(), ConfigError> {
    let skips_others = routes.iter().any(|route| route.event_type.is_none() && route.is_ignored);
    let new_rule = now.type_rules.difference(&before.type_rules).next();
    let Some(rule) = new_rule.filter(|_| skips_others && !before.type_rules.is_empty()) else {
        return Ok(());
    };
    let reason = format!(
        "{name} would now take a message's type from {rule}, and skip every message for which that names no table; deploy this \
         change without the table [on.\"*\"] first, so that such a message is a dead letter"
    );
    Err(ConfigError::Invalid { what: "the key `type`", reason })
}

/// Returns one warning for each change that the program states, or that cannot be told from a refactoring.
pub(super) fn warnings(name: &str, before: &Deployment, now: &Deployment) -> Vec<String> {
    let mut warnings = Vec::new();
    if before.stage != Stage::Started {
        return warnings;
    }
    let source = &now.source;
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
    if let (Some(earlier), Some(current)) = (before.crates.first(), now.crates.first())
        && before.crates.is_disjoint(&now.crates)
    {
        warnings.push(format!(
            "{name} had its handlers of {source} in the crate {} at its last start, and now has them in {current}; unless this deploy \
             moves them, two services use one consumer name and each takes the other's messages: give each its own name",
            inert(earlier),
        ));
    }
    warnings
}
