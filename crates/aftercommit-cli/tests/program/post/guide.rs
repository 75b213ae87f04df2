//! The guide's service on PostgreSQL and its slow external call, run from the guide's own text.

use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;

use test_servers::ports::{Reserved, reserve};
use test_servers::python;
use test_servers::until::until;

use crate::database::Database;
use crate::proxy::Request;
use crate::run::Home;
use crate::service::{Service, count, query};

const GUIDE: &str = include_str!("../../../../../docs/guides/http.md");
const SECRET: &str = "whsec_aHVudGVyMmh1bnRlcjJodW50ZXIyaHVudGVyMg==";
const PACKAGES: [&str; 3] = ["flask==3.1.3", "psycopg[binary]==3.3.11", "standardwebhooks==1.4.2"];
const DATABASE: &str = "postgres://app@localhost/shop";
const SERVICE: &str = "Example";
const EXTERNAL_CALL: &str = "A slow external call";

/// The first block in this language after the heading.
fn block(heading: &str, language: &str) -> &'static str {
    let section = GUIDE.split_once(&format!("\n## {heading}\n")).unwrap().1;
    section.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0
}

/// Posts an order with a current timestamp and a wrong signature, and returns the response's status.
fn post_without_secret(port: &Reserved, path: &str) -> u16 {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let url = format!("http://127.0.0.1:{}{path}", port.get());
    let request = ureq::post(url).config().proxy(None).http_status_as_error(false).build();
    let request = request
        .header("content-type", "application/json")
        .header("webhook-id", "inventory:unsigned")
        .header("webhook-timestamp", now.to_string())
        .header("webhook-signature", "v1,d3Jvbmc=");
    request.send(r#"{"orderId": "unsigned", "sku": "apple", "qty": 1}"#).unwrap().status().as_u16()
}

/// A payment provider whose calls last until the test responds.
struct Provider(TcpListener);

struct Call {
    stream: TcpStream,
    idempotency_key: String,
}

impl Provider {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self(listener)
    }

    fn url(&self) -> String {
        format!("http://{}/charges", self.0.local_addr().unwrap())
    }

    fn waiting_call(&self) -> Option<Call> {
        let (stream, _) = self.0.accept().ok()?;
        stream.set_nonblocking(false).unwrap();
        let idempotency_key = Request::read(&stream).unwrap().header("idempotency-key").unwrap().to_owned();
        Some(Call { stream, idempotency_key })
    }

    fn next_call(&self) -> Call {
        let mut call = None;
        until("a call of the provider", || {
            call = self.waiting_call();
            call.is_some()
        });
        call.unwrap()
    }
}

impl Call {
    fn respond(mut self, status: u16) {
        let body = r#"{"receipt": "paid"}"#;
        let response = format!("HTTP/1.1 {status} Status\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        self.stream.write_all(response.as_bytes()).unwrap();
    }
}

/// The guide's application, with one order, and the config file of one of its sections.
struct Shop {
    application: Service,
    provider: Provider,
    port: Reserved,
    home: Home,
    database: Database,
}

impl Shop {
    fn open(heading: &str) -> Self {
        let home = Home::new();
        let database = Database::new();
        let url = database.url();
        let port = reserve().unwrap();
        let provider = Provider::new();
        let psql = format!("psql {DATABASE} -c ");
        for statement in GUIDE.lines().filter_map(|line| line.strip_prefix(&psql)) {
            query(&url, statement.trim_matches('\''));
        }
        let code = [block(SERVICE, "python"), block(EXTERNAL_CALL, "python")].concat();
        home.write("app.py", code.replace(DATABASE, &url));
        let config = block(heading, "toml")
            .replace(":3000/", &format!(":{}/", port.get()))
            .replace(&format!("broker = \"{DATABASE}"), &format!("broker = \"{DATABASE}?visibility=2"))
            .replace(DATABASE, &url);
        home.write("c.toml", config);
        home.run_line("migrate --config c.toml", &[]).expect(0);

        let mut flask = python::with_packages(&PACKAGES).unwrap();
        flask.args(["-m", "flask", "run", "--port", &port.get().to_string()]);
        flask.current_dir(home.path("")).stdout(Stdio::null());
        flask.env("WEBHOOK_SECRET", SECRET).env("PROVIDER_URL", provider.url()).env("no_proxy", "127.0.0.1");
        flask.env("PGAPPNAME", "flask");
        let mut application = Service::spawn(&home, &mut flask);
        application.until_logged("Running on");
        let order =
            ureq::post(format!("http://127.0.0.1:{}/orders", port.get())).config().proxy(None).build();
        order.send_empty().unwrap();
        Self { application, provider, port, home, database }
    }

