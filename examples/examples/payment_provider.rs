//! A mock payment API for the example `payments`. It charges once per `Idempotency-Key` and drops the response to
//! every tenth charge, so the caller has to retry a request that succeeded.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use anyhow::Context;
use clap::Parser;

#[derive(Parser)]
struct Args {
    /// Port on 127.0.0.1; 0 chooses a free one
    #[arg(long, default_value_t = 8402)]
    port: u16,
}

fn serve(mut connection: &TcpStream, charges: &mut HashMap<String, usize>) -> anyhow::Result<()> {
    let mut request = BufReader::new(connection);
    let mut headers = HashMap::new();
    for line in request.by_ref().lines().skip(1) {
        let line = line?;
        let Some((name, value)) = line.split_once(": ") else { break };
        headers.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    let length = headers.get("content-length").map_or(Ok(0), |length| length.parse())?;
    io::copy(&mut request.take(length), &mut io::sink())?;

    let key = headers.remove("idempotency-key").context("the request has no Idempotency-Key")?;
    let next = charges.len() + 1;
    let charge = *charges.entry(key).or_insert(next);
    println!("{} charge-{charge}", if charge == next { "created" } else { "repeated" });
    if charge == next && charge.is_multiple_of(10) {
        return Ok(());
    }
    let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\ncharge-{charge}");
    Ok(connection.write_all(response.as_bytes())?)
}

fn main() -> anyhow::Result<()> {
    let listener = TcpListener::bind(("127.0.0.1", Args::parse().port))?;
    println!("listening on http://{}/charges", listener.local_addr()?);
    let mut charges = HashMap::new();
    for connection in listener.incoming() {
        if let Err(error) = serve(&connection?, &mut charges) {
            eprintln!("request failed: {error}");
        }
    }
    Ok(())
}
