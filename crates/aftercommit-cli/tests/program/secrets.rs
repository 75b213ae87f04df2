//! No log filter makes the program print a credential.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use crate::run::Home;

const SECRET: &str = "Zq7SeCrEt";

/// Text, `Debug` of bytes, hexadecimal, and base64 at each of its three alignments.
const FORMS: [&str; 6] =
    [SECRET, "90, 113, 55, 83, 101", "5a71375365", "WnE3U2VDckV0", "pxN1NlQ3JF", "acTdTZUNyRX"];

/// Returns the output.
pub(crate) fn assert_no_secret(command: &mut Command, filter: &str) -> String {
    let output = command.env("RUST_LOG", filter).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(3), "{text}");
    for line in text.lines() {
        assert!(!FORMS.iter().any(|form| line.contains(form)), "with RUST_LOG={filter}: {line}");
    }
    text
}

fn publish(home: &Home, broker: &str) -> Command {
    home.write("in.jsonl", "{}");
    home.command(&["publish", "in.jsonl", "--random-ids", "--to", "orders", "--broker", broker])
}

/// The address of a server that closes every connection.
fn closing_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    address
}

#[cfg(feature = "rabbitmq")]
#[test]
fn refused_amqp_login_prints_no_password() {
    let (home, url) = (Home::new(), test_servers::services::rabbitmq::url().unwrap());
    let url = format!("amqp://unknown:{SECRET}@{}", url.rsplit_once('@').unwrap().1);
    for filter in [
        "trace",
        "lapin=trace",
        "lapin::channels=trace,lapin::io_loop=trace",
        "amq_protocol_tcp=trace",
        "[{uri}]=trace",
    ] {
        let output = assert_no_secret(&mut publish(&home, &url), filter);
        assert!(output.contains("failed to connect to the broker"), "{output}");
    }
}

#[cfg(feature = "postgres")]
#[test]
fn malformed_password_file_is_not_quoted() {
    let (home, address) = (Home::new(), closing_server());
    // The line lacks a field, so sqlx cannot find the password in it.
    home.write(".pgpass", format!("*:*:*:{SECRET}\n"));
    fs::set_permissions(home.path(".pgpass"), fs::Permissions::from_mode(0o600)).unwrap();
    let url = format!("postgres://user@{address}/shop");
    for filter in ["warn", "sqlx_postgres::options::pgpass=trace"] {
        let mut command = home.command(&["inbox", "stats", "--database", &url]);
        assert_no_secret(command.env_remove("PGPASSWORD").env_remove("PGPASSFILE"), filter);
    }
}

#[test]
fn statements_can_still_be_logged() {
    let home = Home::new();
    let mut command = home.command(&["migrate", "--database", "sqlite:shop.db"]);
    let output = String::from_utf8(command.env("RUST_LOG", "sqlx=debug").output().unwrap().stderr).unwrap();
    assert!(output.contains("DEBUG sqlx::query"), "{output}");
}
