//! `lab BROKER relay-crash`, and its counter-experiment.

use serde_json::json;

use crate::run::Home;

fn outbox_loses_nothing(broker: &str, options: &[&str]) {
    let home = Home::new();
    let card = home.run(&[&["lab", broker, "relay-crash", "--json"], options].concat()).expect(0).json();
    let expected = json!({
        "producerCrashExitCode": 137, "relayCrashExitCode": 137, "pendingAfterCrash": 3, "pendingAfter": 0,
        "publishedTotal": 4, "duplicatesObserved": 1, "order_rows": 3, "eventsLost": 0, "duplicatesApplied": 0,
        "business_rows": 3, "queueDepthAfter": 0, "consumerExitCode": 0,
    });
    assert_eq!(card.at("/figures"), &expected);
    home.assert_clean();
}

fn dual_write_loses_one_event(broker: &str, options: &[&str]) {
    let (home, arguments) =
        (Home::new(), ["lab", broker, "relay-crash", "--json", "--counter", "dual-write"]);
    let card = home.run(&[&arguments, options].concat()).expect(1).json();
    assert_eq!(card.at("/failed"), &json!(["eventsLost", "business_rows"]));
    let figures = ["order_rows", "eventsLost", "business_rows"].map(|name| card.at("/figures")[name].clone());
    assert_eq!(figures, [3, 1, 2]);
    home.assert_clean();
}

#[test]
fn crashes_of_producer_and_relay_lose_no_event() {
    outbox_loses_nothing("sqlqueue", &[]);
}

#[test]
fn dual_write_loses_an_event() {
    dual_write_loses_one_event("sqlqueue", &[]);
}

#[test]
fn counter_experiment_of_another_experiment_is_refused() {
    for (experiment, counter) in [
        ("relay-crash", "no-inbox"),
        ("lease-takeover", "no-inbox"),
        ("consumer-crash", "dual-write"),
        ("consumer-crash", "no-fencing"),
    ] {
        Home::new()
            .run(&["lab", "sqlqueue", experiment, "--counter", counter])
            .expect_stderr(2, &format!("not of {experiment}"));
    }
}

#[cfg(all(
    feature = "rabbitmq",
    feature = "kafka",
    feature = "pulsar",
    feature = "rocketmq",
    feature = "postgres",
    feature = "mysql"
))]
mod servers {
    use test_servers::services::mysql::Flavor;
    use test_servers::services::{kafka, postgres, pulsar, rabbitmq, rocketmq};

    fn only_the_dual_write_loses(
        broker: &str,
        url: test_servers::Result<String>,
        database: test_servers::Result<String>,
    ) {
        let (url, database) = (url.unwrap(), database.unwrap());
        let options = ["--broker", &url, "--database", &database];
        super::outbox_loses_nothing(broker, &options);
        super::dual_write_loses_one_event(broker, &options);
    }

    #[test]
    fn on_rabbitmq_with_postgres() {
        only_the_dual_write_loses("rabbitmq", rabbitmq::url(), postgres::url());
    }

    #[test]
    fn on_kafka_with_mysql() {
        only_the_dual_write_loses("kafka", kafka::url(), Flavor::MySql.url());
    }

    #[test]
    fn on_pulsar_with_mariadb() {
        only_the_dual_write_loses("pulsar", pulsar::url(), Flavor::MariaDb.url());
    }

    #[test]
    fn on_rocketmq_with_postgres() {
        only_the_dual_write_loses("rocketmq", rocketmq::url(), postgres::url());
    }
}
