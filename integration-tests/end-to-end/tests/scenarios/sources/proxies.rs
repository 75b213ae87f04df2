//! Imitations of hosted services, which refuse requests that a self-managed broker accepts.

use std::io;
use std::net::Ipv4Addr;

use serde_json::{Value, json};
use test_servers::services::kafka::Proxied;
use test_support::proxy::{Action, find, intercept, serve};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
const DESCRIBE_CONFIGS: i16 = 32;
const MAX_METADATA_VERSION: i16 = 5;

async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; from.read_u32().await? as usize];
    from.read_exact(&mut frame).await?;
    Ok(frame)
}

async fn write_frame(to: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    to.write_all(&[&u32::try_from(frame.len()).unwrap().to_be_bytes(), frame].concat()).await
}

fn short(bytes: &[u8], at: usize) -> i16 {
    i16::from_be_bytes([bytes[at], bytes[at + 1]])
}

/// How a Kafka service refuses DescribeConfigs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// It does not advertise the request.
    Unsupported,
    /// It responds with an error for the topic.
    ErrorCode,
}

/// A Kafka that also has no Metadata version above 5. Like a broker, it closes the connection at a version that it lacks.
pub(super) async fn kafka(listener: Proxied, refusal: Refusal) {
    serve(listener.advertised, move |mut client| async move {
        let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, listener.port)).await?;
        loop {
            let mut request = read_frame(&mut client).await?;
            let key = short(&request, 0);
            let version = short(&request, 2);
            if key == METADATA && version > MAX_METADATA_VERSION {
                return Ok(());
            }
            // The topic's name becomes invalid.
            let topic = find(&request, "sources-");
            if let Some(at) = topic.filter(|_| key == DESCRIBE_CONFIGS) {
                request[at] = b'!';
            }
            write_frame(&mut server, &request).await?;
            let mut response = read_frame(&mut server).await?;
            if key == API_VERSIONS {
                limit_versions(&mut response, version, refusal);
            }
            write_frame(&mut client, &response).await?;
        }
    })
    .await;
}

/// Each entry has a key, its lowest and its highest version. From version 3, the count has one byte and each entry one more.
fn limit_versions(response: &mut [u8], version: i16, refusal: Refusal) {
    let (start, size, count) =
        if version < 3 { (10, 6, usize::from(response[9])) } else { (7, 7, usize::from(response[6]) - 1) };
    for entry in response[start..].chunks_exact_mut(size).take(count) {
        match short(entry, 0) {
            METADATA => entry[4..6].copy_from_slice(&MAX_METADATA_VERSION.to_be_bytes()),
            DESCRIBE_CONFIGS if refusal == Refusal::Unsupported => {
                entry[..2].copy_from_slice(&i16::MAX.to_be_bytes())
            }
            _ => {}
        }
    }
}

/// Responds with `status` to the requests that contain `refused`, and forwards the others. Returns its port.
pub(super) async fn http(upstream: u16, refused: &'static str, status: u16) -> u16 {
    intercept(upstream, move |request| match find(request, refused) {
        Some(_) => {
            Action::Respond(format!("HTTP/1.1 {status} Refused\r\ncontent-length: 0\r\n\r\n").into_bytes())
        }
        None => Action::Forward,
    })
    .await
}

/// Forwards one request to a name server or broker, and returns the response.
async fn exchange(port: u16, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    write_frame(&mut server, request).await?;
    read_frame(&mut server).await
}

/// Splits a frame of RocketMQ's remoting protocol into its JSON header and its body.
fn split(frame: &[u8]) -> (&[u8], &[u8]) {
    let (length, rest) = frame.split_first_chunk().unwrap();
    rest.split_at(u32::from_be_bytes(*length) as usize)
}

fn join(header: &[u8], body: &[u8]) -> Vec<u8> {
    [&u32::try_from(header.len()).unwrap().to_be_bytes(), header, body].concat()
}

/// A RocketMQ name server whose routes lead to a [`restricted_broker`]. Returns its port.
pub(super) async fn name_server(upstream: u16, code: i32) -> u16 {
    const HOST: &str = "127.0.0.1:";
    serve(0, move |mut client| async move {
        let response = exchange(upstream, &read_frame(&mut client).await?).await?;
        let (header, body) = split(&response);
        let mut route = String::from_utf8_lossy(body).into_owned();
        if let Some((start, rest)) = route.split_once(HOST) {
            let (port, end) = rest.split_at(rest.find('"').unwrap());
            route = format!("{start}{HOST}{}{end}", restricted_broker(port.parse().unwrap(), code).await);
        }
        write_frame(&mut client, &join(header, route.as_bytes())).await
    })
    .await
}

/// Responds with `code` to everything but the requests for offsets, which a consumer needs in order to start at the right one.
async fn restricted_broker(upstream: u16, code: i32) -> u16 {
    const OFFSET_REQUESTS: [i64; 4] = [14, 15, 30, 31];
    serve(0, move |mut client| async move {
        let request = read_frame(&mut client).await?;
        let header: Value = serde_json::from_slice(split(&request).0)?;
        let response = if OFFSET_REQUESTS.contains(&header["code"].as_i64().unwrap()) {
            exchange(upstream, &request).await?
        } else {
            join(json!({"code": code, "remark": "refused"}).to_string().as_bytes(), &[])
        };
        write_frame(&mut client, &response).await
    })
    .await
}