    fn replace_lease(&self, keys: &str) {
        let config = self.home.read("c.toml");
        let lease = config.lines().find(|line| line.starts_with("lease = ")).unwrap();
        self.home.write("c.toml", config.replace(lease, keys));
    }

    fn consume(&self) -> Service {
        let mut command = self.home.command(&["consume", "--config", "c.toml"]);
        let mut consumer = Service::spawn(&self.home, command.env("WEBHOOK_SECRET", SECRET));
        consumer.until_logged("consuming from");
        consumer
    }

    fn count(&self, rows: &str) -> usize {
        count(&self.database.url(), rows)
    }

    fn lease_expiry(&self) -> String {
        query(&self.database.url(), "SELECT CAST(expires_at AS text) FROM inbox_leases").remove(0)
    }

    /// By the database's clock, which also decides when a lease expires.
    fn has_passed(&self, time: &str) -> bool {
        self.count(&format!("(SELECT 1) AS one WHERE now() >= '{time}'")) == 1
    }

    fn assert_one_payment(&self, receipt: &str) {
        until("the acknowledgement", || {
            self.count("aftercommit_queue_messages") + self.count("inbox_failures") == 0
        });
        assert_eq!(query(&self.database.url(), "SELECT coalesce(receipt, 'none') FROM payments"), [receipt]);
        assert!(self.provider.waiting_call().is_none(), "the provider was called again");
    }
}

#[test]
fn service_on_postgres_ships_its_order_and_verifies_signatures() {
    let shop = Shop::open(SERVICE);
    shop.consume().until_logged("applied 1,");
    for path in ["/events/order-placed", "/events/charge"] {
        assert_eq!(post_without_secret(&shop.port, path), 401);
    }
    assert_eq!(shop.count("parcels"), 1);
}

#[test]
fn external_call_outlasts_its_lease_and_a_kill_without_a_second_call() {
    let shop = Shop::open(EXTERNAL_CALL);
    shop.replace_lease("lease = '15s'");
    let killed = shop.consume();
    let call = shop.provider.next_call();
    let first_expiry = shop.lease_expiry();
    let _successor = shop.consume();
    until("the end of the first lease", || shop.has_passed(&first_expiry));
    let open_transactions = "pg_stat_activity WHERE datname = current_database() \
                             AND application_name = 'flask' AND xact_start IS NOT NULL";
    assert_eq!(shop.count(open_transactions), 0);

    drop(killed);
    until("the takeover", || shop.count("aftercommit_queue_messages WHERE deliveries > 0") == 1);
    call.respond(200);
    shop.assert_one_payment("paid");
}

#[test]
fn external_call_is_repeated_with_its_key_only_after_the_lease_of_a_killed_instance() {
    let mut shop = Shop::open(EXTERNAL_CALL);
    // It is much longer than the queue's visibility, so a redelivery that does not wait is detected.
    shop.replace_lease("lease = '9s'");
    let killed = shop.consume();
    let first = shop.provider.next_call();
    drop(killed);
    let expiry = shop.lease_expiry();
    let _successor = shop.consume();
    let second = shop.provider.next_call();
    assert!(shop.has_passed(&expiry), "the second call began before {expiry}");
    assert_eq!(first.idempotency_key, second.idempotency_key);

    first.respond(200);
    second.respond(200);
    shop.application.until("both responses", |flask| flask.log().matches("\" 204 ").count() == 2);
    shop.assert_one_payment("paid");
}

#[test]
fn last_attempt_stores_a_payment_without_a_receipt() {
    let shop = Shop::open(EXTERNAL_CALL);
    shop.replace_lease("retry = ['100ms']");
    let _consumer = shop.consume();
    let mut calls = 0;
    until("the last attempt", || {
        if let Some(call) = shop.provider.waiting_call() {
            calls += 1;
            call.respond(503);
        }
        shop.count("payments") > 0
    });
    assert!(calls > 1, "the first attempt was marked as the last");
    shop.assert_one_payment("none");
}
