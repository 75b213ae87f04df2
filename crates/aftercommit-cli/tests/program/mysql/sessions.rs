//! A message's statements store what they store in a new session of the `mysql` client.

use serde_json::json;

use super::client::{Client, SETTLING, consume};
use super::{empty, on_both_servers};
use crate::init::try_samples;
use crate::job::Job;

on_both_servers!(
    no_state_passes_between_messages: super::state,
    temporary_table_does_not_outlive_its_message: super::temporary_table,
    other_meanings_than_the_clients_are_reported: super::meanings,
    upsert_leaves_a_row_that_only_another_key_matches: super::upsert,
);

const SCHEMA: &str = "CREATE TABLE stock (sku varchar(9) PRIMARY KEY, id int, n int, price decimal(30, 20)); \
    INSERT INTO stock VALUES ('a', 1, 5, 0.12345678901234567891), ('b', 2, 0, 2); \
    CREATE TABLE seen (id int AUTO_INCREMENT PRIMARY KEY, sku varchar(9) UNIQUE); \
    CREATE TABLE done (n int, value varchar(60)); CREATE TABLE audited LIKE done; \
    CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW CALL look_up(NEW.n, NEW.value); \
    CREATE PROCEDURE look_up(m int, s varchar(9)) BEGIN \
        SELECT id INTO @found FROM stock WHERE sku = s; INSERT INTO done VALUES (m, @found); END; \
    CREATE PROCEDURE take(m int, s varchar(9)) BEGIN \
        UPDATE stock SET n = 0 WHERE sku = s; INSERT INTO done VALUES (m, concat(row_count(), 1 / 3)); \
        SET div_precision_increment = 9; END";

const SCRIPTS: [&str; 9] = [
    "UPDATE stock SET n = 0 WHERE sku = :sku; INSERT INTO done VALUES (:n, ROW_COUNT())",
    "INSERT INTO seen (sku) VALUES (:sku) ON DUPLICATE KEY UPDATE id = id; INSERT INTO done SELECT :n, row_count ()",
    "SELECT id FROM stock WHERE sku = :sku; INSERT INTO done VALUES (:n, concat(ROW_COUNT(), FOUND_ROWS()))",
    "SELECT id INTO @item FROM stock WHERE sku = :sku; INSERT INTO done VALUES (:n, concat_ws(' ', @item, ROW_COUNT()))",
    "SELECT price INTO @price FROM stock WHERE sku = :sku; INSERT INTO done VALUES (:n, @price * 3)",
    "INSERT INTO seen (sku) SELECT concat(sku, :n) FROM stock WHERE sku = :sku; INSERT INTO done VALUES (:n, LAST_INSERT_ID() > 0)",
    "CALL look_up(:n, :sku)",
    "INSERT INTO audited VALUES (:n, :sku)",
    "CALL take(:n, :sku)",
];

const SKUS: [&str; 5] = ["unknown", "a", "unknown", "b", "a"];

fn compare(url: &str, schema: &str, script: &str) {
    let config = format!(
        "id = '/n'\nmax_batch = 100\n{SETTLING}[on.'*']\nrequire_row = false\nsql = {}\nparams = {{ n.integer = '/n', sku.text = '/sku' }}",
        json!(script)
    );
    let done = "SELECT concat_ws(' ', n, value) FROM done ORDER BY n";
    let job = Job::new(Some(url.to_owned()), schema, &config);
    let log = consume(
        &job,
        SKUS.iter().enumerate().map(|(n, sku)| json!({ "n": n, "sku": sku }).to_string()).collect(),
    );
    let stored = job.rows(done);
    empty(url);
    job.rows(schema);
    for (n, sku) in SKUS.iter().enumerate() {
        Client::new(url, &script.replace(":n", &n.to_string()).replace(":sku", &format!("'{sku}'")));
    }
    assert_eq!((stored.len(), stored), (SKUS.len(), job.rows(done)), "{script}\n{log}");
    empty(url);
}

fn state(url: &str) {
    for script in SCRIPTS {
        compare(url, SCHEMA, script);
    }
}

