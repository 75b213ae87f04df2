use proptest::prelude::*;

use super::*;

#[test]
fn hosts_get_the_default_port() {
    for (url, bootstrap, tls) in [
        ("kafka://", "localhost:9092", false),
        ("kafka:///", "localhost:9092", false),
        ("kafkas://h", "h:9092", true),
        ("kafka://h:7/?group=g", "h:7", false),
        ("kafka://a:1,b,c.example:3", "a:1,b:9092,c.example:3", false),
        ("kafka://u:p@[::1]:7,[::1]", "[::1]:7,[::1]:9092", false),
    ] {
        let config = Config::new(url).unwrap();
        assert_eq!((config.bootstrap.as_str(), config.tls), (bootstrap, tls), "{url}");
    }
}

#[test]
fn user_and_password_are_decoded() {
    let config = Config::new("kafka://us%40er:p%2Fw%3A%25@h").unwrap();
    assert_eq!(config.user.as_deref(), Some("us@er"));
    assert_eq!(config.password.as_ref().map(Secret::expose), Some("p/w:%"));
    assert!(Config::new("kafka://h").unwrap().user.is_none());
    assert_eq!(Config::new("kafka://u:@h").unwrap().password, Some(Secret::new("")));
}

#[test]
fn known_query_keys_are_applied_and_invalid_ones_refused() {
    let url = "kafkas://u:p@h?sasl=SCRAM-SHA-512&cacertfile=/ca%20.pem&certfile=/c.pem&keyfile=/k.pem&client_id=x\
               &group=g&group_instance_id=i&assignor=range&start=latest&compression=lz4&session_timeout=7000\
               &max_poll_interval=60000&drain=5000&close_within=6000&longest_hold=8000&metadata_refresh=900\
               &publish_deadline=1500&request_timeout=700&dedup_window=3600&run_ahead=5&fetch_buffer=4096\
               &max_message_size=2000&partitions=6&replication=3";
    let config = Config::new(url).unwrap();
    config.check().unwrap();
    assert_eq!(
        (config.sasl, config.assignor, config.start),
        (Some(Sasl::ScramSha512), Assignor::Range, Start::Latest)
    );
    assert_eq!(
        (config.name.as_str(), config.group.as_deref(), config.instance.as_deref()),
        ("x", Some("g"), Some("i"))
    );
    assert_eq!(config.authority, Some("/ca .pem".into()));
    assert_eq!(config.client_certificate, Some(("/c.pem".into(), "/k.pem".into())));
    let times = [
        (config.session_timeout, 7000),
        (config.max_poll_interval, 60_000),
        (config.drain, 5000),
        (config.close_within, 6000),
        (config.longest_hold, 8000),
        (config.metadata_refresh, 900),
        (config.publish_deadline, 1500),
        (config.request_timeout, 700),
        (config.dedup_window, 3_600_000),
    ];
    for (found, millis) in times {
        assert_eq!(found, Duration::from_millis(millis));
    }
    assert_eq!((config.run_ahead, config.fetch_buffer, config.max_message_size), (5, 4096, 2000));
    assert_eq!(
        (config.partitions, config.replication, config.compression),
        (Some(6), Some(3), Compression::Lz4)
    );
    for bad in [
        "gruop=g",
        "group",
        "sasl=gssapi",
        "certfile=/c.pem",
        "assignor=roundrobin",
        "start=0",
        "compression=x",
        "session_timeout=x",
        "session_timeout=-1",
        "partitions=99999999999",
        "partitions=2000000",
    ] {
        let result = Config::new(&format!("kafka://h?{bad}")).and_then(|config| config.check());
        assert!(result.is_err(), "{bad}");
    }
    let unknown = Config::new("kafka://h?gruop=g").unwrap_err().to_string();
    assert!(unknown.contains("gruop"), "{unknown}");
}

#[test]
fn malformed_urls_are_refused() {
    for bad in [
        "",
        "h:9092",
        "http://h",
        "kafka:h",
        "kafka://h/topic",
        "kafka://h:99999",
        "kafka://h:0",
        "kafka://h:",
        "kafka://a,,b",
        "kafka://a, b",
        "kafka://u@h",
        "kafka://:p@h",
        "kafka://u:%ff@h",
        "kafka://u:%zz@h",
        "kafka://u:%00@h",
        "kafka://[::1",
        "kafka://::1",
        "kafka://h#f",
    ] {
        assert!(Config::new(bad).is_err(), "{bad}");
    }
}

#[test]
fn unencoded_password_error_explains_encoding_and_hides_the_password() {
    for password in [
        "hun/ter2",
        "hun@ter2",
        "hun:ter2",
        "hun#ter2",
        "hun?ter2",
        "hun%ter2",
        "hun?ter2=1&x",
        "/ter2",
        "hun,?ter2",
    ] {
        let error = Config::new(&format!("kafka://user:{password}@host:9092")).unwrap_err();
        let shown = format!("{error} {error:?}");
        assert!(!shown.contains("hun") && !shown.contains("ter2"), "{password}: {shown}");
        assert!(shown.contains("%2F"), "{password}: {shown}");
    }
}

