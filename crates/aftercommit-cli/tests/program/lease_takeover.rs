//! `lab BROKER lease-takeover`, with a holder that is stopped by SIGSTOP.

use crate::run::Home;

/// Runs the experiment, and returns the names of the figures that failed.
pub(crate) fn failed(broker: &str, more: &[&str], code: i32) -> serde_json::Value {
    let home = Home::new();
    let card = home.run(&[&["lab", broker, "lease-takeover", "--json"], more].concat()).expect(code).json();
    assert_eq!(card.at("/assertions").as_array().unwrap().len(), 12);
    home.assert_clean();
    card.at("/failed").clone()
}

/// A module with the experiment and its counter-experiment. `$setup` returns its options and what must outlive it.
macro_rules! on {
    ($broker:ident, $setup:expr) => {
        mod $broker {
            use serde_json::json;

            #[test]
            fn stale_holder_changes_nothing() {
                let (options, _guard) = $setup;
                let options: Vec<_> = options.iter().map(String::as_str).collect();
                assert_eq!(super::failed(stringify!($broker), &options, 0), json!([]));
            }

            #[test]
            fn stale_holder_changes_rows_without_fencing() {
                let (options, _guard) = $setup;
                let options: Vec<_> =
                    options.iter().map(String::as_str).chain(["--counter", "no-fencing"]).collect();
                let failed = super::failed(stringify!($broker), &options, 1);
                assert_eq!(failed, json!(["staleHolderChanges", "rowsAtCompletion", "business_rows"]));
            }
        }
    };
}

#[cfg(feature = "postgres")]
fn with_postgres(broker: test_servers::Result<String>) -> ([String; 4], crate::database::Database) {
    let database = crate::database::Database::new();
    (["--broker".to_owned(), broker.unwrap(), "--database".to_owned(), database.url()], database)
}

on!(sqlqueue, (Vec::<String>::new(), ()));
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
on!(rabbitmq, super::with_postgres(test_servers::services::rabbitmq::url()));
#[cfg(all(feature = "kafka", feature = "postgres"))]
on!(kafka, super::with_postgres(test_servers::services::kafka::url()));
#[cfg(all(feature = "pulsar", feature = "postgres"))]
on!(pulsar, super::with_postgres(test_servers::services::pulsar::url()));
#[cfg(all(feature = "rocketmq", feature = "postgres"))]
on!(rocketmq, super::with_postgres(test_servers::services::rocketmq::url()));
