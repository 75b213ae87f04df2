//! No URL makes a parser panic or quote its password.
#![cfg(all(
    feature = "kafka",
    feature = "sqlx-postgres",
    feature = "pulsar",
    feature = "rabbitmq",
    feature = "rocketmq"
))]

use aftercommit::driver::product_of;
use aftercommit::{kafka, pulsar, rabbitmq, rocketmq, sql};
use proptest::prelude::*;

const SCHEMES: [&str; 7] = ["amqp", "amqps", "kafka", "pulsar", "rocketmq", "postgres", "sqlqueue"];

/// The errors of all parsers for a URL.
fn errors(url: &str) -> String {
    let errors = [
        rabbitmq::Config::new(url).err(),
        kafka::Config::new(url).err(),
        pulsar::Config::new(url).err(),
        rocketmq::Config::new(url).err(),
        sql::driver::postgres_server(url).err(),
    ];
    let own = product_of(url).err().filter(|_| !url.starts_with("sqlqueue"));
    format!("{errors:?} {own:?}")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4096))]

    #[test]
    fn no_error_contains_an_unencoded_password(
        scheme in prop::sample::select(&SCHEMES[..]),
        password in "[0-9/?#@:%&=,.\\[\\] ]{0,3}hunter[/?#@:%&=,.]{0,2}(hunter)?[=&]?",
        hosts in "(h|h:1|h:x|a,b:2|\\[::1\\]|)",
        rest in "(/|/d)?(\\?(x=1|heartbeat=x|sslmode=x|port=1,2|linger.ms=x|group))?",
    ) {
        let url = format!("{scheme}://user:{password}@{hosts}{rest}");
        prop_assert!(!errors(&url).contains("hunter"), "{}", errors(&url));
    }

    #[test]
    fn no_error_contains_a_secret_in_the_query(
        scheme in prop::sample::select(&SCHEMES[..]),
        key in "(password|token|keypassword|sasl\\.password|sslpassword|management|pasword|port)",
        secret in "[a-z/?#@:%=,]{0,2}hunter[/?#@:%=,]{0,2}(&hunter)?",
    ) {
        let url = format!("{scheme}://h?{key}={secret}");
        prop_assert!(!errors(&url).contains("hunter"), "{}", errors(&url));
    }

    #[test]
    fn no_text_makes_a_parser_panic(scheme in prop::sample::select(&SCHEMES[..]), rest in "(:|://)?([/?#@:%&=,\\[\\]]|.|host=|port=){0,30}") {
        // No URL is valid for all of them.
        let errors = errors(&format!("{scheme}{rest}"));
        prop_assert!(errors.contains("Invalid"));
    }
}
