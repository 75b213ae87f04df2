//! A URL selects a broker, or fails with an error that names the fix.

use aftercommit::driver::PRODUCTS;
use aftercommit::{ConnectError, connect};

async fn refused(url: &str) -> Option<ConnectError> {
    connect(url).await.err()
}

#[tokio::test]
async fn unknown_scheme_error_lists_the_known_ones_and_hides_secrets() {
    let error = refused("amqq://user:hunter2@host").await.unwrap().to_string();
    assert!(error.contains("\"amqq\"") && error.contains("amqps"), "{error}");
    assert!(!error.contains("hunter2"), "{error}");
    assert!(!refused("hunter2").await.unwrap().to_string().contains("hunter2"));
}

#[tokio::test]
async fn broker_that_is_not_compiled_names_its_feature() {
    for product in PRODUCTS.iter().filter(|product| !product.compiled) {
        let error = refused(&format!("{}://127.0.0.1:1", product.schemes[0])).await.unwrap();
        assert!(error.to_string().contains(product.feature), "{error}");
    }
}

#[cfg(feature = "memory")]
#[tokio::test]
async fn memory_url_connects() {
    let broker = connect("memory:").await.map_err(|error| error.to_string());
    assert_eq!(broker.map(|broker| broker.product()), Ok("memory"));
}

#[cfg(feature = "sqlqueue")]
#[tokio::test]
async fn sqlqueue_url_connects_and_validates_its_settings() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlqueue:{}?visibility=5", folder.path().join("queue.db").display());
    let broker = connect(&url).await.map_err(|error| error.to_string());
    assert_eq!(broker.map(|broker| broker.product()), Ok("sqlqueue"));
    let error = refused("sqlqueue:queue.db?visibility=0").await.unwrap().to_string();
    assert!(error.contains("visibility"), "{error}");
}

#[cfg(feature = "rabbitmq")]
#[tokio::test]
async fn unencoded_password_is_explained_and_not_shown() {
    for password in ["hunt/er2", "1/hunter2", "1?hunter2", "1#hunter2", "hun/te@r2"] {
        let text = refused(&format!("amqp://user:{password}@host/v")).await.unwrap().to_string();
        assert!(text.contains("%2F") && !text.contains("hun") && !text.contains("er2"), "{text}");
    }
    aftercommit::driver::product_of("amqp://user:a%2Fb@host/v@1?heartbeat=5").unwrap();
}

/// Commas separate hosts, and can also occur in a password.
#[cfg(feature = "kafka")]
#[tokio::test]
async fn unencoded_password_before_a_host_list_is_explained_and_not_shown() {
    for password in
        ["hunt/er2", "1/hunter2", "1?hunter2", "1#hunter2", "hun/te@r2", "hun,1/ter2", "hun:t,er2"]
    {
        for hosts in ["one", "one:9092,two:9093", "one:9092,two:9093/?run_ahead=5"] {
            let text = refused(&format!("kafkas://user:{password}@{hosts}")).await.unwrap().to_string();
            assert!(text.contains("%2F") && !text.contains("hun") && !text.contains("er2"), "{text}");
        }
    }
    for url in
        ["kafka://one,two:9093", "kafka://one:9092,two", "kafkas://user:a%2Fb,c@one:9092,two:9093?drain=5"]
    {
        assert_eq!(aftercommit::driver::product_of(url).unwrap().name, "kafka", "{url}");
    }
}

#[cfg(feature = "kafka")]
#[tokio::test]
async fn unavailable_kafka_is_named_without_its_password() {
    let text = refused("kafkas://user:hunter2@127.0.0.1:1,127.0.0.1:2").await.unwrap().to_string();
    assert!(text.contains("127.0.0.1:1,127.0.0.1:2") && !text.contains("hunter2"), "{text}");
}

#[cfg(feature = "pulsar")]
#[tokio::test]
async fn unavailable_pulsar_is_named_without_its_token() {
    let url = "pulsar://127.0.0.1:1,127.0.0.1:2?admin=http://127.0.0.1:3&token=hunter2&accept_plaintext_credentials=true";
    let text = refused(url).await.unwrap().to_string();
    assert!(text.contains("127.0.0.1:1,127.0.0.1:2") && !text.contains("hunter2"), "{text}");
    for url in [
        "pulsar://user:hunter2@host",
        "pulsar://host/hunter2",
        "pulsar://host#hunter2",
        "pulsar://host:hunter2",
        "pulsar://host?admin=http://user:hunter2@host",
        "pulsar://host?token=%zzhunter2",
    ] {
        let text = refused(url).await.unwrap().to_string();
        assert!(!text.contains("hunter2"), "{url}: {text}");
    }
    for url in ["pulsar://one,two:7/shop/eu", "pulsar+ssl://one?token=hunter2&subscription_type=key_shared"] {
        assert_eq!(aftercommit::driver::product_of(url).unwrap().name, "pulsar", "{url}");
    }
}

#[cfg(feature = "rocketmq")]
#[tokio::test]
async fn unavailable_rocketmq_is_named_without_its_secret_key() {
    let text = refused("rocketmq://user:hunter2@127.0.0.1:1,127.0.0.1:2?accept_plaintext_credentials=true")
        .await
        .unwrap()
        .to_string();
    assert!(text.contains("127.0.0.1:1,127.0.0.1:2") && !text.contains("hunter2"), "{text}");
    assert_eq!(aftercommit::driver::product_of("rocketmqs://one,two:7?fifo=true").unwrap().name, "rocketmq");
}

#[tokio::test]
async fn unknown_query_key_is_an_error() {
    let urls: &[&str] = &[
        #[cfg(feature = "rabbitmq")]
        "amqp://user:hunter2@host?visibilty=hunter2",
        #[cfg(feature = "kafka")]
        "kafka://user:hunter2@one,two?visibilty=hunter2",
        #[cfg(feature = "pulsar")]
        "pulsar://one,two/shop/eu?visibilty=hunter2",
        #[cfg(feature = "rocketmq")]
        "rocketmq://user:hunter2@one,two?visibilty=hunter2",
        #[cfg(feature = "sqlqueue")]
        "sqlqueue:queue.db?visibilty=hunter2",
    ];
    for url in urls {
        let text = refused(url).await.unwrap().to_string();
        assert!(text.contains("\"visibilty\"") && !text.contains("hunter2"), "{text}");
    }
    if cfg!(feature = "memory") {
        let text = refused("memory:?time=hunter2").await.unwrap().to_string();
        assert!(text.contains("no settings") && !text.contains("hunter2"), "{text}");
    }
}
