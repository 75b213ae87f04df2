//! Two instances are upgraded and rolled back one at a time, while events arrive and failures wait in the database.

use std::fs;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use test_servers::services::{kafka, pulsar, rabbitmq, rocketmq};

use super::Release::{Current, Previous};
use super::{Deployment, PREVIOUS, Release};
use crate::database::Database;
use crate::run::Home;
use crate::service::{Service, query, until};

const KEYS: u32 = 5;

/// The producer keeps this many events unapplied, apart from those of a failing key.
const BACKLOG: u32 = 100;

/// Every 97th call fails and is retried. The ledger has no unique key, which would hide a broken inbox.
const SCHEMA: &str = "CREATE TABLE failing_keys (key text); CREATE SEQUENCE calls;
    CREATE TABLE ledger (place bigserial, key text, number bigint, applied_by text);
    CREATE FUNCTION fail_some() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('calls') % 97 = 0 OR NEW.key IN (SELECT key FROM failing_keys) THEN
            RAISE foreign_key_violation;
        END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER fail_some BEFORE INSERT ON ledger FOR EACH ROW EXECUTE FUNCTION fail_some()";

struct Instance {
    consumer: Service,
    relay: Service,
}

impl Instance {
    fn start(deployment: &Deployment<'_>, release: Release) -> Self {
        Self { consumer: deployment.consume(release), relay: deployment.relay(release) }
    }

    fn stop(self) {
        self.consumer.stop();
        self.relay.stop();
    }
}

fn configure(deployment: &Deployment<'_>, release: Release) {
    let bindings = deployment.bindings();
    // With several lanes, the previous release can reorder a key by itself. The changelog tells its users to set one.
    let lanes = if release == Previous { 1 } else { 4 };
    let config = format!(
        "consumer = 'ledger'\nsource = 'orders'\nbindings = {bindings}\nkey = '/key'\nlanes = {lanes}\n\
         failures = 'database'\nblocking_dead_letters = true\nretry = ['200ms', '200ms', '200ms', '200ms']\n\
         [on.order]\nsql = \"INSERT INTO ledger (key, number, applied_by) VALUES (:key, :number, '{release:?}')\"\n\
         params = {{ key.text = '/key', number.integer = '/number' }}\n"
    );
    fs::write(deployment.home.path(&format!("{release:?}.toml")), config).unwrap();
}

/// Appends the next event of each key until it is stopped. Returns the number of events for each key.
fn produce(deployment: &Deployment<'_>, is_stopped: &AtomicBool) -> u32 {
    let route = deployment.route();
    let applied_or_blocked = "(SELECT FROM ledger UNION ALL
        SELECT FROM inbox_failures JOIN failing_keys ON message_id LIKE key || '-%') AS events";
    let mut number = 0;
    while !is_stopped.load(Ordering::Relaxed) {
        number += 1;
        let append = format!(
            "INSERT INTO outbox_events (event_id, event_type, destination, routing_key, aggregate_id, sequence, payload)
             SELECT key || '-{number}', 'order', {route}, key::text, {number},
                 convert_to(json_build_object('key', key::text, 'number', {number})::text, 'UTF8')
             FROM generate_series(1, {KEYS}) AS key"
        );
        query(deployment.database, &append);
        until("room in the backlog", || {
            is_stopped.load(Ordering::Relaxed)
                || deployment.count(applied_or_blocked) + BACKLOG > number * KEYS
        });
    }
    number
}

/// Leaves a dead letter of the key, with messages that wait behind it.
fn fail_key(deployment: &Deployment<'_>, instance: &mut Instance, key: usize) {
    query(deployment.database, &format!("INSERT INTO failing_keys VALUES ('{key}')"));
    let stored = |state| {
        deployment.count(&format!("inbox_failures WHERE message_id LIKE '{key}-%' AND state = '{state}'"))
    };
    instance.consumer.until("a blocked key", |_| stored("dead") == 1 && stored("waiting") >= 10);
}

fn replay(deployment: &Deployment<'_>, release: Release) {
    query(deployment.database, "DELETE FROM failing_keys");
    deployment.run(release, &format!("dlq replay --config {release:?}.toml --all"));
}

fn keeps_one_effect_in_order(broker: &str) {
    let database = Database::new();
    let deployment = Deployment { home: Home::new(), broker, database: &database.url() };
    configure(&deployment, Previous);
    configure(&deployment, Current);
    query(deployment.database, SCHEMA);
    deployment.run(Previous, "migrate");
    let mut instances = Vec::from([Previous; 2].map(|release| Instance::start(&deployment, release)));

    let is_stopped = AtomicBool::new(false);
    let events_per_key = std::thread::scope(|scope| {
        let producer = scope.spawn(|| produce(&deployment, &is_stopped));
        // The scope would otherwise wait for the producer after a failed assertion.
        let stop_producer = scopeguard::guard((), |()| is_stopped.store(true, Ordering::Relaxed));
        fail_key(&deployment, &mut instances[0], KEYS as usize);
        deployment.run(Current, "migrate");
        // Each step takes over the failures that the instances before it stored.
        for (step, release) in [Current, Current, Previous, Previous].into_iter().enumerate() {
            instances.push(Instance::start(&deployment, release));
            instances.remove(0).stop();
            replay(&deployment, release);
            let applied = deployment.count("ledger");
            deployment.wait_for_rows(&mut instances[1].consumer, applied + 2 * BACKLOG);
            fail_key(&deployment, &mut instances[1], step + 1);
        }
        drop(stop_producer);
        producer.join().unwrap()
    });
    replay(&deployment, Previous);
    deployment.wait_for_rows(&mut instances[0].consumer, events_per_key * KEYS);
    instances.remove(0).stop();
    let Instance { consumer, relay } = instances.remove(0);
    deployment.drain(consumer);
    relay.stop();

    let expected =
        (1..=KEYS).flat_map(|key| (1..=events_per_key).map(move |number| format!("{key}-{number}")));
    let applied = query(deployment.database, "SELECT key || '-' || number FROM ledger ORDER BY key, place");
    assert_eq!(applied, Vec::from_iter(expected));
    let releases = query(deployment.database, "SELECT DISTINCT applied_by FROM ledger ORDER BY 1");
    assert_eq!(releases, ["Current", "Previous"]);
    assert_eq!(deployment.count("inbox_failures"), 0);
    assert_eq!(deployment.count("outbox_events WHERE published_at IS NULL"), 0);
}

#[test]
fn on_rabbitmq() {
    LazyLock::force(&PREVIOUS);
    let node = rabbitmq::Node::start(Default::default()).unwrap();
    keeps_one_effect_in_order(&format!("{}?single_active_consumer=true", node.amqp_url()));
}

#[test]
fn on_kafka() {
    LazyLock::force(&PREVIOUS);
    let node = kafka::Node::start(Default::default()).unwrap();
    keeps_one_effect_in_order(&format!("kafka://{}?partitions=4", node.bootstrap()));
}

#[test]
fn on_pulsar() {
    LazyLock::force(&PREVIOUS);
    let node = pulsar::Node::start(Default::default()).unwrap();
    keeps_one_effect_in_order(&format!("{}&subscription_type=failover&partitions=4", node.url()));
}

#[test]
fn on_rocketmq() {
    LazyLock::force(&PREVIOUS);
    let node = rocketmq::Node::start(Default::default()).unwrap();
    keeps_one_effect_in_order(&format!("{}&fifo=true", node.url()));
}
