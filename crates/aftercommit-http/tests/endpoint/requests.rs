use aftercommit_core::{HeaderValue, Message};
use aftercommit_http::Endpoint;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use time::OffsetDateTime;

use crate::post;
use crate::server::{Request, Server, status};

async fn sent(message: &Message, id: &str) -> Request {
    let server = Server::start(|_| status(204, "", "")).await;
    post(&Endpoint::new(&server.url()).unwrap(), message, id).await.unwrap();
    server.requests().pop().unwrap()
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8().unwrap().into_owned()
}

#[tokio::test]
async fn message_becomes_a_cloud_event_with_its_unchanged_body() {
    let mut message =
        Message::new(r#"{ "n": 1.0 }"#).with_type("order.placed").with_key("k").with_aggregate_id(7);
    message.origin.destination = "orders".to_owned();
    message.occurred_at = OffsetDateTime::from_unix_timestamp(86_400).ok();
    message.headers.append("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    message.headers.append("Tenant", "acme");
    message.headers.append("n", HeaderValue::I32(-3));
    message.headers.append("aftercommit-last-error", "an earlier attempt");
    let request = sent(&message, "order-1").await;
    assert_eq!(request.line, "POST /orders HTTP/1.1");
    assert_eq!(request.body, br#"{ "n": 1.0 }"#);
    for (name, value) in [
        ("ce-specversion", "1.0"),
        ("ce-id", "order-1"),
        ("ce-source", "orders"),
        ("ce-type", "order.placed"),
        ("ce-time", "1970-01-02T00:00:00Z"),
        ("ce-subject", "7"),
        ("ce-partitionkey", "k"),
        ("content-type", "application/json"),
        ("webhook-id", "billing%2Eeu:order-1"),
        ("idempotency-key", "billing%2Eeu:order-1"),
        ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
        ("aftercommit-header-tenant", "acme"),
        ("aftercommit-header-n", "-3"),
        ("aftercommit-attempt", "1"),
        ("aftercommit-last-attempt", "false"),
    ] {
        assert_eq!(request.header(name), Some(value), "{name}");
    }
    assert_eq!(request.header("webhook-signature"), None);
    assert!(request.headers.iter().all(|(name, _)| !name.contains("last-error")));
}

#[tokio::test]
async fn any_text_stays_one_value_and_decodes_to_itself() {
    let text = " a:b.c\\%41+\"é😀\r\nx-injected: 1\u{2} ";
    let mut message = Message::new("").with_type(text);
    message.headers.append(text, text);
    message.headers.append("traceparent", text);
    message.native.append("content_type", text);
    let request = sent(&message, text).await;
    let key = Vec::from_iter(request.header("webhook-id").unwrap().split(':').map(decoded));
    assert_eq!(key, ["billing.eu", text]);
    let (_, own) = request.headers.iter().find(|(name, _)| name.starts_with("aftercommit-header-")).unwrap();
    for value in [request.header("ce-id").unwrap(), request.header("ce-type").unwrap(), own] {
        assert_eq!(decoded(value), text);
    }
    assert_eq!([request.header("x-injected"), request.header("traceparent")], [None; 2]);
    assert_eq!(request.header("content-type"), Some("application/octet-stream"));
}

#[tokio::test]
async fn cloud_event_keeps_its_attributes_but_not_the_inbox_id() {
    let mut message = Message::new("<a/>").with_type("t");
    for (name, value) in [
        ("id", "1"),
        ("source", "/shop"),
        ("type", "t"),
        ("datacontenttype", "text/xml"),
        ("tenant", "x"),
        ("a_b", "y"),
    ] {
        message.headers.append(format!("ce_{name}"), value);
    }
    let request = sent(&message, "/shop:1").await;
    let names =
        ["ce-id", "ce-source", "content-type", "ce-tenant", "aftercommit-header-ce-a-b", "webhook-id"];
    let expected = ["1", "/shop", "text/xml", "x", "y", "billing%2Eeu:%2Fshop%3A1"];
    assert_eq!(names.map(|name| request.header(name).unwrap()), expected);
    assert_eq!(request.headers.iter().filter(|(name, _)| name == "ce-type").count(), 1);
}

#[tokio::test]
async fn structured_cloud_event_keeps_its_identity() {
    let body = r#"{"specversion":"1.0","id":"e-1","source":"/shop","type":"placed","subject":"7","data":{}}"#;
    let mut message = Message::new(body).with_aggregate_id(8);
    let request = sent(&message, "/shop:e-1").await;
    let names = ["ce-id", "ce-source", "ce-type", "ce-subject", "content-type"];
    assert_eq!(
        names.map(|name| request.header(name).unwrap()),
        ["e-1", "/shop", "placed", "7", "application/json"]
    );

    message.native.append("content_type", "Application/CloudEvents+JSON; charset=utf-8");
    message.headers.append("ce_tenant", "x");
    let request = sent(&message, "/shop:e-1").await;
    assert!(request.headers.iter().all(|(name, _)| !name.starts_with("ce-")), "{request:?}");
    assert_eq!(request.body, body.as_bytes());
}

#[tokio::test]
async fn header_names_have_only_letters_digits_and_hyphens_and_stay_distinct() {
    let mut message = Message::new("");
    for (name, value) in
        [("tenant_id", "a"), ("x.y z%", "b"), ("user_id", "c"), ("User-Id", "d"), ("tenant.id", "e")]
    {
        message.headers.append(name, value);
    }
    let request = sent(&message, "1").await;
    let own = request
        .headers
        .iter()
        .filter_map(|(name, value)| Some((name.strip_prefix("aftercommit-header-")?, &**value)));
    assert_eq!(Vec::from_iter(own), [("user-id", "d"), ("tenant-id", "a"), ("x-y-z-", "b")]);
    assert_eq!(request.header("aftercommit-omitted-headers"), Some("2"));
}

#[tokio::test]
async fn headers_set_the_content_type_unless_the_broker_has_one() {
    let mut message = Message::new("<a/>");
    message.headers.append("Content-Type", "application/xml");
    message.headers.append("content-encoding", "gzip");
    let request = sent(&message, "1").await;
    assert_eq!(
        ["content-type", "content-encoding"].map(|name| request.header(name).unwrap()),
        ["application/xml", "gzip"]
    );
    message.native.append("content_type", "text/xml");
    assert_eq!(sent(&message, "1").await.header("content-type"), Some("text/xml"));
}

async fn sent_in_a_batch(message: &Message) -> Value {
    let server = Server::start(|_| status(204, "", "")).await;
    post(&Endpoint::new(&server.url()).unwrap().batch_format(true), message, "a:1").await.unwrap();
    let request = server.requests().pop().unwrap();
    assert_eq!(request.header("content-type"), Some("application/cloudevents-batch+json"));
    assert!(!request.header("webhook-id").unwrap().contains([':', '.']));
    let [event]: [Value; 1] = serde_json::from_slice(&request.body).unwrap();
    event
}

#[tokio::test]
async fn event_in_a_batch_has_its_inbox_id_whatever_the_producer_sets() {
    let mut message = Message::new(r#"{"n": 1}"#).with_type("placed").with_key("k");
    for (name, value) in [("ce_inboxid", "other"), ("ce_tenant", "x"), ("a_b", "é\"")] {
        message.headers.append(name, value);
    }
    let expected = json!({
        "specversion": "1.0", "id": "a:1", "source": "billing.eu", "type": "placed", "partitionkey": "k", "tenant": "x",
        "datacontenttype": "application/json", "data": {"n": 1}, "messageheaders": r#"{"a_b":"é\""}"#,
        "inboxconsumer": "billing.eu", "inboxid": "a:1", "idempotencykey": "billing%2Eeu:a%3A1", "attempt": 1, "lastattempt": false,
    });
    assert_eq!(sent_in_a_batch(&message).await, expected);

    let structured =
        r#"{"specversion":"1.0","id":"e-1","source":"/shop","type":"t","inboxid":"other","data":[2]}"#;
    let event = sent_in_a_batch(&Message::new(structured)).await;
    assert_eq!(
        [&event["id"], &event["inboxid"], &event["data"]],
        [&json!("e-1"), &json!("a:1"), &json!([2])]
    );
}

#[tokio::test]
async fn body_that_is_not_json_cannot_break_its_batch() {
    let mut message = Message::new("1},{");
    message.native.append("content_type", "application/json");
    let event = sent_in_a_batch(&message).await;
    assert_eq!((event.get("data"), &event["data_base64"]), (None, &json!("MX0sew==")));
    let tombstone = sent_in_a_batch(&Message::default()).await;
    assert_eq!([tombstone.get("data"), tombstone.get("data_base64")], [None; 2]);
}

#[tokio::test]
async fn declared_compression_is_left_to_the_server_only_outside_a_batch() {
    let server = Server::start(|_| status(204, "", "")).await;
    let decode = |_: &[u8], is_opaque: bool| (!is_opaque).then(|| b"[1]".to_vec());
    let endpoint = Endpoint::new(&server.url()).unwrap().decode_with(decode);
    let mut message = Message::new("compressed");
    message.native.append("content_encoding", "gzip");
    post(&endpoint, &message, "1").await.unwrap();
    assert_eq!(&server.requests().pop().unwrap().body[..], b"compressed");
    post(&endpoint.batch_format(true), &message, "1").await.unwrap();
    let [event]: [Value; 1] = serde_json::from_slice(&server.requests().pop().unwrap().body).unwrap();
    assert_eq!((&event["data"], event.get("contentencoding")), (&json!([1]), None));
}

#[tokio::test]
async fn tombstone_and_binary_bodies_are_sent() {
    assert_eq!(sent(&Message::default(), "1").await.header("content-length"), Some("0"));
    for (encoding, expected) in [("gzip", Some("gzip")), ("UTF-8", None)] {
        let mut message = Message::new(&b"\xff\x00"[..]);
        message.native.append("content_encoding", encoding);
        let request = sent(&message, "1").await;
        assert_eq!((request.header("content-encoding"), &request.body[..]), (expected, &b"\xff\x00"[..]));
    }
}

#[tokio::test]
async fn headers_that_a_server_would_refuse_are_counted_and_left_out() {
    let mut message = Message::new("");
    message.headers.append("large", "x".repeat(100_000));
    (0..200).for_each(|number| message.headers.append(format!("h{number}"), "x"));
    let request = sent(&message, "1").await;
    assert_eq!(request.header("aftercommit-omitted-headers"), Some("151"));
    assert_eq!(request.header("aftercommit-header-h49"), Some("x"));
}

#[tokio::test]
async fn requests_share_a_connection_and_each_has_its_credentials() {
    let server = Server::start(|_| status(200, "", "<html>ok</html>")).await;
    let endpoint = Endpoint::new(&server.url().replace("//", "//us%40r:p%3Aw@")).unwrap();
    let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let endpoint = endpoint.secret(secret).unwrap().secret(&secret.replace('M', "N")).unwrap();
    for _ in 0..20 {
        post(&endpoint, &Message::new("{}"), "1").await.unwrap();
    }
    // A request may begin just before the previous one's connection is idle.
    assert!(server.connections() <= 3, "{}", server.connections());
    for request in server.requests() {
        assert_eq!(request.header("authorization"), Some("Basic dXNAcjpwOnc="));
        assert_eq!(request.header("webhook-signature").unwrap().matches("v1,").count(), 2);
        assert_eq!(request.body, b"{}");
    }
}

#[test]
fn invalid_settings_are_refused_without_quoting_them() {
    let endpoint = || Endpoint::new("http://localhost").unwrap();
    for (result, expected) in [
        (Endpoint::new("localhost:3000/hunter2"), "must begin with http://"),
        (Endpoint::new("http://u:hunter2@host:port"), "invalid port"),
        (Endpoint::new("/hunter2"), "expected one such as"),
        (endpoint().secret("hunter2"), "openssl rand"),
        (endpoint().header("Bearer hunter2", ""), "its name"),
        (endpoint().header("x", "hunter2\r\ny: z"), "control characters"),
        (endpoint().header("Webhook-Id", "hunter2"), "for each message"),
        (endpoint().timeout(std::time::Duration::ZERO), "out of range"),
    ] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}
