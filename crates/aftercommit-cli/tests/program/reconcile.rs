//! The `inbox reconcile` command.

use crate::run::{Home, Output};
use crate::service::sqlite;

const SHOP: &str = "CREATE TABLE orders (id TEXT); INSERT INTO orders VALUES ('a'), ('b'), ('c'), ('B'), ('é'); \
    INSERT INTO outbox_events (event_id, aggregate_id, destination, status, attempts, last_error) \
    VALUES ('evt-c', 'c', 'orders', 'failed', 20, 'no queue')";
const STOCK: &str = "CREATE TABLE reservations (order_id TEXT); INSERT INTO reservations VALUES ('é'), ('a'), ('b'), ('b'), ('z'); \
    CREATE TABLE rejections (order_id TEXT); INSERT INTO rejections VALUES ('B')";

fn reconcile(home: &Home, keys: &str, with_keys: &str, more: &[&str]) -> Output {
    let words = ["inbox", "reconcile", "--database", "sqlite:shop.db", "--keys", keys];
    home.run(&[&words[..], &["--with", "sqlite:stock.db", "--with-keys", with_keys], more].concat())
}

#[test]
fn differences_are_found_and_explained() {
    let home = Home::new();
    home.migrate("sqlite:shop.db");
    sqlite(&home, "shop.db", SHOP);
    sqlite(&home, "stock.db", STOCK);
    let (orders, handled) = (
        "SELECT id FROM orders -- all",
        "SELECT order_id FROM reservations UNION ALL SELECT order_id FROM rejections;",
    );
    let found = reconcile(&home, orders, handled, &[]).expect(1);
    found.assert_prints(&[
        "only in the first: 1\n  c  event evt-c failed: no queue",
        "only in the second: 1\n  z",
        "more than once in the second: 1\n  b  2 times",
        "the databases differ: 5 keys in the first, 5 in the second",
        "unpublished events in the first database's outbox: 1 (1 failed)",
    ]);
    let found = reconcile(&home, orders, handled, &["--json"]).expect(1).json();
    assert_eq!(found.at("/first/aloneKeys/0/eventStatus"), "failed");

    // With the differences filtered out, the databases agree.
    let both = "WHERE id NOT IN ('c')";
    let agreed = reconcile(
        &home,
        &format!("SELECT id FROM orders {both}"),
        "SELECT id FROM (SELECT order_id AS id FROM \
        reservations UNION SELECT order_id FROM rejections) WHERE id <> 'z'",
        &[],
    );
    agreed.expect_prints(0, &["the databases agree: 4 keys"]);
    reconcile(&home, "SELECT id, 1 FROM orders", handled, &[])
        .expect_prints(2, &["--keys: the query has 2 columns"]);
    reconcile(&home, "SELECT NULL", "SELECT 1 WHERE false", &[])
        .expect_prints(1, &["rows without a key in the first: 1"]);
    // A query cannot write.
    for query in ["DELETE FROM orders RETURNING id", "SELECT 1) SELECT 1; DELETE FROM orders; --"] {
        reconcile(&home, query, handled, &[]).expect(3);
    }
    reconcile(&home, orders, handled, &[]).expect(1);
}
