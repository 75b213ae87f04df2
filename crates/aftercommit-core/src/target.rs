//! Where a process sends or receives messages, so that two processes of one database can be compared.

use std::net::ToSocketAddrs as _;

use crate::publisher::Destination;

/// Tells brokers apart; see [`Broker::identity`](crate::Broker::identity). It displays as the kind of broker and its first name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerIdentity {
    /// The kind of broker, such as `kafka`.
    pub kind: String,
    /// What this broker is known by, without secrets. Empty if that is unknown.
    pub names: Vec<String>,
}

impl BrokerIdentity {
    /// Creates an identity.
    #[must_use]
    pub fn new(kind: impl Into<String>, names: Vec<String>) -> Self {
        Self { kind: kind.into(), names }
    }

    /// Identifies a broker by its hosts, each as `host:port`, and by their IP addresses. `scope` follows each, and names the part of
    /// the broker that is in use. It blocks while it resolves the hosts.
    #[must_use]
    pub fn of_hosts(kind: &str, hosts: &[String], scope: &str) -> Self {
        let addresses = hosts.iter().filter_map(|host| host.to_socket_addrs().ok()).flatten();
        let all = hosts.iter().cloned().chain(addresses.map(|address| address.to_string()));
        Self::new(kind, all.map(|host| format!("{host}{scope}")).collect())
    }

    /// Whether these are known to be two brokers. One name in common means that they are the same.
    #[must_use]
    pub fn differs_from(&self, other: &Self) -> bool {
        let are_named = !self.names.is_empty() && !other.names.is_empty();
        let share_name = self.names.iter().any(|name| other.names.contains(name));
        self.kind != other.kind || (are_named && !share_name)
    }
}

impl std::fmt::Display for BrokerIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.names.first() {
            Some(name) => write!(f, "{} ({name})", self.kind),
            None => f.write_str(&self.kind),
        }
    }
}

/// The exchanges or topics whose events a relay publishes, by their names in the outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DestinationLimit {
    /// All but these.
    Except(Vec<String>),
    /// Only these.
    Only(Vec<String>),
}

impl Default for DestinationLimit {
    fn default() -> Self {
        Self::Except(Vec::new())
    }
}

impl DestinationLimit {
    /// Returns the listed names.
    #[must_use]
    pub fn names(&self) -> &[String] {
        let (Self::Except(names) | Self::Only(names)) = self;
        names
    }

    /// Returns `true` for [`Only`](Self::Only).
    #[must_use]
    pub const fn is_only(&self) -> bool {
        matches!(self, Self::Only(_))
    }

    /// Whether it includes this exchange or topic.
    #[must_use]
    pub fn includes(&self, name: &str) -> bool {
        self.names().iter().any(|listed| listed == name) == self.is_only()
    }

    fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Only(names), other) | (other, Self::Only(names)) => {
                names.iter().any(|name| other.includes(name))
            }
            (Self::Except(_), Self::Except(_)) => true,
        }
    }
}

/// Which events a relay publishes, and where. It displays as the broker and the prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RelayTarget {
    /// The broker.
    pub broker: BrokerIdentity,
    /// What it puts before the name of each exchange or topic.
    pub topic_prefix: String,
    /// The events that it takes.
    pub destinations: DestinationLimit,
}

impl RelayTarget {
    /// Creates a target.
    #[must_use]
    pub const fn new(broker: BrokerIdentity, topic_prefix: String, destinations: DestinationLimit) -> Self {
        Self { broker, topic_prefix, destinations }
    }

    /// Whether it publishes to this exchange or topic, which is given with its prefix.
    #[must_use]
    pub fn publishes_to(&self, name: &str) -> bool {
        let (path, last) = split_path(name);
        let plain = last.strip_prefix(&self.topic_prefix);
        plain.is_some_and(|plain| self.destinations.includes(&format!("{path}{plain}")))
    }

    /// Whether two relays take the same events to different places, so that each place gets only some of them.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let is_elsewhere = self.broker.differs_from(&other.broker) || self.topic_prefix != other.topic_prefix;
        is_elsewhere && self.destinations.overlaps(&other.destinations)
    }
}

impl std::fmt::Display for RelayTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.topic_prefix.as_str() {
            "" => self.broker.fmt(f),
            prefix => write!(f, "{} with the topic prefix {prefix:?}", self.broker),
        }
    }
}

/// Puts a prefix before the name of a topic, exchange or queue. In a path such as `tenant/namespace/topic`, that is the last
/// part. The default exchange keeps its empty name.
pub(crate) fn prefixed(prefix: &str, name: &str) -> String {
    let (path, last) = split_path(name);
    if name.is_empty() { String::new() } else { format!("{path}{prefix}{last}") }
}

fn split_path(name: &str) -> (&str, &str) {
    name.split_at(name.rfind('/').map_or(0, |slash| slash + 1))
}

impl Destination {
    /// Returns the destination that a [prefixed subscription](crate::Subscription::with_topic_prefix) receives from.
    #[must_use]
    pub fn with_topic_prefix(mut self, prefix: &str) -> Self {
        // The default exchange routes by the name of a queue.
        let name = if self.name.is_empty() { &mut self.routing_key } else { &mut self.name };
        *name = prefixed(prefix, name);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::DestinationLimit::{Except, Only};
    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn brokers_differ_by_their_kind_or_if_they_share_no_name() {
        let broker = |list| BrokerIdentity::new("one", names(list));
        assert!(broker(&["a"]).differs_from(&broker(&["b"])));
        assert!(broker(&[]).differs_from(&BrokerIdentity::new("other", Vec::new())));
        assert!(!broker(&["a", "b"]).differs_from(&broker(&["c", "b"])));
        assert!(!broker(&["a"]).differs_from(&broker(&[])));
    }

    #[test]
    fn host_name_and_its_address_are_one_broker() {
        let of = |host, scope| BrokerIdentity::of_hosts("one", &names(&[host]), scope);
        assert!(!of("localhost:4000", "/a").differs_from(&of("127.0.0.1:4000", "/a")));
        assert!(of("localhost:4000", "/a").differs_from(&of("localhost:4000", "/b")));
    }

    #[test]
    fn relays_conflict_only_if_they_take_the_same_events_to_different_places() {
        let target = |kind: &str, prefix: &str, limit| {
            RelayTarget::new(BrokerIdentity::new(kind, Vec::new()), prefix.to_owned(), limit)
        };
        for (first, second, expected) in [
            (Except(names(&["a"])), Except(names(&["b"])), true),
            (Except(names(&["a"])), Only(names(&["a"])), false),
            (Only(names(&["a", "b"])), Except(names(&["a"])), true),
            (Only(names(&["a"])), Only(names(&["b"])), false),
        ] {
            let first = target("other", "", first);
            assert_eq!(first.conflicts_with(&target("one", "", second.clone())), expected);
            assert_eq!(first.conflicts_with(&target("other", "test.", second.clone())), expected);
            assert!(!first.conflicts_with(&target("other", "", second)));
        }
    }

    #[test]
    fn prefix_precedes_the_last_part_of_a_path_or_the_queue_of_the_default_exchange() {
        let of = |name, key| Destination::new(name).with_routing_key(key).with_topic_prefix("test.");
        assert_eq!(of("orders", "placed").to_string(), "test.orders/placed");
        assert_eq!(of("persistent://a/b/orders", "").name, "persistent://a/b/test.orders");
        assert_eq!(of("", "mail"), Destination::new("").with_routing_key("test.mail"));
    }
}
