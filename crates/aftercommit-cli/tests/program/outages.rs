//! `/readyz` of an idle relay and consumer follows servers that stop and start.

use test_servers::services::postgres::Shutdown;
use test_servers::services::{postgres, rabbitmq};

use crate::run::Home;
use crate::service::{Service, example, get, query, until};

fn readiness_follows(broker: &str, stop_broker: impl Fn(), start_broker: impl Fn()) {
    let (home, database) = (Home::new(), postgres::Node::start(Default::default()).unwrap());
    home.write("stock.toml", example("stock.toml"));
    let url = database.url();
    query(&url, &example("schema.sql"));
    home.migrate(&url);
    stop_broker();
    database.stop(Shutdown::Fast).unwrap();
    let options = ["--broker", broker, "--database", &url, "--listen", "127.0.0.1:0", "--wait"];
    let commands = [&["relay"][..], &["consume", "--config", "stock.toml"]];
    let mut services = commands.map(|command| Service::start(&home, &[command, &options].concat()));
    let mut expect = |status: u16, components: [&str; 2]| {
        for (service, component) in services.iter_mut().zip(components) {
            let address = service.address();
            service.until(component, |_| matches!(get(&address, "/readyz"), (found, body) if found == status && body.contains(component)));
            assert_eq!(["/healthz", "/metrics"].map(|path| get(&address, path).0), [200; 2]);
        }
    };
    expect(503, ["startup: not ready"; 2]);
    database.start_again().unwrap();
    start_broker();
    expect(200, ["ok"; 2]);
    stop_broker();
    expect(503, ["broker: ", "source: "]);
    until("the status", || {
        home.run(&["status", "--database", &url]).out.matches("is not ready").count() >= 2
    });
    start_broker();
    expect(200, ["ok"; 2]);
    database.stop(Shutdown::Immediate).unwrap();
    expect(503, ["database: "; 2]);
    database.start_again().unwrap();
    expect(200, ["ok"; 2]);
    services.into_iter().for_each(|service| drop(service.stop()));
}

#[test]
fn readiness_follows_outages_on_rabbitmq() {
    let node = rabbitmq::Node::start(Default::default()).unwrap();
    let kill = || {
        // RabbitMQ saves a new quorum queue's registration with a delay, and cannot recover the queue without it.
        node.ctl(&["eval", "[dets:sync(Table) || Table <- dets:all()]."]).unwrap();
        node.kill().unwrap();
    };
    readiness_follows(&node.amqp_url(), kill, || node.start_again().unwrap());
}

#[cfg(feature = "kafka")]
#[test]
fn readiness_follows_outages_on_kafka() {
    let node = test_servers::services::kafka::Node::start(Default::default()).unwrap();
    readiness_follows(
        &format!("kafka://{}", node.bootstrap()),
        || node.kill().unwrap(),
        || node.start_again().unwrap(),
    );
}

#[cfg(feature = "pulsar")]
#[test]
fn readiness_follows_outages_on_pulsar() {
    let node = test_servers::services::pulsar::Node::start(Default::default()).unwrap();
    readiness_follows(&node.url(), || node.kill().unwrap(), || node.start_again().unwrap());
}

#[cfg(feature = "rocketmq")]
#[test]
fn readiness_follows_outages_on_rocketmq() {
    let node = test_servers::services::rocketmq::Node::start(Default::default()).unwrap();
    readiness_follows(&node.url(), || node.kill().unwrap(), || node.start_again().unwrap());
}
