//! What each example must do, on any broker.

use std::path::Path;
use std::process::Command;

use aftercommit::sql::sqlx::{self, Connection};
use aftercommit::{Destination, Message, Outgoing};
use test_servers::until::until;

use crate::process::{Process, Project};

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().unwrap().block_on(future)
}

fn number(file: &Path, sql: &'static str) -> i64 {
    block_on(async {
        let mut db = sqlx::SqliteConnection::connect(&format!("sqlite:{}", file.display())).await.unwrap();
        sqlx::query_scalar(sql).fetch_one(&mut db).await.unwrap()
    })
}

impl Project {
    fn number(&self, file: &str, sql: &'static str) -> i64 {
        number(&self.folder.path().join(file), sql)
    }

    fn publish(&self, to: &str, event_type: &str, version: &str, id: Option<&str>, body: &str) {
        // Each has its own key, because a dead letter blocks its key.
        let mut message =
            Message::new(body.to_owned()).with_key(id.unwrap_or("no-id").to_owned()).with_type(event_type);
        message.id = id.map(|id| id.to_owned().into());
        message.schema_version = Some(version.into());
        let outgoing = Outgoing::new(Destination::new(to).with_routing_key(event_type), message);
        block_on(async {
            let broker = aftercommit::connect(&self.broker).await.unwrap();
            broker.publisher().await.unwrap().publish(outgoing).await.unwrap();
        });
    }

    /// Waits until the consumer has exactly these numbers of dead letters.
    fn expect_dead_letters(&self, file: &str, poison: i64, invariant: i64) {
        let all = || self.number(file, "SELECT count(*) FROM inbox_failures WHERE state = 'dead'");
        until("the dead letters", || all() == poison + invariant);
        assert_eq!(
            self.number(file, "SELECT count(*) FROM inbox_failures WHERE failure_class = 'poison'"),
            poison
        );
        assert_eq!(
            self.number(file, "SELECT count(*) FROM inbox_failures WHERE failure_class = 'invariant'"),
            invariant
        );
    }

    /// Publishes the first quarter of the orders twice.
    pub(crate) fn publish_with_duplicates(&self, orders: u32) {
        for count in [orders / 4, orders] {
            self.run("publish_orders", &["--orders", &count.to_string()]).unwrap();
        }
    }
}

