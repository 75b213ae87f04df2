//! A subscription's access to its rows. One with failures at the broker can have rows from an earlier deployment.

use std::sync::Arc;

use aftercommit_core::driver::budget::DEFAULT_MEMORY_BUDGET;
use aftercommit_core::driver::key_rule::{DeriveKeys, KeyRule};
use aftercommit_core::{ConfigError, Delivery, Subscription};

use super::auto_replays::AutoReplays;
use super::blocked_keys::BlockedKeys;
use super::delivery::KeyLease;
use super::other_routes::OtherRoutes;
use super::schedule::Schedule;
use super::{DueRow, FailureStore, LeasedKey, Scope, stored_rows};
use crate::consumer::AnyConsumer;
use crate::convert::set_ordering_key;
use crate::error::ConsumerError;
use crate::lease::new_token;
use crate::settings::Settings;

/// The state that one subscription's lanes and poller share.
#[derive(Clone)]
pub(crate) struct Storage {
    pub(crate) store: Arc<dyn FailureStore>,
    pub(crate) scope: Scope,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) blocked_keys: Arc<BlockedKeys>,
    /// `None` in a test, where only the test runs a stored message again.
    pub(crate) auto_replays: Option<Arc<AutoReplays>>,
    pub(crate) other_routes: Arc<OtherRoutes>,
    /// Whether failed deliveries from the broker become rows.
    pub(crate) stores_failures: bool,
    /// Whether it stores failures, or had rows at its start.
    pub(super) expects_rows: bool,
    /// The size limit for all rows in memory.
    pub(super) max_bytes: usize,
}

impl Storage {
    /// Takes the rows' part of the memory budget.
    pub(crate) async fn open(
        consumer: &AnyConsumer,
        broker: &'static str,
        subscription: &mut Subscription,
        settings: &Settings,
    ) -> Result<Self, ConsumerError> {
        let stores_failures = !subscription.has_failures_at_broker();
        if !stores_failures && subscription.retry.dead_letters_block() {
            let reason = "a dead letter at the broker cannot block its key; remove Subscription::failures_at_broker, or \
                the order and blocking_dead_letters";
            return Err(
                ConfigError::Invalid { what: "the failure storage", reason: reason.to_owned() }.into()
            );
        }
        let store = consumer.store.failure_store();
        // Dead letters count, because they can be replayed at any time.
        let expects_rows = stores_failures || !store.totals(&subscription.consumer).await?.rows.is_empty();
        let budget = subscription.memory_budget.get_or_insert(DEFAULT_MEMORY_BUDGET);
        let max_bytes = *budget / 4;
        *budget -= if expects_rows { max_bytes } else { 0 };

        let mut scope = Scope::of(subscription);
        let function = key_function(&scope, settings);
        scope.key_rule = Some(if settings.orders_keyless() && subscription.passes_keyless_dead_letters() {
            KeyRule::passing_keyless_dead_letters(function)
        } else {
            KeyRule::new(function, settings.orders_keyless())
        });
        let is_test = settings.hooks.test.is_some();
        let other_routes = Arc::new(OtherRoutes::new(consumer, broker, subscription));
        let auto_replays = (!is_test)
            .then(|| Arc::new(AutoReplays::new(consumer, &store, &scope, subscription, &other_routes)));
        Ok(Self {
            store,
            scope,
            schedule: Arc::default(),
            blocked_keys: Arc::default(),
            auto_replays,
            other_routes,
            stores_failures,
            expects_rows,
            max_bytes,
        })
    }

    pub(crate) fn for_run(&self) -> Arc<Self> {
        Arc::new(Self { schedule: Arc::default(), blocked_keys: Arc::default(), ..self.clone() })
    }

    /// Whether a job with these deliveries is stored if it fails.
    pub(crate) fn stores(&self, deliveries: &[Delivery]) -> bool {
        self.stores_failures || stored_rows(deliveries).next().is_some()
    }
}

fn key_function(scope: &Scope, settings: &Settings) -> Option<(String, DeriveKeys)> {
    settings.hooks.key.as_ref()?;
    let shared = Arc::new((scope.clone(), Settings { ordered_keyless: None, ..settings.clone() }));
    let derive: DeriveKeys = Box::new(move |messages| {
        let shared = Arc::clone(&shared);
        Box::pin(async move {
            let (scope, settings) = &*shared;
            let key = scope.key_id(b"");
            // The hooks take deliveries. No poller knows this lease, so dropping them has no effect.
            let lease = KeyLease::new(LeasedKey::new(key, false), Arc::default());
            let mut rows =
                Vec::from_iter(messages.into_iter().map(|it| lease.deliver(DueRow::new(0, key, it))));
            settings.hooks.load(&rows).await?;
            rows.iter_mut().for_each(|row| set_ordering_key(row, settings, &scope.consumer));
            Ok(rows.iter().map(|row| row.ordering_key().cloned()).collect())
        })
    });
    Some((settings.hooks.key_version.clone().unwrap_or_else(new_token), derive))
}
