//! The order in which `consume` applies messages, and how it reports those without an effect.

use crate::job::Job;
use crate::service::{Service, get};

const LOG: &str = "CREATE TABLE accounts (id int PRIMARY KEY); INSERT INTO accounts VALUES (1); CREATE TABLE log (at int, account int, n int)";

/// The second statement fails until the account exists.
const APPEND: &str = r#"
[on."*"]
sql = [
    "INSERT INTO log SELECT count(*), :account, :n FROM log WHERE account = :account",
    { sql = "UPDATE accounts SET id = id WHERE id = :account", require_row = true },
]
params = { account.integer = "/account", n.integer = "/n" }"#;

/// Publishes pairs of account and number without the consumer's `key`, so that the messages have none.
fn publish_keyless(job: &Job, entries: impl Iterator<Item = (u32, u32)>) {
    job.publish([], &[]);
    let lines = entries.map(|(account, n)| format!(r#"{{"account":{account},"n":{n}}}"#));
    job.publish_unchecked("s", &lines.collect::<Vec<_>>().join("\n"));
}

/// Publishes 20 entries each for the missing account 0 and the account 1, alternately, and waits for a retry.
fn with_a_failing_account(database: Option<String>, keys: &str) -> (Job, Service) {
    let retry = vec!["200ms"; 900];
    let settings = format!("id = ['/account', '/n']\nretry = {retry:?}\ncircuit_breaker = false\n{keys}");
    let job = Job::new(database, LOG, &format!("{settings}\n{APPEND}"));
    publish_keyless(&job, (0..40).map(|n| (n % 2, n / 2)));
    let mut consumer = job.start(&[]);
    consumer.until("a second attempt", |it| {
        it.log().matches("no row was affected, but require_row is set").count() > 1
    });
    (job, consumer)
}

fn finish_in_order(job: &Job, consumer: Service) {
    // Across a restart, because the database must then record which rows wait for each other.
    consumer.stop();
    job.rows("INSERT INTO accounts VALUES (0)");
    let mut consumer = job.start(&[]);
    consumer.until("all entries", |_| job.count("log") == 40);
    consumer.stop();
    assert_eq!(job.rows("SELECT account || ':' || n FROM log WHERE at <> n"), [""; 0]);
}

pub(crate) fn keyless_messages_wait_for_a_retry(database: Option<String>, failures: &str) {
    let (job, consumer) = with_a_failing_account(database, &format!("failures = '{failures}'"));
    assert!(
        consumer
            .log()
            .contains("messages without a key one at a time per queue or partition; later messages wait")
    );
    assert_eq!(job.count("log"), 0);
    finish_in_order(&job, consumer);
}

pub(crate) fn retry_blocks_only_its_key(database: Option<String>, keys: &str) {
    let (job, mut consumer) = with_a_failing_account(database, &format!("key = '/account'\n{keys}"));
    let order = "order: by the field /account, within each queue or partition; later messages wait";
    assert!(consumer.log().contains(order), "{}", consumer.log());
    consumer.until("the other account", |_| job.count("log") == 20);
    finish_in_order(&job, consumer);
}

#[test]
fn on_sqlite_retries_keep_the_order() {
    for failures in ["broker", "database"] {
        keyless_messages_wait_for_a_retry(None, failures);
        retry_blocks_only_its_key(None, &format!("failures = '{failures}'"));
    }
}

#[cfg(feature = "postgres")]
#[test]
fn on_postgres_retries_keep_the_order() {
    use crate::database::Database;
    for failures in ["broker", "database"] {
        let databases = [Database::new(), Database::new()];
        keyless_messages_wait_for_a_retry(Some(databases[0].url()), failures);
        retry_blocks_only_its_key(Some(databases[1].url()), &format!("failures = '{failures}'\nlanes = 12"));
    }
}

#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
#[test]
fn single_active_consumer_keeps_the_order_across_three_instances() {
    let servers = crate::servers::Servers::new();
    let job = Job::new(Some(servers.database()), LOG, &format!("id = '/n'\n{APPEND}"));
    let broker = ["--broker", &format!("{}?single_active_consumer=true", servers.broker())];
    let mut instances = Vec::from_iter((0..3).map(|_| job.start(&broker)));
    job.publish((0..300).map(|n| format!(r#"{{"account":1,"n":{n}}}"#)), &broker);
    // The active one is killed.
    instances.remove(0).until("some entries", |_| job.count("log") >= 50);
    instances[0].until("all entries", |_| job.count("log") == 300);
    assert_eq!(job.rows("SELECT n || '' FROM log WHERE at <> n"), [""; 0]);
}

#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
#[test]
fn queue_without_an_ordered_mode_is_listed_with_the_other_choices() {
    let servers = crate::servers::Servers::new();
    let job = Job::new(None, LOG, &format!("id = '/n'\nfailures = 'broker'\n{APPEND}"));
    let broker = servers.broker();
    job.start(&["--broker", &broker]).stop();
    job.configure(&format!("id = '/n'\n{APPEND}"));
    job.run(&format!("consume --broker {broker}")).expect_prints(
        2,
        &[r#"`failures = "broker"`"#, "needs x-single-active-consumer", "`unordered = true`"],
    );
}

/// Dead-letters two entries each for the missing accounts 2 and 3.
fn with_dead_letters(keys: &str) -> Job {
    let settings = format!("id = '/n'\nretry = []\nunordered = true\ncircuit_breaker = false\n{keys}");
    let job = Job::new(None, LOG, &format!("{settings}\n{APPEND}"));
    publish_keyless(&job, (0..4).map(|n| (2 + n % 2, n)));
    let mut consumer = job.start(&[]);
    consumer.until_logged("dead-lettered 4");
    consumer.stop();
    job
}

#[test]
fn dlq_filters_by_configured_key_in_both_storages_and_after_import() {
    let expect_found = |job: &Job| {
        let exported = job.run("dlq export --key 3").expect(0).out;
        let found = exported.lines().map(|line| {
            let dead_letter: serde_json::Value = serde_json::from_str(line).unwrap();
            assert_eq!(dead_letter["envelope"]["native"].to_string().find("key"), None);
            format!("{} {} {}", dead_letter["messageId"], dead_letter["orderingKey"], dead_letter["key"])
        });
        assert_eq!(Vec::from_iter(found), [r#""1" "3" null"#, r#""3" "3" null"#]);
        assert!(job.run("dlq show --id 1").expect(0).out.contains("ordering key     3\n"));
    };
    expect_found(&with_dead_letters("key = '/account'\nfailures = 'database'"));
    let job = with_dead_letters("key = '/account'\nfailures = 'broker'");
    expect_found(&job);
    job.configure(&format!("id = '/n'\nkey = '/account'\nfailures = 'database'\n{APPEND}"));
    job.run("dlq import").expect(0);
    expect_found(&job);
}

#[test]
fn replay_does_not_overtake_a_kept_dead_letter_with_or_without_a_key() {
    for (keys, replayed) in [("key = '/account'", &["1", "3"][..]), ("", &[])] {
        let job = with_dead_letters(&format!("{keys}\nfailures = 'database'"));
        job.rows(
            "UPDATE inbox_failures SET first_failed_at = '2001-01-01T00:00:00.000Z', \
             last_failed_at = '2001-01-01T00:00:00.000Z' WHERE message_id = '0'",
        );
        job.run("dlq replay --all").expect(1);
        assert_eq!(
            job.rows("SELECT message_id FROM inbox_failures WHERE state <> 'dead' ORDER BY id"),
            replayed
        );
    }
}

#[test]
fn replay_keeps_a_keyless_dead_letter_that_a_later_message_has_overtaken() {
    let schema = "CREATE TABLE cities (name text); INSERT INTO cities VALUES ('Oslo'); \
        CREATE TABLE address (city text); INSERT INTO address VALUES ('')";
    let config = "id = '/city'\nretry = []\n[on.'*']\nrequire_row = true\nparams.city.text = '/city'\n\
        sql = 'UPDATE address SET city = :city WHERE :city IN (SELECT name FROM cities)'";
    let job = Job::new(None, schema, config);
    job.publish(["Amsterdam", "Oslo", "Paris"].map(|city| format!(r#"{{"city":"{city}"}}"#)), &[]);
    let consumer = job.start(&[]);
    job.until_rows("inbox_failures WHERE state = 'dead'", 2);
    job.rows("INSERT INTO cities VALUES ('Amsterdam'), ('Paris')");

    job.run("dlq replay --id Amsterdam")
        .expect_prints(1, &["a newer message of its key was applied", "replayed 0, left 1"]);
    // The dead letter did not block, so a successor without a record may have been handled and pruned.
    job.rows("DELETE FROM inbox_messages WHERE message_id = 'Oslo'");
    job.run("dlq replay --id Amsterdam").expect_prints(1, &["may have been applied", "replayed 0, left 1"]);
    assert_eq!(job.rows("SELECT city FROM address"), ["Oslo"]);

    // Nothing was handled after this one.
    job.run("dlq replay --id Paris").expect(0);
    job.until_rows("address WHERE city = 'Paris'", 1);
    job.run("dlq replay --id Amsterdam --force-overtaken").expect(0);
    job.until_rows("address WHERE city = 'Amsterdam'", 1);
    consumer.stop();
}

#[test]
fn retry_is_overtaken_without_blocking_keys() {
    let (job, mut consumer) = with_a_failing_account(None, "blocking_keys = false");
    assert!(consumer.log().contains("later messages overtake a retry"));
    consumer.until("the other account", |_| job.count("log") == 20);
}

#[test]
fn messages_without_an_effect_are_counted_separately_and_once() {
    let config = r#"
id = "/n"
type = "/type"
max_batch = 10
retry = []
[on.paid]
sql = "UPDATE accounts SET id = id WHERE id = :n"
require_row = false
params.n.integer = "/n"
[on.read]
sql = "SELECT 1 FROM accounts WHERE id = 0"
[on.strict]
sql = "DELETE FROM accounts WHERE id = 0"
require_row = true
[on.viewed]
sql = []
[on."*"]
sql = []"#;
    let job = Job::new(None, LOG, config);
    // The failure at the end makes the batch run again.
    let types =
        ["\"read\"", "\"paid\"", "\"paid\"", "\"viewed\"", "\"other\"", "null", "\"other\"", "\"strict\""];
    job.publish(types.iter().enumerate().map(|(n, name)| format!(r#"{{"n":{n},"type":{name}}}"#)), &[]);
    let mut consumer = job.start(&["--listen", "127.0.0.1:0"]);
    consumer
        .until_logged("applied 2, duplicates 0, retried 0, dead-lettered 1, changed no row 2, unmatched 3");
    let metrics = get(&consumer.address(), "/metrics").1;
    for line in [r#"reason="no_rows"} 2"#, r#"reason="unmatched"} 3"#] {
        assert!(
            metrics.contains(&format!("aftercommit_no_effect_total{{consumer=\"c\",{line}")),
            "{metrics}"
        );
    }
}

#[test]
fn different_messages_with_one_id_are_reported() {
    let job = Job::new(None, LOG, &format!("id = '/lsn'\n{APPEND}"));
    let lines = [(1, 0), (1, 0), (24_000_512, 1), (24_000_512, 2)]
        .map(|(lsn, n)| format!(r#"{{"lsn":{lsn},"account":1,"n":{n}}}"#));
    let published = job.publish(lines, &[]);
    let mut consumer = job.start(&[]);
    consumer.until_logged("applied 2, duplicates 2");
    for log in [published, consumer.stop()] {
        assert!(log.matches("different messages").count() == 1 && log.contains("the id 24000512"), "{log}");
    }
}

#[test]
fn several_sources_share_the_consumer_and_provide_their_routing_key() {
    let config = r#"
source = [{ name = "a", bindings = ["events/order.created"] }, "b"]
id = ["type", "/n"]
type = "routing_key"
failures = "broker"
[on."order.created"]
also = ["b"]
sql = "INSERT INTO seen VALUES (:id)"
params.id.text = "id"
"#;
    let job = Job::new(None, "CREATE TABLE seen (id text)", config);
    job.publish([r#"{"n":1}"#.to_owned()], &["--exchange", "events", "--to", "order.created"]);
    job.publish([r#"{"n":1}"#.to_owned()], &["--to", "b"]);
    job.start(&[]).until_logged("applied 2,");
    assert_eq!(job.rows("SELECT id FROM seen ORDER BY id"), ["b:1", "order.created:1"]);
    for command in ["publish in.jsonl", "dlq list"] {
        job.run(command).expect_stderr(2, "several sources");
    }
}

#[test]
fn message_applied_under_its_own_type_stays_a_duplicate() {
    let job = Job::new(None, LOG, &format!("id = ['type', '/n']\n{APPEND}"));
    let publish = |count: usize| {
        job.publish(
            (0..count).map(|n| format!(r#"{{"op":"c","account":1,"n":{n}}}"#)),
            &["--type", "Created"],
        )
    };
    publish(1);
    let mut consumer = job.start(&[]);
    consumer.until_logged("applied 1,");
    consumer.stop();
    publish(2);
    job.configure(&format!("id = ['type', '/n']\ntype = '/op'\n{APPEND}"));
    job.start(&[]).until_logged("applied 1, duplicates 1,");
    assert_eq!(job.rows("SELECT message_id FROM inbox_messages ORDER BY 1"), ["Created:0", "c:1"]);
}
