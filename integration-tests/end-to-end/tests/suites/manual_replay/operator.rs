//! Publishes, inspects and moves messages with a Python client.

use std::collections::{BTreeMap, BTreeSet};

use aftercommit_end_to_end::foreign::Script;
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::until::TIMEOUT;
use serde::Deserialize;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub(crate) struct Operator {
    product: Product,
    source: String,
    pub(crate) consumer: String,
}

impl Operator {
    pub(crate) fn new(product: Product, source: &str) -> Self {
        Self { product, source: source.to_owned(), consumer: format!("billing-{}", product.name()) }
    }

    /// Publishes a message with every field that the client can set.
    pub(crate) async fn publish(&self, id: &str) -> Observed {
        self.run(&["publish", &self.source, id]).await
    }

    pub(crate) async fn peek(&self, at: &str) -> Observed {
        self.run(&["look", at]).await
    }

    /// Republishes the first dead letter unchanged. `end` is `keep` or `remove`, and applies to the original.
    pub(crate) async fn replay(&self, to: &str, end: &str) -> Observed {
        let dead_letters = self.name_of("dead");
        let group = if self.product == Product::Kafka { &dead_letters } else { &self.consumer };
        self.run(&["back", group, &dead_letters, to, end]).await
    }

    /// The documented name of the one-hour retry tier.
    pub(crate) fn tier(&self) -> String {
        if self.product == Product::Pulsar { self.name_of("retry") } else { self.name_of("retry.1h") }
    }

    /// The documented destination that reaches only this consumer.
    pub(crate) fn direct_destination(&self) -> String {
        if self.product == Product::RabbitMq { self.source.clone() } else { self.name_of("retry") }
    }

    fn name_of(&self, what: &str) -> String {
        format!("{}.{}.{what}", self.source, self.consumer)
    }

    async fn run(&self, step: &[&str]) -> Observed {
        let url = self.product.url(&self.source);
        let script = Script::start("shovel.py", &[&[self.product.name(), &url], step].concat());
        let output = script.finish(TIMEOUT).await;
        let mut seen: Observed = serde_json::from_str(output.last().expect("a response")).expect("a message");
        // The RabbitMQ publisher's nonce only correlates returns and differs for each copy.
        seen.diagnostics.retain(|(name, _)| name != "nonce");
        seen.has_types = self.product == Product::RabbitMq;
        seen.consumer.clone_from(&self.consumer);
        seen
    }
}

/// A message as the Python client sees it.
#[derive(Debug, Deserialize)]
pub(crate) struct Observed {
    /// The aftercommit headers, without their prefix.
    #[serde(rename = "ours")]
    diagnostics: Vec<(String, Value)>,
    /// All other fields, with their types.
    #[serde(rename = "foreign")]
    other_fields: Value,
    /// The message's position at the broker, keyed like the aftercommit headers.
    #[serde(default)]
    origin: BTreeMap<String, Value>,
    #[serde(skip)]
    has_types: bool,
    #[serde(skip)]
    consumer: String,
}

/// The expected failure diagnostics.
pub(crate) struct Failed {
    pub(crate) id: &'static str,
    pub(crate) class: &'static str,
    pub(crate) error: &'static str,
    pub(crate) attempts: u32,
}

impl Observed {
    /// Asserts that this is `sent` byte for byte, with one set of failure headers, all of them documented.
    pub(crate) fn assert_is(&self, sent: &Self, failed: &Failed) {
        assert_eq!(self.other_fields, sent.other_fields);
        let attempts = failed.attempts;
        let attempts = if self.has_types { json!(attempts) } else { json!(attempts.to_string()) };
        let mut wanted = sent.origin.clone();
        wanted.extend(
            [
                ("consumer", json!(self.consumer)),
                ("message-id", json!(failed.id)),
                ("event-type", json!("order.created")),
                ("aggregate-id", json!("order-7")),
                ("failure-class", json!(failed.class)),
                ("last-error", json!(failed.error)),
                ("attempts", attempts),
                ("first-failed-at", json!(self.header("first-failed-at"))),
                ("last-failed-at", json!(self.header("last-failed-at"))),
            ]
            .map(|(name, value)| (name.to_owned(), value)),
        );
        if self.consumer.ends_with(Product::Pulsar.name()) {
            // The broker and the producer choose their values.
            let names = ["original-producer-name", "original-publish-time", "original-sequence-id"];
            wanted.extend(names.map(|name| (name.to_owned(), json!(self.header(name)))));
        }
        if self.consumer.ends_with(Product::Kafka.name()) {
            wanted.insert("original-timestamp".to_owned(), json!(self.header("original-timestamp")));
        }
        let found: BTreeMap<_, _> = self.diagnostics.iter().cloned().collect();
        assert_eq!(found, wanted);
        assert_eq!(found.len(), self.diagnostics.len(), "duplicate headers: {:?}", self.diagnostics);
        let order = self.first_failed_at().cmp(&self.last_failed_at());
        assert_eq!(order.is_lt(), failed.attempts > 1, "{self:?}");
        let docs = include_str!("../../../../../docs/reference/broker-dead-letters.md");
        let unknown: BTreeSet<_> =
            found.keys().filter(|name| !docs.contains(&format!("`aftercommit-{name}`"))).collect();
        assert!(unknown.is_empty(), "not in the docs: {unknown:?}");
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        let found = self.diagnostics.iter().find(|(known, _)| known == name);
        found.and_then(|(_, value)| value.as_str()).unwrap_or_else(|| panic!("no {name}: {self:?}"))
    }

    pub(crate) fn first_failed_at(&self) -> OffsetDateTime {
        self.time("first-failed-at")
    }

    pub(crate) fn last_failed_at(&self) -> OffsetDateTime {
        self.time("last-failed-at")
    }

    fn time(&self, name: &str) -> OffsetDateTime {
        OffsetDateTime::parse(self.header(name), &Rfc3339).expect("an RFC 3339 timestamp")
    }
}
