//! The library and the program behind PgBouncer in transaction mode, with two server connections.

use std::process::Stdio;

use aftercommit::core::Destination;
use aftercommit::core::driver::chain;
use aftercommit::outbox::Event;
use aftercommit::sql::{PgInbox, PgOutbox};
use aftercommit::{Consumer, ConsumerError, Handled, Message, Running, Subscription, connect, handler_fn};
use sqlx::PgConnection;
use test_servers::services::postgres::{Node, NodeOptions, Pooler};

use crate::run::Home;
use crate::service::{Background, Service, declare, until};

fn subscription() -> Subscription {
    Subscription::new("billing", "orders").unwrap()
}

/// Its handler uses sqlx as usual.
async fn consumer(url: &str, queue: &str) -> Result<Running, ConsumerError> {
    let handler = handler_fn(|db: &mut PgConnection, message: &Message| {
        let id = message.resolved_id().unwrap().to_string();
        Box::pin(async move {
            sqlx::query("INSERT INTO invoices (id) VALUES ($1)").bind(id).execute(db).await?;
            Ok(Handled::Applied)
        })
    });
    Consumer::new(PgInbox::connect(url).await?, handler)
        .wait_for_servers(false)
        .start(connect(queue).await.unwrap(), subscription())
        .await
}

async fn produce(url: &str, batches: std::ops::Range<u32>) {
    let outbox = PgOutbox::connect(url).await.unwrap();
    for batch in batches {
        let event = |number| {
            Event::new(
                Destination::new("").with_routing_key("orders"),
                Message::new("{}").with_id(format!("{batch}-{number}")),
            )
        };
        let mut tx = outbox.pool().begin().await.unwrap();
        outbox
            .append(&mut tx, &(0..100).map(|number| event(number).unwrap()).collect::<Vec<_>>())
            .await
            .unwrap();
        tx.commit().await.unwrap();
    }
}

#[test]
fn consumers_relays_and_commands_share_two_pooled_connections() {
    let (home, node) = (Home::new(), Node::start(NodeOptions::default()).unwrap());
    let pooler = Pooler::start(&node, 2).unwrap();
    let plain = pooler.url();
    let queue = home.url("sqlqueue", "queue.db");
    let url = format!("{plain}?pgbouncer=true");
    let run = |line: &str| home.run_line(line, &["--database", &plain]).expect(0);
    let count = |table: &str| {
        node.sql(&format!("SELECT count(*) FROM {table}")).unwrap().trim().parse::<u32>().unwrap()
    };
    assert_eq!(run("migrate").err, "");
    node.sql("CREATE TABLE invoices (id text)").unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    declare(&queue, &subscription());

    // Without the setting. The second start finds the prepared statements of the first.
    for _ in 0..2 {
        let error = chain(&runtime.block_on(consumer(&plain, &queue)).unwrap_err());
        assert!(error.contains("pgbouncer=true"), "{error}");
        let relay = home.run(&["relay", "--database", &plain, "--broker", &queue, "--wait", "0s"]).expect(3);
        assert!(relay.err.contains("pgbouncer=true"), "{}", relay.err);
    }
    let logged_before = node.log().unwrap().len();

    let relays = [&[url.as_str()][..], &[&plain, "--no-named-statements"]].map(|database| {
        let mut relay = home.command(&[&["relay", "--broker", &queue, "--database"], database].concat());
        Background(relay.stderr(Stdio::null()).spawn().unwrap())
    });
    let start = || runtime.block_on(consumer(&url, &queue)).unwrap();
    let mut consumers = vec![start(), start(), start(), start()];
    let config = "consumer = 'billing'\nsource = 'orders'\n\
        [on.'*']\nsql = 'INSERT INTO invoices (id) VALUES (:id)'\nparams.id.text = 'id'";
    home.write("billing.toml", config);
    let mut program = Service::start(
        &home,
        &["consume", "--config", "billing.toml", "--broker", &queue, "--database", &url],
    );
    program.until_logged("consuming from");
    runtime.block_on(produce(&url, 0..10));
    until("a quarter of the messages", || count("invoices") >= 500);
    runtime.block_on(consumers.remove(0).until(async {})).unwrap();
    consumers.push(start());
    runtime.block_on(produce(&url, 10..20));
    for line in ["migrate", "outbox stats", "outbox list", "inbox stats", "inbox list"] {
        run(line);
    }
    until("all messages", || count("inbox_messages") == 2000);
    let keys = ["--keys", "SELECT event_id FROM outbox_events", "--with-keys", "SELECT id FROM invoices"];
    home.run_line(&format!("inbox reconcile --database {plain} --with {plain}"), &keys).expect(0);

    program.stop();
    for mut relay in relays {
        assert_eq!(relay.0.try_wait().unwrap(), None, "a relay has stopped");
    }
    runtime.block_on(consumers.into_iter().reduce(Running::join).unwrap().until(async {})).unwrap();
    assert_eq!([count("invoices"), count("inbox_attempts")], [2000, 0]);
    let log = node.log().unwrap();
    assert!(!log[logged_before..].contains("prepared statement"), "{}", &log[logged_before..]);
}
