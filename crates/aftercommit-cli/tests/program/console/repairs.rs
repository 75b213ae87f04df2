//! Overtaken dead letters and unread sources, in the console and the CLI.

use serde_json::json;

use super::{Console, href};
use crate::each_database::on_databases;
use crate::job::Job;

on_databases!(replay_reports_and_skips_overtaken_dead_letters, unread_source_is_reported_and_moved);

const REPLAY: &str = "failure-action?action=replay";

/// A price above the limit is retried.
const CONFIG: &str = "id = '/id'\nkey = '/key'\nunordered = true\ncircuit_breaker = false\nprune = false\n\
    [on.'*']\nrequire_row = true\n\
    params = { id.text = '/id', n.integer = '/n' }\nsql = 'INSERT INTO prices SELECT :id FROM limits WHERE n > :n'";

fn prices(database: Option<String>, retry: &str, prices: &[(&str, u32)]) -> Job {
    let schema =
        "CREATE TABLE prices (id text); CREATE TABLE limits (n bigint); INSERT INTO limits VALUES (100)";
    let job = Job::new(database, schema, &format!("retry = [{retry}]\n{CONFIG}"));
    job.publish(prices.iter().map(|(id, n)| json!({ "id": id, "key": id[..1], "n": n }).to_string()), &[]);
    job
}

fn replay_reports_and_skips_overtaken_dead_letters(database: Option<String>) {
    let job = prices(database, "'1h'", &[("a1", 500), ("a2", 20), ("b1", 500)]);
    let (consumer, console) = (job.start(&[]), Console::of(&job));
    job.until_rows("inbox_failures", 3);
    job.run_on_database("dlq dead-letter").expect(2);
    job.run_on_database("dlq dead-letter --id a2").expect_prints(1, &["retrying message not found"]);
    job.run_on_database("dlq dead-letter --all").expect_prints(0, &["dead-lettered 2"]);
    job.run_on_database("audit").expect_prints(0, &["dead-letter retrying messages of c"]);
    job.until_rows("prices", 1);
    job.rows("UPDATE limits SET n = 1000");

    let planned = job.run_on_database("dlq replay --all --dry-run --json").expect(1).json();
    assert_eq!(["replayed", "overtaken", "maybeOvertaken"].map(|key| planned.number(key)), [1, 1, 0]);
    let form = console.confirmation(REPLAY, "For 1 dead letter, a newer message");
    console.confirm(REPLAY, &form, "1 overtaken by a newer message");
    job.until_rows("prices WHERE id = 'b1'", 1);
    let row = href(&console.shows("search?id=a1", "dead letter"), "failure?row=");
    let selected = row.replace("failure?row=", &format!("{REPLAY}&selected="));
    let form = console.confirmation(&selected, "For 1 dead letter, a newer message");
    console.confirm(&selected, &form, "1 overtaken by a newer message");
    for selection in ["--id a1", "--all --skip-overtaken", "--all --force --skip-overtaken"] {
        job.run_on_database(&format!("dlq replay {selection}")).expect_prints(
            1,
            &["a newer message of its key was applied", "--force-overtaken", "replayed 0, left 1"],
        );
    }
    for option in ["--force-overtaken", "--force"] {
        job.run_on_database(&format!("dlq replay --all --dry-run {option}"))
            .expect_prints(0, &["would replay after a newer message of its key: a1"]);
    }
    console.confirm(&selected, &format!("{form}&force_overtaken=true"), "1 of 1 changed");
    job.run_on_database("audit").expect_prints(0, &["including overtaken ones"]);
    job.until_rows("prices", 3);
    consumer.stop();
}

fn unread_source_is_reported_and_moved(database: Option<String>) {
    const MOVE: &str = "dlq move --consumer c --source s --to v2";
    let job = prices(database, "", &[("a1", 500), ("b1", 500), ("c1", 500)]);
    let old = job.start(&[]);
    job.until_rows("inbox_failures", 3);
    job.until_rows("inbox_instances", 1);
    job.run_on_database(MOVE).expect_prints(3, &["still reads s"]);
    old.stop();
    job.rows("UPDATE limits SET n = 1000");
    job.run_on_database("dlq replay --id a1").expect(0);

    job.configure(&format!("source = 'v2'\nconfirm_new_source = true\n{CONFIG}"));
    job.run_on_database("dlq stats --config c.toml").expect_prints(0, &[MOVE]);
    let (new, console) = (job.start(&[]), Console::of(&job));
    console.shows("overview", MOVE);
    console.shows(REPLAY, MOVE);
    job.run_on_database("doctor").expect_prints(0, &["c has 3 stored messages from s"]);
    job.run_on_database("dlq replay --id b1").expect_prints(1, &[MOVE]);
    job.run_on_database(MOVE).expect_prints(0, &["moved 3"]);
    job.until_rows("inbox_audit WHERE action = 'move' AND status = 'done' AND changed = 3", 1);
    job.run_on_database(MOVE).expect(1);
    job.run_on_database("dlq replay --all")
        .expect_prints(1, &["may have been applied", "replayed 0, left 1"]);
    job.run_on_database("dlq replay --all --force-overtaken").expect(0);
    job.until_rows("prices", 3);
    new.stop();
}
