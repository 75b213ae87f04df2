//! `publish` with a line above the broker's size limit.

use crate::service::{example_home, query};

#[test]
fn file_with_an_oversized_line_publishes_nothing() {
    let padding = "x".repeat(600);
    // In the second case, the key puts a shorter line above the limit.
    for (longest, keyed, line) in [(padding.repeat(2), "", 2), (format!("{padding}xxx"), padding.as_str(), 3)]
    {
        let (home, _) = example_home();
        let lines = [("a", ""), ("a", longest.as_str()), (&format!("a{keyed}"), ""), ("a", "")];
        let lines = lines.map(|(key, rest)| format!(r#"{{"orderId":1,"key":"{key}","rest":"{rest}"}}"#));
        home.write("in.jsonl", lines.join("\n"));
        let config = home.read("stock.toml");
        home.write("stock.toml", config.replace("queue.db", "queue.db?max_message_size=1024"));
        let publish =
            ["publish", "in.jsonl", "--config", "stock.toml", "--type", "order.created", "--key", "/key"];
        let error = home.run(&publish).expect(2).err;
        for expected in
            ["nothing was published", &format!("in.jsonl:{line}: "), "the maximum is 1024", "shorten"]
        {
            assert!(error.contains(expected), "{error}");
        }
        let queue = home.url("sqlite", "queue.db");
        assert_eq!(query(&queue, "SELECT '' || count(*) FROM aftercommit_queue_messages"), ["0"]);
    }
}
