//! The commands after a rename, with only the record of a consumer, and the rebuild of a config file's consumer.

use test_servers::services::mysql::Flavor;

use crate::job::Job;
use crate::run::Output;

const SCHEMA: &str = "CREATE TABLE totals (id varchar(20) NOT NULL, CHECK (id <> 'bad'))";

const STATEMENTS: &str = "[on.'*']\nparams.id.text = '/id'\nsql = ['INSERT INTO totals VALUES (:id)', \
    \"INSERT INTO outbox_events (destination, aggregate_id) VALUES ('totals', :id)\"]";

fn publish(job: &Job, ids: &[&str], options: &[&str]) {
    job.publish(ids.iter().map(|id| format!(r#"{{"id": "{id}"}}"#)), options);
}

/// Runs a command without the config file.
fn with_urls(job: &Job, broker: &str, command: &str) -> Output {
    job.home.run_line(command, &["--broker", broker, "--database", &job.database])
}

#[test]
fn commands_read_a_renamed_consumer_from_the_record() {
    let settings =
        "id = '/id'\nfailures = 'database'\nretry = []\nretention = '9d'\nblocking_dead_letters = true";
    let job = Job::new(None, SCHEMA, &format!("{settings}\n{STATEMENTS}"));
    let consumer = job.start(&[]);
    publish(&job, &["a", "bad"], &[]);
    job.until_rows("inbox_failures", 1);
    consumer.stop();
    let config = job.home.read("c.toml");
    let rename = |to| job.home.write("c.toml", config.replace("consumer = 'c'", to));
    rename("consumer = 'sums'\nrenamed_from = 'c'");
    let consumer = job.start(&[]);

    let run = |command| with_urls(&job, "sqlqueue:queue.db", command);
    for command in ["doctor", "doctor --consumer sums", "doctor --consumer c --source s"] {
        run(command).expect_prints(0, &["errors 0, risks 0", "unchecked 0"]);
    }
    run("doctor --consumer c --failures broker").expect_prints(1, &["dead"]);
    for command in ["dlq list", "dlq list --consumer sums", "dlq list --consumer c --source s"] {
        run(command).expect_prints(0, &["bad"]);
    }
    // The status repeats its `--config` in the commands for every consumer.
    let other =
        format!("consumer = 'other'\nsource = 'other'\ndatabase = '{}'\n[on.a]\nsql = []", job.database);
    job.home.write("other.toml", other);
    for file in ["c.toml", "other.toml"] {
        for name in ["c", "sums"] {
            let list = job.home.run(&["dlq", "list", "--consumer", name, "--config", file]);
            list.expect_prints(0, &["bad"]);
        }
    }
    let status = job.home.run(&["status", "--consumer", "sums", "--database", &job.database]);
    status.expect_prints(1, &["c has 1 dead letter"]);
    let refused = run("consumer rebuild --consumer sums --table totals");
    refused.expect_prints(3, &["cannot be rebuilt: s is a queue", "nothing was deleted"]);
    assert_eq!(job.rows("SELECT id FROM totals"), ["a"]);
    consumer.stop();

    rename("consumer = 'sums'");
    let refused = job.run("consume");
    refused.expect_prints(2, &["sums was renamed from c"]);
}

#[test]
fn status_does_not_advise_retiring_a_consumer_that_may_have_been_renamed() {
    let job = Job::new(None, SCHEMA, &format!("id = '/id'\n{STATEMENTS}"));
    let consumer = job.start(&[]);
    publish(&job, &["a"], &[]);
    job.until_rows("inbox_activity", 1);
    consumer.stop();
    // Such a start is refused now, but an earlier release has allowed and recorded it.
    job.rows(r#"INSERT INTO inbox_deployments VALUES ('sums', 'sqlqueue', 's', '{"stage":"started","possible_originals":["c"]}')"#);
    let status = job.home.run(&["status", "--database", &job.database]).expect(1);
    status.assert_prints(&["c has no running instance", "set renamed_from"]);
    assert!(!status.all().contains("consumer retire"), "{}", status.all());
}

#[test]
fn another_id_field_is_refused_once_a_message_is_handled() {
    let job = Job::new(None, SCHEMA, &format!("id = '/id'\n{STATEMENTS}"));
    let consumer = job.start(&[]);
    publish(&job, &["a"], &[]);
    job.until_rows("totals", 1);
    consumer.stop();
    job.configure(&format!("id = ['type', '/id']\n{STATEMENTS}"));
    job.run("consume").expect_prints(
        2,
        &["by the field /id, and now would by the event type and the field /id", "former_id"],
    );
}

#[test]
fn another_type_field_is_refused_while_other_types_are_skipped() {
    const PLACED: &str = "[on.placed]\nparams.id.text = '/id'\nsql = 'INSERT INTO totals VALUES (:id)'";
    let skipping = |field: &str| format!("id = '/id'\ntype = '{field}'\n{PLACED}\n[on.'*']\nsql = []");
    let job = Job::new(None, SCHEMA, &skipping("/kind"));
    job.publish([r#"{"id": "a", "kind": "placed"}"#.to_owned()], &[]);
    let consumer = job.start(&[]);
    job.until_rows("totals", 1);
    consumer.stop();
    job.configure(&skipping("/type"));
    job.run("consume").expect_prints(2, &["would now take a message's type from the field /type"]);
    for config in [format!("id = '/id'\ntype = '/type'\n{PLACED}"), skipping("/type"), skipping("/kind")] {
        job.configure(&config);
        job.start(&[]).stop();
    }
}

fn rebuild_skips_the_outbox_statement(database: Option<String>) {
    let broker = test_servers::services::kafka::url().unwrap();
    let topic = format!("rebuild-{}", uuid::Uuid::new_v4().simple());
    let settings = format!("source = '{topic}'\nid = '/id'\nfailures = 'database'\nmax_batch = 10");
    let job = Job::new(database, SCHEMA, &format!("{settings}\n{STATEMENTS}"));
    let options = ["--broker", &broker];
    let consumer = job.start(&options);
    let ids = Vec::from_iter((0..50).map(|id| id.to_string()));
    publish(&job, &Vec::from_iter(ids.iter().map(String::as_str)), &options);
    job.until_rows("totals", 50);

    let run = |command| with_urls(&job, &broker, command);
    run("consumer rebuild --consumer c --table totals --table missing")
        .expect_prints(3, &["deleted nothing"]);
    job.rows("UPDATE totals SET id = 'stale'");
    run("consumer rebuild --consumer c --table totals").expect_prints(0, &["its 50 messages again"]);
    publish(&job, &["new"], &options);
    job.until_rows("totals WHERE id <> 'stale'", 51);
    consumer.stop();
    job.until_rows("totals", 51);
    job.until_rows("outbox_events", 51);
    job.home.run(&["audit", "--database", &job.database]).expect_prints(0, &["rebuild"]);
}

#[test]
fn rebuild_needs_a_confirmation_for_a_trigger_that_appends() {
    let broker = test_servers::services::kafka::url().unwrap();
    let topic = format!("rebuild-{}", uuid::Uuid::new_v4().simple());
    let route = "[on.'*']\nparams.id.text = '/id'\nsql = 'INSERT INTO totals VALUES (:id)'";
    let job = Job::new(None, SCHEMA, &format!("source = '{topic}'\nid = '/id'\n{route}"));
    let options = ["--broker", &broker];
    let consumer = job.start(&options);
    job.rows("CREATE TRIGGER announce AFTER INSERT ON totals BEGIN INSERT INTO outbox_events (destination) VALUES ('totals'); END");
    publish(&job, &["a"], &options);
    job.until_rows("totals", 1);

    let rebuild = "consumer rebuild --consumer c --table totals";
    with_urls(&job, &broker, rebuild)
        .expect_prints(3, &["the trigger announce on totals", "--allow-triggers"]);
    assert_eq!(["totals", "outbox_events", "inbox_audit"].map(|table| job.count(table)), [1, 1, 0]);
    with_urls(&job, &broker, &format!("{rebuild} --allow-triggers")).expect(0);
    job.until_rows("outbox_events", 2);
    consumer.stop();
}

mod rebuild_skips_the_outbox_statement {
    use super::{Flavor, rebuild_skips_the_outbox_statement as run};

    #[test]
    fn sqlite() {
        run(None);
    }

    #[test]
    fn postgres() {
        let database = crate::database::Database::new();
        run(Some(database.url()));
    }

    #[test]
    fn mysql() {
        crate::mysql::Database::new(Flavor::MySql).run(|url| run(Some(url.to_owned())));
    }
}