#[test]
fn zero_and_too_small_limits_are_refused() {
    let config = || Config::new("kafka://h").unwrap();
    let zero = Duration::ZERO;
    for result in [
        config().with_session_timeout(zero),
        config().with_max_poll_interval(zero),
        config().with_drain(zero),
        config().with_close_within(zero),
        config().with_longest_hold(zero),
        config().with_metadata_refresh(zero),
        config().with_publish_deadline(zero),
        config().with_request_timeout(zero),
        config().with_dedup_window(zero),
        config().with_run_ahead(0),
        config().with_fetch_buffer(0),
        config().with_max_message_size(0),
        config().with_partitions(0),
        config().with_replication(0),
    ] {
        assert!(matches!(result, Err(ConfigError::Zero { .. })), "{result:?}");
    }
    assert!(config().with_fetch_buffer(1023).is_err());
    assert!(config().with_max_message_size(999).is_err());
    assert!(config().with_request_timeout(Duration::from_micros(1)).is_err());
}

#[test]
fn conflicting_settings_are_refused() {
    assert!(Config::new("kafka://h?session_timeout=400000").is_err());
    assert!(Config::new("kafka://h?session_timeout=400000&max_poll_interval=400001").is_ok());
    assert!(Config::new("kafka://h?drain=300000").is_err());
    let config = || Config::new("kafka://h").unwrap();
    assert!(config().with_sasl(Sasl::Plain).check().is_err());
    assert!(config().with_sasl(Sasl::ScramSha256).with_credentials("u", "p").check().is_ok());
    assert!(config().with_authority("/ca.pem").check().is_err());
    assert!(config().with_client_certificate("/c.pem", "/k.pem").check().is_err());
    assert!(config().with_group("").check().is_err());
}

#[test]
fn settings_that_would_be_ignored_are_refused_by_name() {
    for (url, expected) in [
        ("kafka://h?cacertfile=/ca.pem", "cacertfile has no effect without TLS"),
        ("kafka://h?keypassword=hunter2", "keypassword has no effect without TLS"),
        ("kafka://u:hunter2@h?ssl.ca.location=/ca.pem", "ssl.ca.location has no effect without TLS"),
        ("kafka://h?enable.ssl.certificate.verification=true", "verification has no effect without TLS"),
        ("kafkas://h?sasl.username=u&sasl.password=hunter2", "sasl.password has no effect without SASL"),
        (
            "kafka://h?security.protocol=ssl&sasl.mechanisms=PLAIN",
            "sasl.mechanism has no effect without SASL",
        ),
        ("kafka://u:hunter2@h?security.protocol=SSL", "security.protocol turns off SASL"),
        ("kafka://u:p@h?sasl.password=hunter2", "sasl.password conflicts with the password"),
        ("kafka://u:p@h?sasl=scram-sha-512&sasl.mechanism=PLAIN", "sasl.mechanism conflicts with sasl"),
        ("kafkas://h?ssl.ca.location=/a&cacertfile=/b", "ssl.ca.location conflicts with cacertfile"),
        ("kafka://h?group=a&group.id=b", "group.id conflicts with group"),
        (
            "kafka://h?partition.assignment.strategy=roundrobin&assignor=range",
            "assignor conflicts with partition.",
        ),
        ("kafka://h?linger.ms=1&queue.buffering.max.ms=2", "queue.buffering.max.ms conflicts with linger.ms"),
        ("kafka://h?accept_short_retention=1", "accept_short_retention"),
    ] {
        let error = Config::new(url).and_then(|config| config.check()).expect_err(url).to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{url}: {error}");
    }
}

#[test]
fn unencrypted_password_is_refused_unless_the_url_states_it() {
    let check = |url: &str| Config::new(url).unwrap().check();
    for query in ["", "?sasl=plain", "?sasl.mechanisms=PLAIN"] {
        let error = check(&format!("kafka://u:hunter2@h{query}")).unwrap_err().to_string();
        assert!(error.contains("security.protocol=sasl_plaintext") && !error.contains("hunter2"), "{error}");
    }
    for url in [
        "kafkas://u:p@h",
        "kafka://u:p@h?security.protocol=sasl_plaintext",
        "kafka://u:p@h?sasl=scram-sha-256",
        "kafka://u:p@h?sasl.mechanism=SCRAM-SHA-512",
    ] {
        check(url).expect(url);
    }
}

#[test]
fn consistent_settings_are_accepted() {
    for url in [
        "kafka://h?ssl.ca.location=/a&cacertfile=/a&security.protocol=ssl",
        "kafka://h?sasl.username=u&sasl.password=p&sasl.mechanism=PLAIN&security.protocol=SASL_PLAINTEXT",
        "kafkas://u:p@h?sasl.mechanism=SCRAM-SHA-256",
        "kafka://h?group=a&group.id=a&drain=1&drain=2&acks=all&request.required.acks=-1",
    ] {
        Config::new(url).and_then(|config| config.check()).expect(url);
    }
}

#[test]
fn secrets_are_not_shown() {
    let config = Config::new("kafka://u:hunter2@h").unwrap();
    let shown = format!("{config:?}");
    assert!(!shown.contains("hunter") && shown.contains("h:9092"), "{shown}");
    assert!(!format!("{:?}", config.with_credentials("u", "hunter3")).contains("hunter"));
}

proptest! {
    #[test]
    fn encoded_credentials_round_trip(user in ".{1,12}", password in ".{0,20}") {
        prop_assume!(!user.contains('\0') && !password.contains('\0'));
        let encoded = |text: &str| percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string();
        let config = Config::new(&format!("kafka://{}:{}@a,b:1?group=g", encoded(&user), encoded(&password))).unwrap();
        prop_assert_eq!(config.user, Some(user));
        prop_assert_eq!(config.password, Some(Secret::new(password)));
        prop_assert_eq!(config.bootstrap, "a:9092,b:1");
    }

    #[test]
    fn url_parsing_never_panics(text in "(kafkas?://)?.{0,40}") {
        let _ = Config::new(&text);
    }
}
