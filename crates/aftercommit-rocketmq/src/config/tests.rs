use proptest::prelude::*;

use super::*;

#[test]
fn every_part_of_a_url_is_read() {
    let config = Config::new(
        "rocketmqs://me:se%2Fcret@a,[::1]:2/?nameserver=n,m:1&cluster=eu&group=g&tags=x%20||%20y&cacertfile=/ca&id=key\
         &fifo=true&queues=7&invisible_time=10000&accept_delivery_limit=true&connect_timeout=100&request_timeout=200\
         &publish_deadline=300",
    )
    .unwrap();
    assert_eq!([&config.hosts[..], &config.name_servers].concat(), ["a:8081", "[::1]:2", "n:9876", "m:1"]);
    assert_eq!(config.access_keys, Some(("me".to_owned(), Secret::new("se/cret"))));
    assert_eq!((&*config.cluster, config.group.as_deref(), &*config.tags), ("eu", Some("g"), "x||y"));
    assert_eq!((config.id, config.queues, config.authority.clone()), (IdFrom::Key, 7, Some("/ca".into())));
    assert!(config.tls && config.fifo == Some(true) && config.accept_delivery_limit);
    let times =
        [config.invisible_time, config.connect_timeout, config.request_timeout, config.publish_deadline];
    assert_eq!(times.map(|time| time.as_millis()), [10_000, 100, 200, 300]);
    assert!(!format!("{config:?}").contains("cret"));
    assert_eq!(Config::new("rocketmq://").unwrap().hosts, ["localhost:8081"]);
}

#[test]
fn invalid_url_error_names_the_problem() {
    for (url, expected) in [
        ("rmq://a", "rocketmq:// or rocketmqs://"),
        ("rocketmq://a/topic", "host name"),
        ("rocketmq://me@a", "secret key must not be empty"),
        ("rocketmq://a?namesrv=b", "unknown query key \"namesrv\""),
        ("rocketmq://a?cacertfile=ca.pem", "has no TLS"),
        ("rocketmq://a?invisible_time=30", "10000 in a URL"),
        ("rocketmq://a?tags=a|b", "separated by ||"),
        ("rocketmq://a?tags=a||*", "separated by ||"),
        ("rocketmq://a?tags=", "separated by ||"),
        ("rocketmq://a?tags=a&tags=b", "given twice"),
        ("rocketmq://a?fifo=yes", "true or false"),
        ("rocketmq://a?group=a%20b", "letters, digits"),
    ] {
        let text = Config::new(url).unwrap_err().to_string();
        assert!(text.contains(expected), "{url}: {text}");
    }
}

proptest! {
    #[test]
    fn unencoded_secret_key_is_never_shown(before in "[0-9?&=/#@:%,]{0,4}", after in "[?&=/#@:%,]{0,4}") {
        let shown = format!("{:?}", Config::new(&format!("rocketmq://me:{before}hunter{after}@host")));
        prop_assert!(!shown.contains("hunter"), "{shown}");
    }
}

#[test]
fn access_keys_without_tls_are_refused_unless_the_url_states_it() {
    let check = |url: &str| Config::new(url).unwrap().check_plaintext();
    let error = check("rocketmq://me:hunter2@h").unwrap_err().to_string();
    assert!(error.contains("accept_plaintext_credentials=true") && !error.contains("hunter2"), "{error}");
    for url in ["rocketmq://h", "rocketmqs://me:p@h", "rocketmq://me:p@h?accept_plaintext_credentials=true"] {
        check(url).expect(url);
    }
}
