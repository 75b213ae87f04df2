//! The event types that this instance leaves to other deployments of its consumer.
//!
//! A handler that takes all other types would consume for good what a newer or earlier deployment has a route for. It therefore
//! takes only the types that no deployment has routed. What it knows of those is at most [`MAX_AGE`] old, and an instance with a
//! new type waits that long before it lets any event of that type be published.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Message, StoreError, Subscription};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{MissingRoute, RouteWait};
use crate::consumer::AnyConsumer;
use crate::control::{ConsumerControl, InstanceState};
use crate::handler::mode::Mode;
use crate::panic::catch;

pub(crate) const MAX_AGE: Duration = Duration::from_secs(1);

pub(crate) struct OtherRoutes {
    control: Arc<dyn ConsumerControl>,
    subscription: Subscription,
    broker: &'static str,
    mode: Arc<Mode>,
    /// Whether each type that the handler names has an effect. `None` if it does not select by type.
    named: Option<BTreeMap<String, bool>>,
    known: Mutex<Known>,
    /// Lets the lanes share one query.
    reading: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Known {
    /// When the query began.
    read_at: Option<Instant>,
    /// The types that any deployment has routed.
    routed: BTreeSet<String>,
    /// Those that a running or starting instance routes.
    running: BTreeSet<String>,
}

impl OtherRoutes {
    pub(super) fn new(consumer: &AnyConsumer, broker: &'static str, subscription: &Subscription) -> Self {
        let named = consumer.mode.routes().map(|routes| {
            let mut named = BTreeMap::<String, bool>::new();
            for route in routes {
                let Some(event_type) = route.event_type else { continue };
                *named.entry(event_type).or_default() |= !route.is_ignored;
            }
            named
        });
        Self {
            control: consumer.store.consumer_control(),
            subscription: subscription.clone(),
            broker,
            mode: Arc::clone(&consumer.mode),
            named,
            known: Mutex::default(),
            reading: tokio::sync::Mutex::default(),
        }
    }

    /// Whether the handler accepts this type and version, by name or as one of all others.
    pub(crate) fn accepts(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        // After a panic, the route counts as missing, which runs nothing.
        catch(|| self.mode.has_route(event_type, version)).unwrap_or(false)
    }

    /// Whether this instance runs the dead letters that wait for the route.
    pub(crate) fn has(&self, route: &MissingRoute) -> bool {
        let event_type = route.event_type.as_deref();
        let is_handled = match (&self.named, event_type) {
            (Some(named), Some(name)) if route.wait != RouteWait::Rejected => named.get(name) == Some(&true),
            _ => true,
        };
        is_handled && self.accepts(event_type, route.version.as_deref())
    }

    /// Returns the message's type, if the handler takes it only as one of all other types.
    pub(crate) fn unnamed_type<'a>(&self, message: &'a Message) -> Option<&'a str> {
        let event_type = message.event_type.as_deref()?;
        let is_unnamed = !self.named.as_ref()?.contains_key(event_type);
        (is_unnamed && self.accepts(Some(event_type), message.schema_version.as_deref()))
            .then_some(event_type)
    }

    /// Returns how a message of a type that this instance does not handle waits, or `None` if no deployment has routed that type.
    pub(crate) fn wait_of(&self, event_type: &str) -> Option<RouteWait> {
        let known = self.known.lock();
        if known.running.contains(event_type) {
            return Some(RouteWait::Left);
        }
        known.routed.contains(event_type).then_some(RouteWait::SetAside)
    }

    pub(crate) fn is_current(&self) -> bool {
        self.known.lock().read_at.is_some_and(|time| time.elapsed() < MAX_AGE)
    }

    /// Reads the other deployments' types, unless they are [current](Self::is_current). Cancel safe.
    pub(crate) async fn refresh(&self) -> Result<(), StoreError> {
        let asked_at = Instant::now();
        let _reading = self.reading.lock().await;
        // Not `is_current`, so that the callers who waited for a slow query do not each repeat it.
        if self.known.lock().read_at.is_some_and(|time| asked_at.saturating_duration_since(time) < MAX_AGE) {
            return Ok(());
        }
        let mut known = Known { read_at: Some(Instant::now()), ..Known::default() };
        let records = self.control.deployments().await?;
        if let Some(record) = records.iter().find(|it| it.is_of(&self.subscription, self.broker)) {
            known.routed.extend(record.wiring.routed_types().cloned());
            known.running.extend(record.wiring.types_of_starts().cloned());
        }
        for instance in self.control.instances(Some(&self.subscription.consumer)).await? {
            if instance.source == self.subscription.source && instance.state != InstanceState::Unresponsive {
                known.running.extend(instance.wiring.types);
            }
        }
        *self.known.lock() = known;
        Ok(())
    }
}
