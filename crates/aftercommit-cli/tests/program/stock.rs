//! The README's config file on any broker and database: orders with duplicates, through kills.

use crate::run::Home;
use crate::service::{Service, example, query};

const KILLS: u32 = 4;

/// Only the URLs differ between the callers. Every fifth order is published twice.
pub(crate) fn stays_exact(broker: &str, database: &str, orders: u32) {
    let home = Home::new();
    home.write("stock.toml", example("stock.toml"));
    query(database, &example("schema.sql"));
    let order = |number: u32| (["apple", "pear"][number as usize % 2], i64::from(number % 7 + 1));
    let line = |number| {
        format!(
            "{{\"orderId\":\"o-{number}\",\"sku\":\"{}\",\"qty\":{}}}\n",
            order(number).0,
            order(number).1
        )
    };
    let lines = (0..orders).map(|number| line(number).repeat(if number % 5 == 0 { 2 } else { 1 }));
    home.write("orders.jsonl", lines.collect::<String>());
    let urls = ["--config", "stock.toml", "--broker", broker, "--database", database];
    let published =
        home.run(&[&["publish", "orders.jsonl", "--type", "order.created", "--json"], &urls[..4]].concat());
    assert_eq!(published.expect(0).json().number("published"), u64::from(orders + orders / 5));

    let applied =
        || query(database, "SELECT CAST(count(*) AS text) FROM inbox_messages")[0].parse::<u32>().unwrap();
    let start = |until: u32| {
        let mut consumer = Service::start(&home, &[&["consume"], &urls[..]].concat());
        consumer.until_logged("consuming from orders");
        consumer.until(&format!("{until} orders"), |_| applied() >= until);
        consumer
    };
    drop(start(1));
    assert!(applied() < orders, "the first kill came after the last order");
    for kill in 1..KILLS {
        drop(start(orders / (KILLS + 1) * kill));
    }
    let mut consumer = start(orders);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let connected = runtime.block_on(aftercommit::connect(broker)).unwrap();
    let mut subscription = aftercommit::Subscription::topic("inventory", "orders").unwrap();
    aftercommit::driver::adapt_topic(&mut subscription, connected.product()).unwrap();
    consumer
        .until("the last duplicates", |_| runtime.block_on(connected.lag(&subscription)).unwrap() == Some(0));
    assert!(consumer.stop().contains("dead-lettered 0\n"));

    let sold = |sku| (0..orders).map(order).filter(|(of, _)| *of == sku).map(|(_, qty)| qty).sum::<i64>();
    let expected = ["apple", "pear"].map(|sku| (100 - sold(sku)).to_string());
    assert_eq!(query(database, "SELECT CAST(n AS text) FROM stock ORDER BY sku"), expected);
}

#[test]
fn stock_stays_exact_on_sqlqueue_and_sqlite() {
    let home = Home::new();
    let [queue, database] = ["queue.db", "stock.db"].map(|name| home.path(name).display().to_string());
    stays_exact(&format!("sqlqueue:{queue}?visibility=2"), &format!("sqlite:{database}"), 500);
}

#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
#[test]
fn ten_thousand_orders_leave_the_stock_exact_on_rabbitmq() {
    let servers = crate::servers::Servers::new();
    stays_exact(&servers.broker(), &servers.database(), 10_000);
}