/// `inventory` and `batch`: 200 orders with duplicates, stock for 190, and two messages that cannot be handled.
pub(crate) fn reservations(project: &Project) {
    let consumers = ["inventory", "batch"].map(|name| (name, project.start(name, &["--stock", "190"])));
    project.publish("orders", "order.placed", "1", None, r#"{"order_id": "no-id"}"#);
    project.publish("orders", "order.placed", "1", Some("broken"), "{");
    project.publish_with_duplicates(200);
    for (name, process) in consumers {
        let number = |sql| project.number(&format!("{name}.db"), sql);
        until("200 reservations", || number("SELECT count(DISTINCT order_id) FROM reservations") == 200);
        project.expect_dead_letters(&format!("{name}.db"), 2, 0);
        process.stop("INT");
        assert_eq!(number("SELECT count(*) FROM reservations WHERE status = 'reserved'"), 190);
        assert_eq!(number("SELECT count(*) FROM reservations WHERE status = 'rejected'"), 10);
        assert_eq!(number("SELECT available FROM stock"), 0);
    }
}

pub(crate) fn router(project: &Project) {
    let process = project.start("router", &[]);
    let publish = |kind, version, id, body| project.publish("orders.changes", kind, version, Some(id), body);
    let number = |sql| project.number("router.db", sql);
    project.run("publish_orders", &["--to", "orders.changes", "--orders", "20"]).unwrap();
    publish("order.placed", "2", "a", r#"{"order": "order-21"}"#);
    until("21 orders", || number("SELECT count(*) FROM orders") == 21);
    publish("order.cancelled", "1", "b", r#"{"order_id": "order-21"}"#);
    publish("order.cancelled", "1", "c", r#"{"order_id": "unknown"}"#);
    publish("order.placed", "3", "d", r#"{"order": "order-22"}"#);
    until("the cancellation", || number("SELECT count(*) FROM orders WHERE status = 'cancelled'") == 1);
    project.expect_dead_letters("router.db", 1, 1);
    process.stop("TERM");
    assert_eq!(number("SELECT count(*) FROM orders WHERE status = 'open'"), 20);
}

pub(crate) fn payments(project: &Project) {
    let provider = Process::start(&mut project.command("payment_provider", &["--port", "0"]));
    let process = project.start("payments", &["--provider", &provider.wait_for("listening on ")]);
    project.publish("orders", "order.refunded", "1", Some("refund"), r#"{"order_id": "order-1"}"#);
    project.publish_with_duplicates(50);
    let number = |sql| project.number("payments.db", sql);
    until("50 payments", || number("SELECT count(DISTINCT order_id) FROM payments") == 50);
    process.stop("TERM");
    let repeated = (0..55).filter(|_| provider.line().starts_with("repeated")).count();
    assert_eq!(repeated, 5, "only requests whose response was dropped are sent again");
    assert_eq!(
        (number("SELECT count(*) FROM payments"), number("SELECT count(DISTINCT charge_id) FROM payments")),
        (50, 50)
    );
}

/// 20 orders that are cancelled at once, and then 100 orders with stock for 95.
pub(crate) fn shop(project: &Project) {
    let process = Process::start(&mut project.command("shop", &["--stock", "95", "--listen", "127.0.0.1:0"]));
    let url = process.wait_for("listening on ");
    let http = ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().new_agent();
    let place = |id| http.put(format!("{url}/orders/{id}")).send_empty().unwrap().status();
    let cancel = |id| http.delete(format!("{url}/orders/{id}")).call().unwrap().status();
    let get = |path| http.get(format!("{url}/{path}")).call().unwrap();
    let number = |sql| project.number("shop.db", sql);

    for id in 0..20 {
        assert_eq!([place(id), cancel(id), place(id), cancel(id)], [202, 202, 409, 409]);
    }
    until("the cancellations", || number("SELECT count(*) FROM orders WHERE status = 'cancelled'") == 20);
    assert_eq!(number("SELECT available FROM stock"), 95);
    for id in 20..120 {
        assert_eq!(place(id), 202);
    }
    until("every reply", || number("SELECT count(*) FROM orders WHERE status = 'pending'") == 0);
    assert_eq!(get("orders/7").body_mut().read_to_string().unwrap(), "cancelled\n");
    assert_eq!([get("orders/120").status(), get("readyz").status()], [404, 200]);
    process.stop("TERM");
    assert_eq!(number("SELECT count(*) FROM orders WHERE status = 'reserved'"), 95);
    assert_eq!(number("SELECT count(*) FROM orders WHERE status = 'rejected'"), 5);
    assert_eq!(number("SELECT available FROM stock"), 0);
}

/// `webhook`: 50 concurrent copies of one payment, sent to two processes on one file.
pub(crate) fn send_webhooks(program: &mut Command, folder: &Path) {
    let servers = [(); 2].map(|()| {
        let process = Process::start(program.env("LISTEN", "127.0.0.1:0"));
        let url = process.line().trim_start_matches("listening on ").to_owned();
        (process, url)
    });
    let http = ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().new_agent();
    let post = |url: &str, body: &str| {
        let mut response = http.post(url).content_type("application/json").send(body).unwrap();
        let payments = number(&folder.join("webhook.db"), "SELECT count(*) FROM payments");
        (response.status().as_u16(), response.body_mut().read_to_string().unwrap(), payments)
    };
    let mut responses = std::thread::scope(|scope| {
        let urls = servers.iter().map(|(_, url)| url.as_str()).cycle().take(50);
        let copies =
            Vec::from_iter(urls.map(|url| scope.spawn(|| post(url, r#"{"id": "evt-1", "cents": 490}"#))));
        Vec::from_iter(copies.into_iter().map(|copy| copy.join().unwrap()))
    });
    responses.sort();
    assert_eq!(responses[0], (200, "applied\n".to_owned(), 1));
    assert_eq!(responses[1..], vec![(200, "duplicate\n".to_owned(), 1); 49]);
    assert_eq!(post(&servers[0].1, r#"{"id": "", "cents": 1}"#), (422, "invalid\n".to_owned(), 1));
    for (process, _) in servers {
        process.stop("TERM");
    }
}

/// The steps of docs/tutorial/getting-started.md.
pub(crate) fn getting_started(project: &Project) {
    for id in ["1001", "1002"] {
        assert_eq!(project.run("getting-started", &[id]).unwrap(), format!("order {id} is placed\n"));
    }
    assert!(project.run("getting-started", &["1001"]).is_err(), "the order exists");
    let process = Process::start(&mut project.command("getting-started", &[]));
    let mut lines = [process.line(), process.line()];
    lines.sort();
    assert_eq!(lines, ["order 1001 has shipped", "order 1002 has shipped"]);
    assert_eq!(process.stop("INT"), [""; 0]);
    assert_eq!(project.number("shipping.db", "SELECT count(*) FROM parcels"), 2);
}

/// Publishing fails with advice while no consumer has declared the destination.
pub(crate) fn publishing_first(project: &Project) {
    let error = project.run("publish_orders", &[]).unwrap_err();
    assert!(error.contains("orders") && error.contains("start the consumer first"), "{error}");
}
