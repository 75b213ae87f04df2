//! Refuses a route that none of its consumer's subscriptions can deliver.
//!
//! Any producer can send a type to any topic and with any routing key. A route is therefore refused only on evidence that its
//! deployment uses the type's topic under that name, or event types as routing keys.

use std::collections::BTreeSet;

use aftercommit_core::driver::binding_key::covers;
use aftercommit_core::{Binding, ConfigError, Destination, RouteSummary, Subscription};
use aftercommit_inbox::driver::deployment::Deployment;

/// One handler of a service, with its subscriptions.
pub(super) struct Handler<'a> {
    pub(super) subscriptions: &'a [Subscription],
    pub(super) routes: Vec<RouteSummary>,
}

pub(super) struct Wiring<'a> {
    pub(super) handlers: Vec<Handler<'a>>,
    /// Those of this kind of broker.
    pub(super) records: Vec<Deployment>,
    pub(super) product: &'a str,
    /// `None` if it is unknown whether the broker has bindings.
    pub(super) has_bindings: Option<bool>,
}

impl Wiring<'_> {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let named = self.handlers.iter().flat_map(|it| &it.routes).filter_map(|it| it.event_type.as_deref());
        let bound = self.subscriptions().flat_map(|it| it.bound_types.iter().copied());
        let types = BTreeSet::from_iter(named.chain(bound));
        let is_of_types =
            |it: &&Binding| it.key != Binding::ALL && types.iter().any(|name| covers(&it.key, name));
        let bindings = self.subscriptions().flat_map(|it| &it.bindings);
        let typed_exchanges = BTreeSet::from_iter(bindings.filter(is_of_types).map(|it| it.from.as_str()));
        for handler in &self.handlers {
            handler.subscriptions.iter().try_for_each(|subscription| self.check_unbound(subscription))?;
            for route in &handler.routes {
                self.check_route(handler, route, &typed_exchanges)?;
            }
        }
        Ok(())
    }

    fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        self.handlers.iter().flat_map(|handler| handler.subscriptions)
    }

    fn record_of(&self, subscription: &Subscription) -> Option<&Deployment> {
        self.records.iter().find(|record| record.is_of(subscription, self.product))
    }

    /// A new queue without bindings that has the name of a topic was meant to get that topic's events, as it would on Kafka.
    fn check_unbound(&self, subscription: &Subscription) -> Result<(), ConfigError> {
        let source = &subscription.source;
        let is_unbound = self.has_bindings == Some(true) && subscription.bindings.is_empty();
        let has_run = self.record_of(subscription).is_some_and(Deployment::has_run);
        let is_topic = self.subscriptions().any(|other| other.source != *source && reads(other, source))
            || self.records.iter().any(|record| record.source != *source && record.reads(source));
        if !is_unbound || has_run || !is_topic {
            return Ok(());
        }
        Err(invalid(format!(
            "{} reads the queue {source}, which has no bindings and so gets no event of the topic {source}; use `topics` or \
             Subscription::topic instead, or list the queue's bindings",
            subscription.name()
        )))
    }

    /// The routing keys of `typed_exchanges` are event types.
    fn check_route(
        &self,
        handler: &Handler<'_>,
        route: &RouteSummary,
        typed_exchanges: &BTreeSet<&str>,
    ) -> Result<(), ConfigError> {
        let (Some(event_type), Some(first)) = (route.handled_type(), handler.subscriptions.first()) else {
            return Ok(());
        };
        let name = first.name();
        let mut sources = self.sources_with_route(handler, first, event_type);
        // An operator may have bound such a queue to anything.
        if self.has_bindings != Some(false) && sources.iter().any(|it| it.bindings.is_empty()) {
            return Ok(());
        }
        let mut topic = route.topic.map(|topic| prefixed(first, topic));
        if let Some(wanted) = &topic {
            if sources.iter().any(|it| reads(it, wanted)) {
                sources.retain(|it| reads(it, wanted));
            } else if self.is_topic_in_use(handler, first, event_type, wanted) {
                return Err(invalid(format!(
                    "{name} handles {event_type}, whose topic is {wanted}, but does not read that topic; subscribe to it or remove \
                     the route. If another topic has these events, route them with Router::on_type"
                )));
            } else {
                tracing::warn!(
                    "{name} handles {event_type}, whose topic is {wanted}, but reads only other topics; it gets these events only if \
                     their producer sends them there"
                );
                topic = None;
            }
        }
        let can_match = |binding: &Binding| {
            let is_of_topic = topic.as_ref().is_none_or(|topic| binding.from == *topic);
            is_of_topic
                && (covers(&binding.key, event_type) || !typed_exchanges.contains(binding.from.as_str()))
        };
        if sources.iter().any(|it| it.bindings.is_empty() || it.bindings.iter().any(can_match)) {
            return Ok(());
        }
        Err(invalid(format!(
            "{name} handles {event_type}, but no binding of {} matches that type; add its binding, read the whole topic with `topics` \
             or Subscription::topic, or remove the route",
            first.source
        )))
    }

    /// A service can give one router to several subscriptions of a consumer.
    fn sources_with_route<'a>(
        &'a self,
        handler: &'a Handler<'_>,
        first: &Subscription,
        event_type: &str,
    ) -> Vec<&'a Subscription> {
        let mut sources = Vec::from_iter(handler.subscriptions);
        for other in self.handlers.iter().filter(|other| !std::ptr::eq(*other, handler)) {
            let is_own = other.subscriptions.iter().any(|it| it.consumer == first.consumer);
            if is_own && other.routes.iter().any(|route| route.handled_type() == Some(event_type)) {
                sources.extend(other.subscriptions);
            }
        }
        sources
    }

    /// Whether the program's topics have the names that its types state, or another process reads this one. The second does not
    /// concern a route that has already run, so that adding a consumer cannot refuse another's restart.
    fn is_topic_in_use(
        &self,
        handler: &Handler<'_>,
        first: &Subscription,
        event_type: &str,
        topic: &str,
    ) -> bool {
        let topics = handler.routes.iter().filter_map(|route| route.topic);
        let mut topics = topics.map(|topic| prefixed(first, topic));
        let has_run = self.record_of(first).is_some_and(|record| record.wiring.has_handled(event_type));
        topics.any(|topic| self.subscriptions().any(|subscription| reads(subscription, &topic)))
            || (!has_run && self.records.iter().any(|record| record.reads(topic)))
    }
}

fn prefixed(subscription: &Subscription, topic: &str) -> String {
    Destination::new(topic).with_topic_prefix(subscription.topic_prefix()).name
}

fn reads(subscription: &Subscription, topic: &str) -> bool {
    if subscription.bindings.is_empty() {
        // Pulsar has short and full names for a topic.
        return subscription.source.rsplit('/').next() == topic.rsplit('/').next();
    }
    subscription.bindings.iter().any(|binding| binding.from == topic)
}

const fn invalid(reason: String) -> ConfigError {
    ConfigError::Invalid { what: "the list of consumers", reason }
}
