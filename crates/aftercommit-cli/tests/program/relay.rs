//! The `relay` command.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use aftercommit::{Subscription, connect};
use rustix::process::{Pid, Signal, kill_process};
use sqlx::{Connection, SqliteConnection};

use crate::run::Home;

const INSERT: &str = "INSERT INTO outbox_events (destination, routing_key, payload) \
    VALUES ('', 'orders', X'7b7d'), ('', 'nowhere', X'7b7d'); \
    INSERT INTO outbox_events (destination, routing_key, event_type) VALUES ('', 'notes', 'order.noted')";

async fn open(file: &Path) -> SqliteConnection {
    SqliteConnection::connect(&format!("sqlite:{}", file.display())).await.unwrap()
}

/// Waits until two events are published and the other one was refused.
async fn until_relayed(file: &Path) {
    let sql = "SELECT count(*) FROM outbox_events WHERE status = 'published' AND routing_key <> 'nowhere' \
        OR attempts > 0 AND routing_key = 'nowhere' AND last_error LIKE 'no queue%--allow-unroutable%'";
    let (mut conn, end) = (open(file).await, Instant::now() + Duration::from_secs(60));
    while sqlx::query_scalar::<_, i64>(sql).fetch_one(&mut conn).await.unwrap() < 3 {
        assert!(Instant::now() < end, "the relay did not process the events");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn relay_publishes_inserted_events_and_logs_refused_ones() {
    let home = Home::new();
    let (file, queue) = (home.path("shop.db"), format!("sqlqueue:{}", home.path("queue.db").display()));
    home.run(&["migrate", "--database", "sqlite:shop.db"]).expect(0);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let subscription = Subscription::new("inventory", "orders").unwrap();
        connect(&queue).await.unwrap().declare(&subscription).await.unwrap();
        sqlx::raw_sql(INSERT).execute(&mut open(&file).await).await.unwrap();
    });
    // The test runner may ignore signals.
    let mut command: Command = home.command_of("env");
    command.arg("--default-signal=INT,TERM").arg(home.command(&[]).get_program());
    command.args(["relay", "--database", "sqlite:shop.db", "--broker", &queue]).stderr(Stdio::piped());
    command.args(["--allow-unroutable-type", "order.noted", "--consumer", "inventory", "--source", "orders"]);
    let relay = command.spawn().unwrap();
    runtime.block_on(until_relayed(&file));
    kill_process(Pid::from_raw(relay.id().try_into().unwrap()).unwrap(), Signal::TERM).unwrap();
    let output = relay.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(0));
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("events are refused") && stderr.contains("nowhere"), "{stderr}");
}

#[test]
fn invalid_setting_exits_with_2() {
    let home = Home::new();
    home.run(&["migrate", "--database", "sqlite:shop.db"]).expect(0);
    let words = ["relay", "--database", "sqlite:shop.db", "--broker", "sqlqueue:queue.db", "--attempts", "0"];
    assert!(home.run(&words).expect(2).err.contains("attempts must not be 0"));
    for (options, expected) in [
        (&["--lanes", "0"][..], "--lanes"),
        (&["--poll-every", "0s"], "from 1ms to 365d"),
        (&["--delays", "5m,1s"], "the first delay exceeds the longest"),
        (&["--publish-timeout", "2m"], "the publish timeout plus 10 s"),
        (&["--publish-timeout", "5s", "--lease", "14s"], "15"),
    ] {
        let error = home.run(&[&words[..5], options].concat()).expect(2).err;
        assert!(error.contains(expected), "{options:?}: {error}");
    }
}

#[test]
fn relay_requires_an_existing_database_and_a_broker_url() {
    let home = Home::new();
    let output = home.run(&["relay", "--database", "sqlite:missing.db", "--broker", "sqlqueue:queue.db"]);
    assert!(output.expect(3).err.contains("file missing.db does not exist"));
    assert!(
        home.run(&["relay", "--database", "sqlite:a.db"])
            .expect(2)
            .err
            .contains("missing URL; pass --broker")
    );
}
