//! The client, its cache and the converter, against a mock registry.
#![cfg(test)]

mod mock;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_avro::{DecodeError, Registry};
use aftercommit_core::{Converter, Message};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket};

use self::mock::Mock;

async fn start() -> (Mock, Registry) {
    let mock = Mock::start().await;
    let registry = Registry::new(&format!("http://{}", mock.address)).unwrap();
    (mock, registry)
}

fn framed(id: u32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

fn int() -> Value {
    json!({ "schema": r#""int""# })
}

async fn decode(registry: &Registry, value: &[u8]) -> Result<String, DecodeError> {
    registry.fetch(&[value]).await.unwrap();
    registry.to_json(value).map(|json| String::from_utf8(json.unwrap()).unwrap())
}

#[tokio::test]
async fn schema_is_requested_once_for_all_clones() {
    let (mock, registry) = start().await;
    mock.schema(1, &int());
    registry.fetch(&[&framed(1, &[2]), &framed(1, &[4])]).await.unwrap();
    let clone = registry.clone();
    let decoded = tokio::spawn(async move { decode(&clone, &framed(1, &[6])).await });
    assert_eq!(decoded.await.unwrap().unwrap(), "3");
    assert_eq!(mock.requests().len(), 1);
}

#[tokio::test]
async fn unframed_values_are_ignored() {
    let (mock, registry) = start().await;
    for value in [&b""[..], b"{\"id\":1}", &[0, 0, 0, 1]] {
        registry.fetch(&[value]).await.unwrap();
        assert_eq!(registry.to_json(value), Ok(None));
    }
    assert!(mock.requests().is_empty());
}

#[tokio::test]
async fn unknown_or_invalid_schema_is_requested_again() {
    let (mock, registry) = start().await;
    let value = framed(1, &[2]);
    assert!(matches!(decode(&registry, &value).await, Err(DecodeError::UnknownSchema { id: 1, .. })));
    for response in [
        json!({ "schema": "{" }),
        json!({ "schema": r#""Undefined""# }),
        json!({ "schema": "", "schemaType": "XML" }),
        json!({ "schema": r#""int""#, "references": [{ "name": "A", "subject": "missing", "version": 1 }] }),
        json!({ "schema": r#""int""#, "references": [{ "name": "A", "subject": "..", "version": 1 }] }),
    ] {
        mock.schema(1, &response);
        let result = decode(&registry, &value).await;
        assert!(matches!(result, Err(DecodeError::InvalidSchema { id: 1, .. })), "{response}: {result:?}");
    }
    mock.schema(1, &int());
    assert_eq!(decode(&registry, &value).await.unwrap(), "1");
}

#[tokio::test]
async fn out_of_range_schema_id_is_not_requested() {
    let (mock, registry) = start().await;
    assert!(matches!(decode(&registry, &framed(1 << 31, &[])).await, Err(DecodeError::UnknownSchema { .. })));
    assert!(mock.requests().is_empty());
}

#[tokio::test]
async fn shared_and_indirect_references_are_resolved() {
    let (mock, registry) = start().await;
    let references = |subjects: &[&str]| -> Value {
        subjects.iter().map(|subject| json!({ "name": subject, "subject": subject, "version": 1 })).collect()
    };
    let subject = |name: &str, schema: Value, uses: &[&str]| {
        let response = json!({
            "id": 9, "subject": name, "version": 1, "schema": schema.to_string(), "references": references(uses)
        });
        mock.respond(&format!("/subjects/{name}/versions/1"), 200, &response.to_string());
    };
    let price =
        json!({ "type": "record", "name": "a.Price", "fields": [{ "name": "in", "type": "b.Unit" }] });
    subject("unit", json!({ "type": "enum", "name": "b.Unit", "symbols": ["EUR"] }), &[]);
    subject("price", price, &["unit"]);
    mock.schema(
        1,
        &json!({ "schema": r#"["b.Unit","a.Price"]"#, "references": references(&["price", "unit"]) }),
    );

    assert_eq!(decode(&registry, &framed(1, &[2, 0])).await.unwrap(), r#"{"in":"EUR"}"#);
    assert_eq!(mock.requests().len(), 3);

    mock.respond("/subjects/unit/versions/1", 503, "");
    mock.schema(2, &json!({ "schema": r#""a.Price""#, "references": references(&["price"]) }));
    registry.fetch(&[&framed(2, &[0])]).await.unwrap_err();
}

#[tokio::test]
async fn json_loses_its_framing_and_protobuf_is_rejected() {
    let (mock, registry) = start().await;
    mock.schema(1, &json!({ "schema": "{}", "schemaType": "JSON" }));
    mock.schema(2, &json!({ "schema": "syntax = \"proto3\";", "schemaType": "PROTOBUF" }));
    assert_eq!(decode(&registry, &framed(1, b"{\"a\": 1.10}")).await.unwrap(), "{\"a\": 1.10}");
    assert!(matches!(decode(&registry, &framed(2, &[0])).await, Err(DecodeError::Protobuf { id: 2, .. })));
}

#[tokio::test]
async fn outage_or_wrong_url_fails_the_fetch_until_it_is_fixed() {
    let (mock, registry) = start().await;
    let value = framed(1, &[2]);
    for (status, body, expected) in [
        (500, r#"{"error_code":50001,"message":"schema not found"}"#, "error code 50001"),
        (503, "", "HTTP 503"),
        (429, "", "HTTP 429"),
        (401, "", "check the user and password"),
        (403, r#"{"error_code":40403,"message":""}"#, "HTTP 403"),
        (404, "Schema not found", "its path"),
        (404, r#"{"error_code":404,"message":"HTTP 404 Not Found"}"#, "its path"),
        (404, r#"{"error_code":0,"message":""}"#, "its path"),
        (200, "<html>", "its path"),
        (200, "{}", "its path"),
    ] {
        mock.respond("/schemas/ids/1", status, body);
        let error = registry.fetch(&[&value]).await.unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains(&mock.address), "{error}");
    }
    mock.schema(1, &int());
    assert_eq!(decode(&registry, &value).await.unwrap(), "1");
}

#[tokio::test]
async fn refused_connection_fails_the_fetch() {
    // Bound, so that no other test gets the port, but not listening.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let registry = Registry::new(&format!("http://user:hunter2@{}", socket.local_addr().unwrap())).unwrap();
    let error = registry.fetch(&[&framed(1, &[])]).await.unwrap_err();
    assert!(error.to_string().contains("refused") && !format!("{error:?}").contains("hunter2"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn unresponsive_registry_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = Registry::new(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let start = tokio::time::Instant::now();
    registry.fetch(&[&framed(1, &[])]).await.unwrap_err();
    assert!((Duration::from_secs(5)..Duration::from_secs(6)).contains(&start.elapsed()));
}

#[tokio::test]
async fn credentials_and_the_path_are_sent_and_never_shown() {
    let mock = Mock::start().await;
    let registry =
        Registry::new(&format!("http://a%40b:hunter2%2F@{}/apis/ccompat/v7/", mock.address)).unwrap();
    mock.respond("/apis/ccompat/v7/schemas/ids/1", 502, "rejected hunter2");
    let error = registry.fetch(&[&framed(1, &[])]).await.unwrap_err();
    assert!(
        mock.requests()[0].contains("authorization: Basic YUBiOmh1bnRlcjIv\r\n"),
        "{:?}",
        mock.requests()
    );
    assert!(!format!("{registry:?} {error} {error:?}").contains("hunter2"));
}

#[test]
fn invalid_url_is_rejected_without_showing_it() {
    for url in [
        "user:hunter2@registry.invalid",
        "ftp://user:hunter2@registry.invalid",
        "https://user:hunter2/x@registry.invalid",
        "https://user:1/hunter2@registry.invalid",
        "https://user:1#hunter2@registry.invalid",
        "https://registry.invalid?password=hunter2",
        "https://user:hunter2%ff@registry.invalid",
        "http://user:hunter2@registry.invalid",
    ] {
        let error = Registry::new(url).unwrap_err();
        assert!(!format!("{error:?}").contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn converter_decodes_framed_bodies_and_optionally_keys() {
    let (mock, registry) = start().await;
    mock.schema(1, &int());
    mock.schema(2, &int());
    let key = framed(2, &[14]);
    for (converter, new_key, requests) in [(registry.clone(), &key[..], 1), (registry.with_keys(), b"7", 2)] {
        for (body, new_body) in
            [(Some(framed(1, &[2])), Some(&b"1"[..])), (Some(b"text".to_vec()), Some(b"text")), (None, None)]
        {
            let mut message = Message::default().with_key(key.clone());
            message.body = body.map(Into::into);
            converter.load(&[&message]).await.unwrap();
            converter.convert(&mut message).unwrap();
            assert_eq!((message.key.as_deref(), message.body.as_deref()), (Some(new_key), new_body));
        }
        assert_eq!(mock.requests().len(), requests);
    }
}

async fn connect_schema(mock: &Mock, registry: &Registry, response: &Value) -> Arc<str> {
    mock.schema(1, response);
    assert_eq!(registry.connect_schema(&framed(1, &[])), None);
    registry.fetch(&[&framed(1, &[])]).await.unwrap();
    registry.connect_schema(&framed(1, &[])).unwrap()
}

#[tokio::test]
async fn connect_schema_keeps_logical_types_and_expands_names() {
    let (mock, registry) = start().await;
    let money = json!({ "type": "fixed", "name": "Money", "namespace": "shop", "size": 8, "logicalType": "decimal", "precision": 9, "scale": 2 });
    let version = json!({ "subject": "money", "version": 1, "id": 2, "schema": money.to_string() });
    mock.respond("/subjects/money/versions/1", 200, &version.to_string());
    let row = json!({ "type": "record", "name": "shop.Row", "fields": [
        { "name": "price", "type": ["null", "Money"] },
        { "name": "due", "type": { "type": "int", "connect.name": "io.debezium.time.Date", "connect.default": 1 } },
        { "name": "seen", "type": { "type": "array", "items": { "type": "long", "logicalType": "timestamp-micros" } } },
        { "name": "next", "type": ["null", "Row"] },
        { "name": "either", "type": ["int", "string"] },
    ] });
    let references = json!([{ "name": "shop.Money", "subject": "money", "version": 1 }]);
    let response = json!({ "schema": row.to_string(), "references": references });
    let expected = json!({ "type": "struct", "fields": [
        { "field": "price", "type": "bytes", "name": "decimal", "parameters": { "scale": "2" }, "optional": true },
        { "field": "due", "type": "int32", "name": "io.debezium.time.Date", "default": 1 },
        { "field": "seen", "type": "array", "items": { "type": "int64", "name": "timestamp-micros" } },
        { "field": "next", "type": "any", "optional": true },
        { "field": "either", "type": "any", "optional": false },
    ] });
    let schema = connect_schema(&mock, &registry, &response).await;
    assert_eq!(serde_json::from_str::<Value>(&schema).unwrap(), expected);
}

#[tokio::test]
async fn connect_schema_of_repeated_named_types_is_bounded() {
    let (mock, registry) = start().await;
    let doubled = (1..30).fold(json!({ "type": "fixed", "name": "T0", "size": 1 }), |inner, n| {
        let fields = json!([{ "name": "a", "type": inner }, { "name": "b", "type": format!("T{}", n - 1) }]);
        json!({ "type": "record", "name": format!("T{n}"), "fields": fields })
    });
    let schema = connect_schema(&mock, &registry, &json!({ "schema": doubled.to_string() })).await;
    assert!(schema.len() < 5 << 20);
}
