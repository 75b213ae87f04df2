//! Gives a config file's topics their sources, whose names depend on the broker.

use aftercommit::Subscription;
use aftercommit::driver::{PRODUCTS, Product, adapt_topic};
use aftercommit::inbox::driver::deployment::Deployment;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::Location;

use super::Config;
use crate::args::StoreArgs;
use crate::consumer::known;

/// An item of `topics`.
#[derive(Debug)]
pub(crate) struct Topic {
    /// The name at the broker, which has the relay's prefix.
    pub(crate) name: String,
    /// The name in the file.
    pub(super) written: String,
    pub(super) at: Location,
}

/// What a name on the command line selects.
#[derive(Clone, Copy)]
pub(crate) struct Selected<'a> {
    /// `None` for an item of `source`.
    pub(crate) topic: Option<&'a Topic>,
    pub(crate) subscription: &'a Subscription,
}

impl<'a> Selected<'a> {
    /// The name that producers publish to.
    pub(crate) fn destination(&self) -> &'a str {
        self.topic.map_or(&self.subscription.source, |topic| &topic.name)
    }
}

impl Config {
    /// Whether the subscriptions have the sources that their consumer reads. Those of topics need the kind of broker.
    pub(crate) const fn knows_sources(&self) -> bool {
        self.topics.is_empty() || self.is_resolved
    }

    /// Gives each topic its source on this kind of broker.
    pub(super) fn resolve(&mut self, broker: &Product) -> Result<(), CommandError> {
        let (of_topics, others) = self.subscriptions.split_at_mut(self.topics.len());
        let mut mirrors = Vec::new();
        for (topic, subscription) in self.topics.iter().zip(of_topics) {
            let mirror = self.mirrors.remove(&subscription.source);
            adapt_topic(subscription, broker.name)?;
            if others.iter().any(|other| other.source == subscription.source) {
                return Err(topic.at.error(format!(
                    "on {}, {} is also the `source`; remove it there",
                    broker.name, topic.name
                )));
            }
            mirrors.extend(mirror.map(|mirror| (subscription.source.clone(), mirror)));
        }
        self.mirrors.extend(mirrors);
        self.is_resolved = true;
        Ok(())
    }

    /// For a command without a broker URL: takes the kind of broker from the consumer's record. The sources stay
    /// [unknown](Self::knows_sources) if it is recorded on brokers that name them differently.
    pub(crate) async fn resolve_by_record(
        &mut self,
        database: &str,
        store: &StoreArgs,
    ) -> Result<(), CommandError> {
        if self.knows_sources() {
            return Ok(());
        }
        let records = known::deployments(database, store, Some(self.first().consumer.as_str()), None).await;
        recorded_broker(&records).map_or(Ok(()), |broker| self.resolve(broker))
    }

    /// The first topic, or else the first source.
    pub(crate) fn first_selected(&self) -> Selected<'_> {
        Selected { topic: self.topics.first(), subscription: self.first() }
    }

    /// Finds a topic, with or without its prefix, or else a source.
    pub(crate) fn select(&self, name: &str) -> Option<Selected<'_>> {
        let mut topics = self.topics.iter().zip(&self.subscriptions);
        if let Some((topic, subscription)) = topics.find(|(it, _)| it.name == name || it.written == name) {
            return Some(Selected { topic: Some(topic), subscription });
        }
        let subscription = self.subscriptions.iter().find(|it| it.source == name)?;
        Some(Selected { topic: None, subscription })
    }

    /// Finds a source, or else that of a topic.
    pub(crate) fn select_source(&self, name: &str) -> Option<&Subscription> {
        let same_name = self.subscriptions.iter().find(|it| it.source == name);
        same_name.or_else(|| Some(self.select(name)?.subscription))
    }
}

/// Returns a kind of broker that names the sources as all of these records do.
fn recorded_broker(records: &[Deployment]) -> Option<&'static Product> {
    let mut brokers = PRODUCTS.iter().filter(|broker| records.iter().any(|it| it.broker == broker.name));
    // A consumer that has never run has stored nothing under either name, and the topic's own is the one in its file.
    let first = brokers.next().or_else(|| PRODUCTS.iter().find(|broker| !broker.routes))?;
    brokers.all(|other| other.routes == first.routes).then_some(first)
}

