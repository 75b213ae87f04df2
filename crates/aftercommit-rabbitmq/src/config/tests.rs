use super::*;

#[test]
fn omitted_parts_have_defaults() {
    let config = Config::new("amqp://").unwrap();
    assert_eq!((config.address().as_str(), config.vhost.as_str()), ("localhost:5672", "/"));
    assert_eq!((config.user.as_str(), config.password.expose()), ("guest", "guest"));
    assert_eq!(Config::new("amqps://h").unwrap().address(), "h:5671");
    assert_eq!(Config::new("amqp://h/").unwrap().vhost, "/");
    assert_eq!(Config::new("amqp://h/%2f").unwrap().vhost, "/");
    assert_eq!(Config::new("amqp://[::1]:7").unwrap().address(), "[::1]:7");
    assert_eq!(Config::new("amqp://127.0.0.1:7/a%20b").unwrap().vhost, "a b");
}

#[test]
fn hosts_are_tried_in_turn_from_the_preferred_one() {
    let config = Config::new("amqp://u:p@a,[::1]:7,c:8/v?heartbeat=1").unwrap();
    let order = |config: &Config| config.hosts.in_order().iter().map(Host::to_string).collect::<Vec<_>>();
    assert_eq!(order(&config), ["a:5672", "[::1]:7", "c:8"]);
    config.clone().hosts.avoid(&config.hosts.in_order()[0]);
    assert_eq!(order(&config), ["[::1]:7", "c:8", "a:5672"]);
    assert!(Config::new("amqp://a,").is_err() && Config::new("amqp://a,b:x").is_err());
}

#[test]
fn user_and_password_are_decoded() {
    let config = Config::new("amqp://us%40er:p%2Fw%3A@h/v").unwrap();
    assert_eq!((config.user.as_str(), config.password.expose()), ("us@er", "p/w:"));
}

#[test]
fn valid_query_keys_are_parsed_and_others_refused() {
    let url = "amqps://h?heartbeat=7&connection_timeout=1500&auth_mechanism=EXTERNAL&cacertfile=/ca.pem\
               &certfile=/c.pem&keyfile=/k.pem&connection_name=x&queue_type=classic\
               &management=http%3A%2F%2Fops%3Asecret%40m%3A15672%2F";
    let config = Config::new(url).unwrap();
    assert_eq!(config.heartbeat, Duration::from_secs(7));
    assert_eq!(config.connect_timeout, Duration::from_millis(1500));
    assert_eq!((config.sasl, config.queue_type), (Sasl::External, QueueType::Classic));
    let management = config.management.as_ref().unwrap();
    assert_eq!((management.base.as_str(), management.user.as_str()), ("http://m:15672", "ops"));
    assert!(!format!("{config:?}").contains("secret"));
    assert!(config.authority.is_some() && config.client_certificate.is_some());
    for bad in [
        "hearbeat=7",
        "heartbeat=x",
        "heartbeat=0",
        "connection_timeout=0",
        "certfile=/c.pem",
        "queue_type=stream",
        "management=m:15672",
    ] {
        assert!(Config::new(&format!("amqp://h?{bad}")).is_err(), "{bad}");
    }
}

#[test]
fn invalid_urls_are_refused() {
    for bad in ["", "h:5672", "http://h", "amqp:h", "amqp://h/a/b", "amqp://h:99999", "amqp://h/%ff"] {
        assert!(Config::new(bad).is_err(), "{bad}");
    }
}

#[test]
fn zero_and_out_of_range_settings_are_refused() {
    let config = || Config::new("amqp://h").unwrap();
    assert!(config().with_heartbeat(Duration::ZERO).is_err());
    assert!(config().with_heartbeat(Duration::from_secs(70_000)).is_err());
    assert!(config().with_connect_timeout(Duration::ZERO).is_err());
    assert!(config().with_publish_deadline(Duration::ZERO).is_err());
    assert!(config().with_longest_hold(Duration::ZERO).is_err());
    assert!(config().with_max_message_size(0).is_err());
}

#[test]
fn secrets_are_not_shown() {
    let config =
        Config::new("amqp://u:hunter2@h").unwrap().with_management("http://m:hunter3@h:15672/").unwrap();
    let shown = format!("{config:?}");
    assert!(!shown.contains("hunter"), "{shown}");
    assert!(shown.contains("http://h:15672\""), "{shown}");
    for bad in
        ["amqp://u:hunter2@h:99999", "amqp://u:hunter2@h?x=hunter2", "amqp://u:hunter2@h/a/b", "u:hunter2@h"]
    {
        let error = format!("{:?}", Config::new(bad).unwrap_err());
        assert!(!error.contains("hunter"), "{error}");
    }
}

#[test]
fn no_delivery_limit_is_assumed_only_on_request() {
    let assumed =
        |query| Config::new(&format!("amqp://host{query}")).map(|config| config.assume_no_delivery_limit);
    assert!(!assumed("").unwrap() && !assumed("?assume_no_delivery_limit=false").unwrap());
    assert!(assumed("?assume_no_delivery_limit=true").unwrap());
    assert!(assumed("?assume_no_delivery_limit=yes").unwrap_err().to_string().contains("true or false"));
}

#[test]
fn settings_without_effect_are_refused_by_name() {
    let validate =
        |query: &str| Config::new(&format!("amqp://h?{query}")).and_then(|config| config.validate());
    for query in [
        "cacertfile=/ca.pem",
        "cacertfile=/ca.pem&management=http://h",
        "certfile=/c.pem&keyfile=/k.pem",
        "auth_mechanism=external",
        "assume_delivery_limit=5&assume_no_delivery_limit=true",
        "assume_delivery_limit=-1",
        "accept_lossy_queue=yes",
        "single_active_consumer=1",
        "max_message_size=16MiB",
    ] {
        let error = validate(query).unwrap_err().to_string();
        assert!(error.contains(query.split_once('=').unwrap().0), "{error}");
    }
    validate("cacertfile=/ca.pem&management=https://h").unwrap();
    let config = Config::new("amqp://h?assume_delivery_limit=5&accept_lossy_queue=true").unwrap();
    assert_eq!((config.assumed_delivery_limit, config.accept_lossy_queue), (Some(5), true));
    let config = Config::new("amqp://h?max_message_size=16777216&single_active_consumer=true").unwrap();
    assert_eq!((config.max_message_size(), config.single_active_consumer), (16 << 20, Some(true)));
}

#[test]
fn maximum_message_size_defaults_to_that_of_the_servers_version() {
    for (url, major, expected) in [
        ("amqp://h", Some(3), 128 << 20),
        ("amqp://h", Some(4), 16 << 20),
        ("amqp://h", None, 16 << 20),
        ("amqp://h?max_message_size=1000", Some(3), 1000),
    ] {
        let mut config = Config::new(url).unwrap();
        config.adapt_to_server(major);
        assert_eq!(config.max_message_size(), expected, "{url} {major:?}");
    }
}
