//! The brokers that need a server. Each has a crate and a feature of its name.

pub(super) struct Broker {
    pub(super) name: &'static str,
    pub(super) client: &'static str,
    /// A name that the core crates must not mention, in code or prose.
    pub(super) word: &'static str,
    /// Its columns in the test matrix.
    pub(super) columns: &'static [&'static str],
}

pub(super) const BROKERS: &[Broker] = &[
    Broker { name: "rabbitmq", client: "lapin", word: "lapin", columns: &["rabbitmq", "rabbitmq_classic"] },
    Broker { name: "kafka", client: "rdkafka", word: "rdkafka", columns: &["kafka"] },
    Broker { name: "pulsar", client: "pulsar", word: "pulsar", columns: &["pulsar"] },
    Broker { name: "rocketmq", client: "tonic", word: "rocketmq", columns: &["rocketmq"] },
];

pub(super) fn client_of(name: &str) -> Option<&'static str> {
    BROKERS.iter().find(|broker| broker.name == name).map(|broker| broker.client)
}
