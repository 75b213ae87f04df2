//! A producer that writes what the classic clients write. They bypass the proxy and its limits.

use std::time::{Instant, SystemTime};

use aftercommit_conformance::driver::poll::Pacer;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const SEND_MESSAGE: i32 = 10;
const GET_ROUTE: i32 = 105;
/// The response of a broker whose flow control refused the request without storing anything.
const SYSTEM_BUSY: i32 = 2;

/// A body and its properties.
pub type Record<'a> = (&'a str, &'a [(&'a str, &'a str)]);

/// Stores a batch in one queue. The Java client gives the batch and each member an id; the Go client gives none.
pub async fn send_batch(url: &str, topic: &str, queue: u32, has_ids: bool, members: &[Record<'_>]) {
    let properties = |pairs: &[(&str, &str)]| {
        let id = format!("{:X}", uuid::Uuid::new_v4().simple());
        let pairs = pairs.iter().copied().chain(has_ids.then_some(("UNIQ_KEY", &*id)));
        pairs.flat_map(|(name, value)| [name, "\u{1}", value, "\u{2}"]).collect::<String>()
    };
    let mut batch = Vec::new();
    for (body, pairs) in members {
        let text = properties(pairs);
        batch.extend([22 + body.len() + text.len(), 0, 0, 0, body.len()].map(length).concat());
        batch.extend([body.as_bytes(), &length(text.len())[2..], text.as_bytes()].concat());
    }
    let name_server = url.split(['?', '&']).find_map(|pair| pair.strip_prefix("nameserver=")).unwrap();
    let route =
        call(name_server, GET_ROUTE, json!({"topic": topic, "acceptStandardJsonOnly": "true"}), &[]).await;
    let route: Value = serde_json::from_slice(&route).unwrap();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().to_string();
    let fields = json!({
        "producerGroup": "classic", "topic": topic, "defaultTopic": "TBW102", "defaultTopicQueueNums": "4",
        "queueId": queue.to_string(), "sysFlag": "0", "bornTimestamp": now, "flag": "0", "batch": "true",
        "properties": properties(&[]),
    });
    call(route["brokerDatas"][0]["brokerAddrs"]["0"].as_str().unwrap(), SEND_MESSAGE, fields, &batch).await;
}

fn length(length: usize) -> [u8; 4] {
    u32::try_from(length).unwrap().to_be_bytes()
}

async fn call(address: &str, code: i32, fields: Value, body: &[u8]) -> Vec<u8> {
    let (began, mut pacer) = (Instant::now(), Pacer::start());
    loop {
        let (header, response) = call_once(address, code, &fields, body).await;
        if header["code"] == 0 {
            return response;
        }
        assert!(header["code"] == SYSTEM_BUSY && began.elapsed() < super::DEADLINE, "{header}");
        pacer.pause().await;
    }
}

/// Returns the response's header and body.
async fn call_once(address: &str, code: i32, fields: &Value, body: &[u8]) -> (Value, Vec<u8>) {
    let header = json!({"code": code, "language": "JAVA", "version": 413, "extFields": fields}).to_string();
    let lengths = [4 + header.len() + body.len(), header.len()].map(length).concat();
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&[&lengths[..], header.as_bytes(), body].concat()).await.unwrap();
    let mut response = vec![0; stream.read_u32().await.unwrap() as usize - 4];
    let header_length = stream.read_u32().await.unwrap() as usize;
    stream.read_exact(&mut response).await.unwrap();
    let header: Value = serde_json::from_slice(&response[..header_length]).unwrap();
    (header, response.split_off(header_length))
}
