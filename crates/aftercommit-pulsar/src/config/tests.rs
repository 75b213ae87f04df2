use proptest::prelude::*;

use super::*;

#[test]
fn hosts_get_the_default_port_and_topics_a_namespace() {
    for (url, urls, namespace_path, admin) in [
        ("pulsar://", &["pulsar://localhost:6650"][..], "public/default", "http://localhost:8080"),
        ("pulsar:///", &["pulsar://localhost:6650"], "public/default", "http://localhost:8080"),
        ("pulsar+ssl://h", &["pulsar+ssl://h:6651"], "public/default", "https://h:8443"),
        ("pulsar://h:7/t/n/", &["pulsar://h:7"], "t/n", "http://h:8080"),
        ("pulsar://a:1,b/t/n?name=x", &["pulsar://a:1", "pulsar://b:6650"], "t/n", "http://a:8080"),
        ("pulsar://[::1]", &["pulsar://[::1]:6650"], "public/default", "http://[::1]:8080"),
    ] {
        let config = Config::new(url).unwrap();
        assert_eq!(config.urls().collect::<Vec<_>>(), urls, "{url}");
        assert_eq!(format!("{}/{}", config.tenant, config.namespace), namespace_path, "{url}");
        assert_eq!(config.admin_base(), admin, "{url}");
    }
}

#[test]
fn known_query_keys_are_applied_and_invalid_ones_refused() {
    let url = "pulsar+ssl://h?admin=https://a:1/x/&tokenfile=/t%20.jwt&cacertfile=/ca.pem&name=x\
               &subscription_type=failover&subscription=s&compression=zstd&partitions=6&request_timeout=700\
               &connect_timeout=800&publish_deadline=1500&longest_hold=8000&close_within=6000\
               &partitions_refresh=900&probe=100&chunk_timeout=400&accept_message_loss=true&dedup_window=3600&max_message_size=20000";
    let config = Config::new(url).unwrap();
    config.check().unwrap();
    assert_eq!(config.admin_base(), "https://a:1/x");
    assert_eq!(config.token_file, Some("/t .jwt".into()));
    assert_eq!(config.authority, Some("/ca.pem".into()));
    assert_eq!((config.name.as_str(), config.subscription.as_deref()), ("x", Some("s")));
    assert_eq!(config.subscription_type, Some(SubscriptionType::Failover));
    assert_eq!((config.compression, config.partitions), (Compression::Zstd, Some(6)));
    let times = [
        (config.request_timeout, 700),
        (config.connect_timeout, 800),
        (config.publish_deadline, 1500),
        (config.longest_hold, 8000),
        (config.close_within, 6000),
        (config.partitions_refresh, 900),
        (config.probe, 100),
        (config.chunk_timeout, 400),
        (config.dedup_window, 3_600_000),
    ];
    for (found, millis) in times {
        assert_eq!(found, Duration::from_millis(millis));
    }
    assert_eq!(config.max_message_size, 20_000);
    assert!(config.accept_message_loss);
    for bad in [
        "tokne=x",
        "admin=ftp://h",
        "admin=http://u:p@h",
        "admin=http://h?x",
        "subscription_type=Shared",
        "subscription=",
        "compression=snappy",
        "probe=x",
        "probe=-1",
        "partitions=99999999999",
        "token=a&tokenfile=b",
        "cacertfile=/ca.pem",
    ] {
        assert!(Config::new(&format!("pulsar://h?{bad}")).is_err(), "{bad}");
    }
    let unknown = Config::new("pulsar://h?tokne=hunter2").unwrap_err().to_string();
    assert!(unknown.contains("tokne") && !unknown.contains("hunter"), "{unknown}");
}

#[test]
fn malformed_urls_are_refused() {
    for bad in [
        "",
        "h:6650",
        "http://h",
        "pulsar:h",
        "pulsar://h/topic",
        "pulsar://h/t/n/topic",
        "pulsar://h//n",
        "pulsar://h/t /n",
        "pulsar://h:0",
        "pulsar://a,,b",
        "pulsar://u:p@h",
        "pulsar://h#f",
        "pulsar://h?name=%zz",
    ] {
        assert!(Config::new(bad).is_err(), "{bad}");
    }
}

#[test]
fn zero_and_too_small_limits_are_refused() {
    let config = || Config::new("pulsar://h").unwrap();
    let zero = Duration::ZERO;
    for result in [
        config().with_request_timeout(zero),
        config().with_connect_timeout(zero),
        config().with_publish_deadline(zero),
        config().with_longest_hold(zero),
        config().with_close_within(zero),
        config().with_partitions_refresh(zero),
        config().with_probe(zero),
        config().with_dedup_window(zero),
        config().with_partitions(0),
        config().with_max_message_size(0),
    ] {
        assert!(matches!(result, Err(ConfigError::Zero { .. })), "{result:?}");
    }
    assert!(config().with_max_message_size(9999).is_err());
    assert!(config().with_request_timeout(Duration::from_micros(1)).is_err());
}

