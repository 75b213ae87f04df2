//! The `publish` command on a queue file.

use std::fs::File;

use aftercommit::{Message, Subscription, connect};

use crate::run::Home;
use crate::service::{example, example_home};

/// Receives everything that is queued.
fn queued(home: &Home) -> Vec<Message> {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let broker = connect(&home.url("sqlqueue", "queue.db")).await.unwrap();
        let orders =
            Subscription::topic("inventory", "orders").unwrap().unordered().with_prefetch(1000).unwrap();
        let count = broker.lag(&orders).await.unwrap().unwrap();
        let (mut source, mut deliveries) = (broker.source(&orders).await.unwrap(), Vec::new());
        while (deliveries.len() as u64) < count {
            deliveries.extend(source.recv(1000).await.unwrap());
        }
        deliveries.iter().map(|delivery| Message::clone(&delivery.message)).collect()
    })
}

#[test]
fn lines_arrive_unchanged_and_in_order() {
    let (home, _) = example_home();
    home.write("stock.toml", example("stock.toml").replace("id = \"/orderId\"", ""));
    let lines: Vec<_> = (0..500)
        .map(|number| format!(r#"{{"n": {number}, "kind": "order.created", "price": 1.10}}"#))
        .collect();
    home.write("in.jsonl", lines.join("\n"));
    let options =
        ["--config", "stock.toml", "--id", "/n", "--type", "/kind", "--key", "/price", "--header", "a=b=c"];
    home.run(&[&["publish", "in.jsonl"], &options[..]].concat()).expect(0);
    let messages = queued(&home);
    assert!(
        messages
            .iter()
            .map(|message| message.body.as_deref().unwrap())
            .eq(lines.iter().map(String::as_bytes))
    );
    let last = &messages[499];
    assert_eq!((last.id.as_deref(), last.key.as_deref()), (Some(&b"499"[..]), Some(&b"1.10"[..])));
    assert_eq!(
        (last.event_type.as_deref(), last.headers.get("a").unwrap().as_str()),
        (Some("order.created"), Some("b=c"))
    );
}

#[test]
fn invalid_line_rejects_a_whole_file_but_stops_a_pipe_at_that_line() {
    let (home, _) = example_home();
    home.write("in.jsonl", "{\"orderId\":1}\n\n{\"orderId\":2}\n{\"orderId\":\n{\"orderId\":3}\n");
    let publish = ["publish", "--config", "stock.toml", "--type", "order.created"];
    let output = home.run(&[&publish[..], &["in.jsonl"]].concat()).expect(2);
    assert!(
        output.err.contains("in.jsonl:4: invalid JSON") && !home.path("queue.db").exists(),
        "{}",
        output.all()
    );

    let piped = home.command(&publish).stdin(File::open(home.path("in.jsonl")).unwrap()).output().unwrap();
    let error = String::from_utf8(piped.stderr).unwrap();
    assert!(error.contains("published 2 messages") && error.contains("standard input:4: "), "{error}");
    assert_eq!((piped.status.code(), queued(&home).len()), (Some(2), 2));
}

#[test]
fn undeliverable_messages_are_refused() {
    let (home, _) = example_home();
    let direct = ["publish", "orders.jsonl", "--broker", "sqlqueue:queue.db", "--to", "ordres"];
    for (arguments, code, expected) in [
        (direct.to_vec(), 2, "the messages need ids"),
        ([&direct[..], &["--id", "/id"]].concat(), 2, "orders.jsonl:1: the field /id is missing"),
        ([&direct[..], &["--random-ids"]].concat(), 3, "failed to publish line 1: no queue is bound"),
        (vec!["publish", "orders.jsonl", "--config", "stock.toml"], 2, "needs an event type"),
        (
            vec!["publish", "--config", "stock.toml", "--type", "order.creatd"],
            2,
            "--type: the config file has no table",
        ),
        (
            vec!["publish", "orders.jsonl", "--config", "stock.toml", "--type", "/sku"],
            2,
            "orders.jsonl:1: the config file has no table",
        ),
        (vec!["publish", "--config", "stock.toml", "--random-ids"], 2, "its consumer would ignore"),
    ] {
        home.run(&arguments).expect_stderr(code, expected);
    }
}