fn temporary_table(url: &str) {
    let schema = "CREATE TABLE done (n int, value int); CREATE PROCEDURE collect(m int, s varchar(9)) BEGIN \
        CREATE TEMPORARY TABLE IF NOT EXISTS lines_of (sku varchar(9)); INSERT INTO lines_of VALUES (s); \
        INSERT INTO done SELECT m, count(*) FROM lines_of; END";
    if Client::new(url, "DO 0").rows("SELECT @@xa_detach_on_prepare").is_err() {
        return compare(url, schema, "CALL collect(:n, :sku)");
    }
    // MySQL allows none in an XA transaction.
    let config =
        format!("id = '/n'\n{SETTLING}[on.'*']\nsql = \"CALL collect(:n, 'a')\"\nparams.n.integer = '/n'");
    let job = Job::new(Some(url.to_owned()), schema, &config);
    consume(&job, vec![r#"{"n":1}"#.to_owned()]);
    assert!(job.rows("SELECT last_error FROM inbox_failures")[0].contains("xa_detach_on_prepare"));
}

fn meanings(url: &str) {
    let job = Job::new(Some(url.to_owned()), SCHEMA, "");
    job.home.write("sample.json", r#"{"sku":"b"}"#);
    let required = "{ sql = 'UPDATE stock SET n = 0 WHERE sku = :sku', require_row = true }";
    for (sql, code, expected) in [
        (
            r#""DELETE FROM stock WHERE sku = :sku || ''""#.to_owned(),
            0,
            &["|| concatenates here", ": 1 row"][..],
        ),
        ("'DELETE FROM stock WHERE sku = :sku || n = 0'".to_owned(), 2, &["write OR"]),
        (required.to_owned(), 0, &[": 1 row"]),
        (
            "'UPDATE stock SET n = 0 WHERE sku = :sku; SELECT ROW_COUNT()'".to_owned(),
            2,
            &["require_row = false"],
        ),
        (
            "'UPDATE stock SET n = 0; CALL take(1, :sku)'".to_owned(),
            2,
            &["in a routine", "require_row = false"],
        ),
        (format!("[{required}, 'SELECT ROW_COUNT()']"), 2, &["move require_row to a SELECT"]),
        (format!("[{required}, 'CALL take(1, :sku)']"), 0, &["ROW_COUNT() in a routine"]),
    ] {
        job.configure(&format!("[on.'*']\nsql = {sql}\nparams.sku.text = '/sku'"));
        try_samples(&job, "c.toml", &[]).expect_prints(code, expected);
    }
}

/// Its guard has no effect on an AUTO_INCREMENT column.
const NULL_GUARD: &str = r#"
[on."*"]
sql = '''
INSERT INTO `users` (`id`, `email`, `name`)
VALUES (:id, :email, :name)
ON DUPLICATE KEY UPDATE
    `email` = :email,
    `name` = :name,
    /* Fails if another unique key matched a different row. */
    `id` = IF(`id` = :id, `id`, NULL)'''
params = { id.integer = "/id", email.text = "/email", name.text = "/name" }"#;

fn upsert(url: &str) {
    let schema = "CREATE TABLE users (id bigint AUTO_INCREMENT PRIMARY KEY, email varchar(9) NOT NULL UNIQUE, name varchar(9))";
    let user =
        |id: u32, email: &str, name: &str| json!({ "id": id, "email": email, "name": name }).to_string();
    for is_corrected in [true, false] {
        let job = Job::new(Some(url.to_owned()), schema, "");
        let mut users = vec![user(7, "a", "first"), user(7, "a", "renamed"), user(8, "a", "other")];
        let mut causes = vec!["a unique key matches the other row 7"];
        job.home.write("sample.json", &users[0]);
        let written = job
            .home
            .run(&["init", "--sample", "sample.json", "--table", "users", "--database", url])
            .expect(0)
            .out;
        let route = if is_corrected {
            job.configure(&format!("id = '/name'\n{SETTLING}{NULL_GUARD}"));
            let refused = job.run("consume");
            assert_ne!(refused.code, 0);
            let (_, addition) = refused.err.split_once("that IF with:").expect(&refused.err);
            NULL_GUARD.replace("`id` = :id,", &format!("`id` = :id{},", addition.lines().next().unwrap()))
        } else {
            users.push(user(0, "b", "zero"));
            causes.push("AUTO_INCREMENT would replace 0");
            written[written.find("\n[on.").unwrap()..].to_owned()
        };
        job.configure(&format!("id = '/name'\n{SETTLING}{route}"));
        consume(&job, users);
        assert_eq!(job.rows("SELECT concat_ws(' ', id, email, name) FROM users"), ["7 a renamed"]);
        let errors = job.rows("SELECT last_error FROM inbox_failures").concat();
        assert!(causes.iter().all(|cause| errors.contains(cause)), "{errors}");
        empty(url);
    }
}
