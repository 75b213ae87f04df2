//! The fixture of each broker, included from the tests of its crate.

#[path = "../../../crates/aftercommit-kafka/tests/conformance"]
pub(crate) mod kafka {
    pub(crate) mod server;
    mod stage;

    pub(crate) use stage::Fixture;
}

#[path = "../../../crates/aftercommit-pulsar/tests/conformance"]
pub(crate) mod pulsar {
    pub(crate) mod server;
    mod stage;

    pub(crate) use stage::Fixture;
}

#[path = "../../../crates/aftercommit-rabbitmq/tests/conformance"]
pub(crate) mod rabbitmq {
    pub(crate) mod server;
    mod stage;

    pub(crate) use stage::Fixture;
}

#[path = "../../../crates/aftercommit-rocketmq/tests/conformance"]
pub(crate) mod rocketmq {
    mod server;
    mod stage;

    pub(crate) use stage::Fixture;
}

#[path = "../../../crates/aftercommit-memory/tests/stage/mod.rs"]
#[expect(dead_code, reason = "its runtime has virtual time, which databases do not support")]
pub(crate) mod memory;

#[path = "../../../crates/aftercommit-sqlqueue/tests/stage/mod.rs"]
pub(crate) mod sqlqueue;
