//! Overtaken dead letters and unread sources, in the console and the CLI.

use serde_json::json;

use super::{Console, href, wait_for_rows};
use crate::job::Job;
use crate::run::{Output, assert_prints};

on_every_database!(replay_reports_and_skips_overtaken_dead_letters, unread_source_is_reported_and_moved);

const REPLAY: &str = "failure-action?action=replay";

/// A price above the limit is retried.
const CONFIG: &str = "id = '/id'\nkey = '/key'\nfailures = 'database'\n[on.'*']\nrequire_row = true\n\
    params = { id.text = '/id', n.integer = '/n' }\nsql = 'INSERT INTO prices SELECT :id FROM limits WHERE n > :n'";

fn prices(database: Option<String>, retry: &str, prices: &[(&str, u32)]) -> Job {
    let schema =
        "CREATE TABLE prices (id text); CREATE TABLE limits (n bigint); INSERT INTO limits VALUES (100)";
    let job = Job::new(database, schema, &format!("retry = [{retry}]\n{CONFIG}"));
    job.publish(prices.iter().map(|(id, n)| json!({ "id": id, "key": id[..1], "n": n }).to_string()), &[]);
    job
}

fn run(job: &Job, line: &str, code: i32) -> Output {
    job.home.run(&Vec::from_iter(line.split(' ').chain(["--database", &job.database]))).expect(code)
}

fn replay_reports_and_skips_overtaken_dead_letters(database: Option<String>) {
    let job = prices(database, "'1h'", &[("a1", 500), ("a2", 20), ("b1", 500)]);
    let (consumer, console) = (job.start(&[]), Console::of(&job));
    wait_for_rows(&job, "inbox_failures", 3);
    run(&job, "dlq dead-letter", 2);
    assert_prints(&run(&job, "dlq dead-letter --id a2", 1), &["retrying message not found"]);
    assert_prints(&run(&job, "dlq dead-letter --all", 0), &["dead-lettered 2"]);
    assert_prints(&run(&job, "audit", 0), &["dead-letter retrying messages of c"]);
    wait_for_rows(&job, "prices", 1);
    job.rows("UPDATE limits SET n = 1000");

    let planned = run(&job, "dlq replay --all --dry-run --json", 0).json();
    assert_eq!(["replayed", "overtaken", "maybeOvertaken"].map(|key| planned.number(key)), [2, 1, 0]);
    let form = console.confirmation(REPLAY, "For 1 dead letter, a newer message");
    console.confirm(REPLAY, &format!("{form}&skip_overtaken=true"), "1 overtaken by a newer message");
    wait_for_rows(&job, "prices WHERE id = 'b1'", 1);
    let row = href(&console.shows("search?id=a1", "dead letter"), "failure?row=");
    let selected = row.replace("failure?row=", &format!("{REPLAY}&selected="));
    let form = console.confirmation(&selected, "For 1 dead letter, a newer message");
    console.confirm(&selected, &format!("{form}&skip_overtaken=true"), "1 overtaken by a newer message");
    assert_prints(&run(&job, "dlq replay --all --skip-overtaken", 1), &["replayed 0, left 1"]);
    assert_prints(&run(&job, "dlq replay --all", 0), &["replayed after a newer message of its key: a1"]);
    wait_for_rows(&job, "prices", 3);
    consumer.stop();
}

fn unread_source_is_reported_and_moved(database: Option<String>) {
    const MOVE: &str = "dlq move --consumer c --source s --to v2";
    let job = prices(database, "", &[("a1", 500), ("b1", 500), ("c1", 500)]);
    let old = job.start(&[]);
    wait_for_rows(&job, "inbox_failures", 3);
    wait_for_rows(&job, "inbox_instances", 1);
    assert_prints(&run(&job, MOVE, 3), &["still reads s"]);
    old.stop();
    job.rows("UPDATE limits SET n = 1000");
    run(&job, "dlq replay --id a1", 0);

    job.configure(&format!("source = 'v2'\n{CONFIG}"));
    assert_prints(&run(&job, "dlq stats --config c.toml", 0), &[MOVE]);
    let (new, console) = (job.start(&[]), Console::of(&job));
    console.shows("overview", MOVE);
    console.shows(REPLAY, MOVE);
    assert_prints(&run(&job, "doctor", 0), &["c has 3 stored messages from s"]);
    assert_prints(&run(&job, "dlq replay --id b1", 1), &[MOVE]);
    assert_prints(&run(&job, MOVE, 0), &["moved 3"]);
    wait_for_rows(&job, "inbox_audit WHERE action = 'move' AND status = 'done' AND changed = 3", 1);
    run(&job, MOVE, 1);
    assert_prints(&run(&job, "dlq replay --all", 0), &["for 1 of them, it is unknown"]);
    wait_for_rows(&job, "prices", 3);
    new.stop();
}
