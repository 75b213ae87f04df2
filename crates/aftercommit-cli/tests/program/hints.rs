//! The advice differs for a closed port, a wrong protocol and refused access.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use crate::run::{Home, Output};

pub(crate) const CHECK_RUNNING: &str = "check that the server is running";
const NOT_AMQP: &str = "did not respond with AMQP";
const NOT_POSTGRES: &str = "did not respond like PostgreSQL";

fn assert_advice(arguments: &[&str], expected: &[&str]) -> Output {
    let output = Home::new().run(arguments).expect(3);
    for text in expected {
        assert!(output.err.contains(text), "no {text:?} in\n{}", output.all());
    }
    let advises_start = expected.contains(&CHECK_RUNNING);
    assert_eq!(output.err.contains(CHECK_RUNNING), advises_start, "{}", output.all());
    assert!(!output.all().contains("secret") && !output.all().contains("cargo xtask"), "{}", output.all());
    output
}

/// Runs `demo` on this broker.
pub(crate) fn assert_broker_advice(broker: &str, expected: &[&str]) -> Output {
    assert_advice(&["demo", "--broker", broker], expected)
}

/// Checks that `demo` refuses each URL with its text, and shows no part of a secret.
pub(crate) fn assert_refused(urls: &[(&str, &str)]) {
    for &(url, expected) in urls {
        let output = crate::errors::fails(&["demo", "--broker", url], 2, &["--broker: ", expected]);
        assert!(!output.all().contains("cret"), "{}", output.all());
    }
}

/// Starts a server that sends this response to every client, and returns its address.
pub(crate) fn mock_tcp(response: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serve = move |mut client: TcpStream| {
        let _ = client.read(&mut [0; 1024]);
        let _ = client.write_all(response);
    };
    std::thread::spawn(move || listener.incoming().flatten().for_each(serve));
    address
}

fn with_path(url: &str, path: &str) -> String {
    let host = url.find("://").map_or(0, |at| at + 3);
    let end = url[host..].find('/').map_or(url.len(), |at| host + at);
    format!("{}/{path}", &url[..end])
}

#[test]
fn refused_broker_access_advises_on_the_login_or_vhost() {
    let url = test_servers::services::rabbitmq::url().unwrap();
    let wrong = url.replacen("guest:guest", "guest:secret", 1);
    assert_broker_advice(&wrong, &["refused access", "check the user, password"]);
    let missing = with_path(&url, "no-such-host");
    assert_broker_advice(&missing, &["refused access", "rabbitmqctl add_vhost"]);
}

#[test]
fn wrong_amqp_protocol_is_distinguished_from_a_closed_port() {
    let http = mock_tcp(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n");
    assert_broker_advice(&format!("amqp://u:secret@{http}"), &[NOT_AMQP]);
    assert_broker_advice(&format!("amqps://u:secret@{http}"), &[NOT_AMQP]);
    let closing = mock_tcp(b"");
    assert_broker_advice(&format!("amqp://u:secret@{closing}"), &[NOT_AMQP]);
    // TLS to a plain-text port.
    let url = test_servers::services::rabbitmq::url().unwrap();
    assert_broker_advice(&url.replacen("amqp:", "amqps:", 1), &[NOT_AMQP]);
    assert_broker_advice("amqp://u:secret@127.0.0.1:1", &[CHECK_RUNNING]);
}

/// A PostgreSQL startup error with this SQLSTATE. Its text is not English, so the advice must come from the code.
macro_rules! refusal {
    ($state:literal) => {
        concat!("E\0\0\0\x26SFATAL\0VFATAL\0C", $state, "\0Mnein danke\0\0").as_bytes()
    };
}

#[test]
fn refused_database_access_is_advised_by_sqlstate() {
    let password = mock_tcp(refusal!("28P01"));
    let role = mock_tcp(refusal!("28000"));
    let database = mock_tcp(refusal!("3D000"));
    for (address, expected) in
        [(password, "the password in the URL"), (role, "createuser"), (database, "createdb")]
    {
        // Skip the TLS request, which would come first.
        let url = format!("postgres://u:secret@{address}/d?sslmode=disable");
        assert_advice(&["demo", "--database", &url], &["nein danke", expected]);
        assert_advice(&["migrate", "--database", &url], &["nein danke", expected]);
    }
    let url = with_path(&test_servers::services::postgres::url().unwrap(), "no_such_database");
    assert_advice(&["migrate", "--database", &url], &["createdb"]);
    assert_advice(
        &["migrate", "--database", &url.replacen("aftercommit@", "no_such_role@", 1)],
        &["createuser"],
    );
}

/// The driver appends the line in the server's source code (field `L`), and repeats the message as its error's source.
#[test]
fn database_error_is_printed_once_without_a_line_number() {
    let server = mock_tcp(b"E\0\0\0\x2bSFATAL\0VFATAL\0C28000\0Mnein danke\0L412\0\0");
    let url = format!("postgres://u:secret@{server}/d?sslmode=disable");
    for command in [&["demo"][..], &["migrate"], &["outbox", "list"], &["inbox", "stats"]] {
        let output = assert_advice(&[command, &["--database", &url]].concat(), &[": nein danke\n"]);
        assert_eq!(output.err.matches("nein danke").count(), 1, "{}", output.all());
        assert!(!output.err.contains("at line"), "{}", output.all());
    }
}

/// The server accepts the request for TLS and then fails the handshake, which the driver reports like a bad certificate.
#[cfg(feature = "postgres-tls")]
#[test]
fn failed_postgres_tls_handshake_advises_postgres_settings() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://u:secret@{}/d?sslmode=require", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut client = listener.accept().unwrap().0;
        client.read_exact(&mut [0; 8]).unwrap();
        client.write_all(b"S").unwrap();
        client.read_exact(&mut [0; 5]).unwrap();
        // A fatal alert: handshake_failure.
        client.write_all(b"\x15\x03\x03\0\x02\x02\x28").unwrap();
        let _ = client.read_to_end(&mut Vec::new());
    });
    let output = assert_advice(&["migrate", "--database", &url], &["`sslmode`", "`sslrootcert`"]);
    assert!(!output.err.contains("amqp"), "{}", output.all());
}

#[test]
fn wrong_postgres_protocol_is_distinguished_from_a_closed_port() {
    let http = mock_tcp(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n");
    let closing = mock_tcp(b"");
    for address in [http, closing] {
        let url = format!("postgres://u:secret@{address}/d?sslmode=disable");
        assert_advice(&["demo", "--database", &url], &[NOT_POSTGRES]);
        assert_advice(&["migrate", "--database", &url], &[NOT_POSTGRES]);
    }
    assert_advice(&["demo", "--database", "postgres://u:secret@127.0.0.1:1/d"], &[CHECK_RUNNING]);
    let url = format!("{}?sslmode=require", test_servers::services::postgres::url().unwrap());
    assert_advice(
        &["demo", "--database", &url],
        &[if cfg!(feature = "postgres-tls") { "sslrootcert" } else { "postgres-tls" }],
    );
}

/// A file error must not advise starting a server.
#[test]
fn sqlite_file_error_does_not_advise_starting_a_server() {
    let home = Home::new();
    home.write("text.db", "no database, however long one reads in it");
    for (file, expected) in
        [("missing/x.db", "the folder must exist"), ("text.db", "not an SQLite database"), ("tmp", "path")]
    {
        let url = home.url("sqlite", file);
        assert_advice(&["migrate", "--database", &url], &[file, expected]);
    }
}
