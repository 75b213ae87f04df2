//! What a subscription's deployments handle and bind.

use std::collections::{BTreeMap, BTreeSet};

use aftercommit_core::{Binding, RouteSummary, StoreError, Subscription};
use serde::{Deserialize, Serialize};

use super::Stage;
use crate::dead_letters::stored::retry_conflicts;
use crate::environment;
use crate::failures::other_routes::MAX_AGE;
use crate::store::InboxStore;

/// For how many seconds a start that has not finished counts as a running instance.
const MAX_START_SECONDS: i64 = 60;

/// A binding's exchange and key.
pub(crate) type StoredBinding = (String, String);

/// What one instance handles and binds. The names of the fields are stored, so they must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Wiring {
    /// The event types that have a handler of their own.
    pub types: BTreeSet<String>,
    /// The exchanges and keys of its bindings.
    pub bindings: BTreeSet<StoredBinding>,
}

impl Wiring {
    pub(crate) fn new(subscription: &Subscription, routes: &[RouteSummary]) -> Self {
        Self {
            types: routes.iter().filter_map(RouteSummary::handled_type).map(str::to_owned).collect(),
            bindings: subscription.bindings.iter().map(|it| (it.from.clone(), it.key.clone())).collect(),
        }
    }
}

/// What all deployments of a subscription have handled and bound. The names of the fields are stored, so they must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct WiringHistory {
    /// The types that a deployment has handled, until one ignores them by name.
    pub(crate) types: BTreeSet<String>,
    /// The new types of starts that have not finished, each with the start's time in seconds since 1970.
    pub(crate) starting_types: BTreeMap<String, i64>,
    /// The bindings that the latest start lacked, and that the broker may still have.
    pub(crate) dropped_bindings: BTreeSet<StoredBinding>,
    /// The bindings that an instance has removed, or is removing.
    pub(crate) removed_bindings: BTreeSet<StoredBinding>,
}

impl WiringHistory {
    /// Whether a deployment has started with a handler for this type.
    #[must_use]
    pub fn has_handled(&self, event_type: &str) -> bool {
        self.types.contains(event_type)
    }

    /// Returns the bindings that were removed because the program has dropped them.
    #[must_use]
    pub fn removed_bindings(&self) -> Vec<Binding> {
        self.removed_bindings.iter().map(|(from, key)| Binding::new(from, key)).collect()
    }

    pub(crate) fn routed_types(&self) -> impl Iterator<Item = &String> {
        self.types.iter().chain(self.starting_types.keys())
    }

    /// The new types of the starts that may still finish.
    pub(crate) fn types_of_starts(&self) -> impl Iterator<Item = &String> {
        let oldest = environment::now_utc().unix_timestamp() - MAX_START_SECONDS;
        self.starting_types.iter().filter(move |(_, began)| **began >= oldest).map(|(name, _)| name)
    }
}

/// Records the types that a starting instance adds to its subscription, and returns once no running instance takes them as other types.
/// Call it before the process can append an event of such a type.
///
/// # Errors
/// [`StoreError`] if a statement fails.
///
/// # Cancel safety
/// Cancel safe.
pub async fn announce_types<S: InboxStore>(
    store: &S,
    broker: &str,
    subscriptions: &[(&Subscription, Vec<RouteSummary>)],
) -> Result<(), StoreError> {
    let control = store.consumer_control();
    let now = environment::now_utc().unix_timestamp();
    let mut has_added = false;
    for mut record in control.deployments().await? {
        let own = subscriptions.iter().find(|(subscription, _)| record.is_of(subscription, broker));
        let Some((subscription, routes)) = own.filter(|_| record.stage == Stage::Started) else { continue };
        let new = &Wiring::new(subscription, routes).types - &record.wiring.types;
        if new.is_empty() {
            continue;
        }
        record.wiring.starting_types.extend(new.into_iter().map(|name| (name, now)));
        retry_conflicts(|| control.replace_deployment(&record)).await?;
        has_added = true;
    }
    if has_added {
        tokio::time::sleep(MAX_AGE).await;
    }
    Ok(())
}