#[cfg(test)]
#[cfg(feature = "config")]
mod tests {
    use super::*;

    fn on(broker: &str, keys: &str) -> Result<Config, String> {
        let text = format!("consumer = 'shipping'\n{keys}");
        let product = PRODUCTS.iter().find(|it| it.name == broker).unwrap();
        let config = Config::parse("c.toml", text.as_bytes(), None);
        config.and_then(|mut it| it.resolve(product).map(|()| it)).map_err(|error| error.to_string())
    }

    fn routed(broker: &str, keys: &str) -> Result<Vec<Subscription>, String> {
        Ok(on(broker, &format!("{keys}\non.a.sql = []"))?.subscriptions)
    }

    #[test]
    fn topic_gives_the_subscription_of_its_source_on_every_broker() {
        for broker in PRODUCTS {
            let source = if broker.routes {
                "source = 'orders.shipping'\nbindings = ['orders/#']"
            } else {
                "source = 'orders'"
            };
            let expected = routed(broker.name, source).unwrap();
            assert_eq!(routed(broker.name, "topics = 'orders'").unwrap(), expected, "{}", broker.name);
        }
    }

    #[test]
    fn queue_has_the_original_name_and_the_relays_prefix() {
        let keys = "topics = ['orders', 'a/b/paid']\nsource = 'old'\nrenamed_from = 'first'\nrelay.topic_prefix = 'test.'";
        let sources = |broker| Vec::from_iter(routed(broker, keys).unwrap().into_iter().map(|it| it.source));
        assert_eq!(sources("rabbitmq"), ["test.orders.first", "a/b/test.paid.first", "old"]);
        assert_eq!(sources("pulsar"), ["test.orders", "a/b/test.paid", "old"]);
        assert_eq!(routed("rabbitmq", keys).unwrap()[0].bindings[0].to_string(), "test.orders/#");
    }

    #[test]
    fn mirror_follows_its_topic() {
        for (broker, source) in [("sqlqueue", "rows.shipping"), ("kafka", "rows")] {
            for keys in ["topics = 'rows'\nmirror = 't'", "topics = [{ name = 'rows', mirror = 't' }]"] {
                let config = on(broker, keys).unwrap();
                assert_eq!(Vec::from_iter(config.mirrors.keys()), [source]);
                assert_eq!(config.select_source("rows").unwrap().source, source);
            }
        }
    }

    #[test]
    fn contradictory_topics_are_refused() {
        for (broker, keys, expected) in [
            ("kafka", "topics = []", "c.toml:2: topics: expected at least one topic"),
            ("kafka", "topics = ''", "c.toml:2: topics: the name must not be empty"),
            ("kafka", "topics = ['a', 'a']", "c.toml:2: topics: a is listed twice"),
            ("kafka", "topics = 'a'\nsource = 'a'", "c.toml:2: topics: on kafka, a is also the `source`"),
            (
                "pgqueue",
                "topics = 'a'\nsource = 'a.shipping'",
                "c.toml:3: source: a.shipping is already read",
            ),
            ("pgqueue", "topics = 'a'\nbindings = ['a/b']", "c.toml:3: bindings: only `source` uses it"),
            ("pgqueue", "topics = [{ name = 'a', bindings = [] }]", "c.toml:2: topics.bindings: unknown key"),
            (
                "pgqueue",
                "topics = 'a'\nsource = 'b'\nmirror = 't'",
                "c.toml:4: mirror: each source needs its own",
            ),
        ] {
            let error = routed(broker, keys).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn record_decides_only_if_its_brokers_name_the_sources_alike() {
        let routes = |brokers: &[&str]| {
            let record = |broker: &&str| Deployment::stored("c".into(), (*broker).into(), "s".into(), "");
            recorded_broker(&Vec::from_iter(brokers.iter().map(record))).map(|it| it.routes)
        };
        assert_eq!(routes(&["pgqueue", "rabbitmq"]), Some(true));
        assert_eq!(routes(&["kafka"]), Some(false));
        assert_eq!(routes(&["rabbitmq", "kafka"]), None);
    }
}
