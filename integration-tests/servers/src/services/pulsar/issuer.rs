//! A minimal OAuth 2 provider for the client credentials flow.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use serde_json::json;

/// Starts a provider that runs until the process exits, and returns its URL. It requires the client secret `hunter2` and the
/// audience `orders`. It declares each token valid for 2 s, so that clients renew it long before the broker would object.
///
/// # Errors
/// Fails if it cannot listen on loopback.
pub fn start_issuer(token: impl Fn() -> Option<String> + Send + 'static) -> std::io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/", listener.local_addr()?);
    let issuer = url.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = respond(stream, &issuer, &token);
        }
    });
    Ok(url)
}

fn respond(
    mut stream: TcpStream,
    issuer: &str,
    token: impl FnOnce() -> Option<String>,
) -> std::io::Result<()> {
    let mut reader = BufReader::new(&stream);
    let head: Vec<_> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length =
        head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut form = String::new();
    reader.take(length.unwrap_or(0)).read_to_string(&mut form)?;
    let is_valid = ["grant_type=client_credentials", "client_secret=hunter2", "audience=orders"]
        .iter()
        .all(|pair| form.contains(pair));
    let (status, body) = match head.first().and_then(|line| line.split(' ').nth(1)) {
        Some("/.well-known/openid-configuration") => (
            200,
            json!({
                "issuer": issuer, "authorization_endpoint": issuer, "token_endpoint": format!("{issuer}token"),
                "jwks_uri": format!("{issuer}keys"), "response_types_supported": ["token"], "subject_types_supported": ["public"],
                "id_token_signing_alg_values_supported": ["RS256"],
            }),
        ),
        Some("/keys") => (200, json!({ "keys": [] })),
        _ if is_valid => (200, json!({ "access_token": token(), "token_type": "Bearer", "expires_in": 2 })),
        _ => (401, json!({ "error": "invalid_client" })),
    };
    write!(stream, "HTTP/1.1 {status} -\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n{body}")
}