#[test]
fn conflicting_settings_are_refused() {
    let config = || Config::new("pulsar://h").unwrap();
    assert!(config().with_token("t").with_token_file("/t").check().is_err());
    assert!(config().with_authority("/ca.pem").check().is_err());
    assert!(config().with_authority("/ca.pem").with_admin("https://h").unwrap().check().is_ok());
    assert!(config().with_subscription("").check().is_err());
}

#[test]
fn error_names_the_refused_setting() {
    for (query, key) in [
        ("cacertfile=/ca.pem", "cacertfile"),
        ("token=a&tokenfile=b", "tokenfile"),
        ("certfile=/client.pem", "certfile"),
        ("accept_message_loss=yes", "accept_message_loss"),
    ] {
        let error = Config::new(&format!("pulsar://h?{query}")).unwrap_err().to_string();
        assert!(error.contains(key), "{error}");
    }
}

#[test]
fn secrets_are_not_shown() {
    let config = Config::new("pulsar://h?token=hunter2").unwrap();
    let shown = format!("{config:?}");
    assert!(!shown.contains("hunter") && shown.contains("h:6650"), "{shown}");
    assert!(!format!("{:?}", config.with_token("hunter3")).contains("hunter"));
    for bad in ["pulsar://hunter2@h", "pulsar://h?token=hunter%2", "pulsar://h?token=hunter#2"] {
        let error = Config::new(bad).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter"), "{error:?}");
    }
}

proptest! {
    #[test]
    fn encoded_token_round_trips(token in ".{0,20}") {
        prop_assume!(!token.contains('\0'));
        let encoded = percent_encoding::utf8_percent_encode(&token, percent_encoding::NON_ALPHANUMERIC);
        let config = Config::new(&format!("pulsar://a,b:1?token={encoded}&name=n")).unwrap();
        prop_assert_eq!(config.token, Some(Secret::new(token)));
    }

    #[test]
    fn url_parsing_never_panics(text in "(pulsar(\\+ssl)?://)?.{0,40}") {
        let _ = Config::new(&text);
    }
}

#[test]
fn token_is_trimmed_and_validated() {
    let config = || Config::new("pulsar://h").unwrap();
    let file = std::env::temp_dir().join(format!("aftercommit-token-{}", uuid::Uuid::new_v4()));
    std::fs::write(&file, "a.b.c\n").unwrap();
    let token = config().with_token_file(&file).current_token().unwrap();
    assert_eq!(token, Some(Secret::new("a.b.c")));
    std::fs::write(&file, "hunter2 x\n").unwrap();
    let error = config().with_token_file(&file).current_token().unwrap_err();
    assert!(!format!("{error} {error:?}").contains("hunter"), "{error}");
    std::fs::remove_file(&file).unwrap();
    let missing = config().with_token_file(&file).current_token().unwrap_err().to_string();
    assert!(missing.contains("aftercommit-token-"), "{missing}");
    assert_eq!(config().with_token(" a ").current_token().unwrap(), Some(Secret::new("a")));
    assert_eq!(config().current_token().unwrap(), None);
    assert!(config().with_token("").current_token().is_err());
}

#[test]
fn token_is_percent_decoded() {
    let config = Config::new("pulsar://h?token=se%25cret").unwrap();
    assert_eq!(config.current_token().unwrap().unwrap().expose(), "se%cret");
}

#[test]
fn unencrypted_token_is_refused_unless_the_url_states_it() {
    let check = |url: &str| Config::new(url).unwrap().check_plaintext();
    for url in [
        "pulsar://h?token=hunter2",
        "pulsar://h?tokenfile=/t&admin=https://h",
        "pulsar+ssl://h?token=hunter2&admin=http://h",
        #[cfg(feature = "oauth")]
        "pulsar+ssl://h?oauth2_issuer=http://h&oauth2_credentials=/c",
    ] {
        let error = check(url).expect_err(url).to_string();
        assert!(error.contains("accept_plaintext_credentials=true") && !error.contains("hunter2"), "{error}");
        check(&format!("{url}&accept_plaintext_credentials=true")).expect(url);
    }
    assert!(check("pulsar://h").is_ok() && check("pulsar+ssl://h?token=t").is_ok());
}
