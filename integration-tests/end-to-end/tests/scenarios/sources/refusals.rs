//! Brokers that refuse the requests of the optional checks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aftercommit_core::{Concern, Severity};
use aftercommit_end_to_end::products::{self, Product};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::json;
use tempfile::NamedTempFile;
use test_servers::services::kafka::{Node, NodeOptions};
use tokio::task::block_in_place;
use url::Url;

use super::fixture::{Shop, consumer};
use super::proxies::{self, Refusal};
use crate::instance::Instance;
use crate::ordered::managed_rabbitmq_url;

on_each_broker!(refused_check_is_reported_as_unchecked_and_the_service_starts);

/// A broker's URL, and those of proxies that refuse in different ways.
struct Urls {
    direct: String,
    refusing: Vec<String>,
    _kafka: Option<(Node, NamedTempFile)>,
}

const STATUSES: [u16; 5] = [401, 403, 404, 405, 500];

fn port(url: &str) -> u16 {
    Url::parse(url).unwrap().port().unwrap()
}

/// The last two listeners need a token, with which the administrative requests take another code path.
async fn on_kafka() -> Urls {
    let login = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"broker\";";
    let extra_config = format!(
        "listener.security.protocol.map=OPERATOR:PLAINTEXT,CONTROLLER:PLAINTEXT,PROXIED_0:PLAINTEXT,PROXIED_1:PLAINTEXT,\
         PROXIED_2:SASL_PLAINTEXT,PROXIED_3:SASL_PLAINTEXT\nsasl.enabled.mechanisms=OAUTHBEARER\n\
         listener.name.proxied_2.oauthbearer.sasl.jaas.config={login}\nlistener.name.proxied_3.oauthbearer.sasl.jaas.config={login}\n"
    );
    let options = NodeOptions { extra_config: &extra_config, proxied: 4, ..NodeOptions::default() };
    let node = block_in_place(|| Node::start(options)).unwrap();
    let expires_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + Duration::from_hours(1);
    let parts = [json!({"alg": "none"}), json!({"sub": "alice", "exp": expires_at.as_secs()})];
    let token = NamedTempFile::new().unwrap();
    std::fs::write(&token, parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".") + ".")
        .unwrap();
    let mut refusing = Vec::new();
    for (index, listener) in node.proxied().iter().enumerate() {
        proxies::kafka(*listener, [Refusal::Unsupported, Refusal::ErrorCode][index % 2]).await;
        let login = if index < 2 {
            String::new()
        } else {
            format!("?security.protocol=sasl_plaintext&tokenfile={}", token.path().display())
        };
        refusing.push(format!("kafka://127.0.0.1:{}{login}", listener.advertised));
    }
    Urls { direct: format!("kafka://{}", node.bootstrap()), refusing, _kafka: Some((node, token)) }
}

async fn urls(product: Product) -> Urls {
    let mut direct = product.url("");
    let address = direct.split('?').next().unwrap().to_owned();
    let mut refusing = Vec::new();
    match product {
        Product::Kafka => return on_kafka().await,
        Product::Pulsar => {
            let api = port(&test_servers::services::pulsar::admin_url().unwrap());
            for status in STATUSES {
                let proxy = proxies::http(api, "applied=true", status).await;
                refusing.push(format!("{address}?admin=http://127.0.0.1:{proxy}"));
            }
        }
        // A system error, an unsupported request and a missing permission.
        Product::RocketMq => {
            let name_server = direct.rsplit(':').next().unwrap().parse().unwrap();
            for code in [1, 3, 16] {
                refusing.push(format!(
                    "{address}?nameserver=127.0.0.1:{}",
                    proxies::name_server(name_server, code).await
                ));
            }
        }
        _ => {
            let api = test_servers::services::rabbitmq::management_url().unwrap();
            direct = managed_rabbitmq_url();
            for status in STATUSES {
                let proxy = proxies::http(port(&api), "GET /api/", status).await;
                refusing.push(format!("{address}?management=http%3A%2F%2F127.0.0.1%3A{proxy}"));
            }
        }
    }
    Urls { direct, refusing, _kafka: None }
}

async fn refused_check_is_reported_as_unchecked_and_the_service_starts(product: Product) {
    let urls = urls(product).await;
    let shop = Shop::at(product, urls.direct.clone()).await;
    let unchecked = async |url: &str| {
        let findings = products::connect(url).await.unwrap().diagnose(&shop.subscription()).await;
        let findings = findings.unwrap_or_else(|error| panic!("{url}: {error:?}"));
        assert!(findings.iter().all(|it| it.severity != Severity::Refuse), "{url}: {findings:?}");
        Vec::from_iter(findings.into_iter().filter(|it| it.concern == Concern::Unchecked))
    };
    let instance = shop.start().await;
    shop.publish(0..1).await;
    shop.expect(0..1).await;
    instance.stop().await;
    let always_unchecked = unchecked(&urls.direct).await;
    for (number, url) in (1..).zip(&urls.refusing) {
        assert!(unchecked(url).await.len() > always_unchecked.len(), "{url}: {always_unchecked:?}");
        let instance = Instance::start(shop.service(url).consumer_with(shop.subscription(), consumer)).await;
        shop.publish(number..number + 1).await;
        shop.expect(0..=number).await;
        instance.stop().await;
    }
    assert_eq!(shop.database.number("SELECT count(*) FROM inbox_losses").await, 0);
    shop.database.drop_schema().await;
    block_in_place(|| drop(urls));
}
