//! The statements of `consume` have the same results as the same SQL with literals.

use crate::job::Job;

#[test]
fn on_sqlite_decimal_acts_like_its_literal() {
    let expressions = [
        "min(:x, 100)",
        "max(:x, 0)",
        ":x BETWEEN 1 AND 10",
        ":x = 0",
        "coalesce(:x, 0) > 10",
        ":x / 2",
        ":x IN (5.5, 0)",
        "CASE :x WHEN 5 THEN 1 END",
        "(SELECT :x) < 6",
        ":x",
    ];
    let insert = |table: &str, n: &str, x: &str| {
        let rows = expressions
            .iter()
            .enumerate()
            .map(|(index, sql)| format!("({n}, {index}, {})", sql.replace(":x", x)));
        format!("INSERT INTO {table} VALUES {}", Vec::from_iter(rows).join(", "))
    };
    let config = format!(
        "id = '/n'\n[on.'*']\nsql = '{}'\nparams = {{ n.integer = '/n', x.decimal = '/x' }}",
        insert("bound", ":n", ":x")
    );
    let job = Job::new(
        None,
        "CREATE TABLE bound (n, e, v numeric); CREATE TABLE literal (n, e, v numeric)",
        &config,
    );
    let values = ["5.5", "-3.5", "0", "5", "5.0", "1e3"];
    job.publish(values.iter().enumerate().map(|(n, x)| format!(r#"{{"n":{n},"x":{x}}}"#)), &[]);
    for (n, x) in values.iter().enumerate() {
        job.rows(&insert("literal", &n.to_string(), x));
    }
    job.start(&[]).until_logged("applied 6,");
    let rows =
        |table| job.rows(&format!("SELECT n || ' ' || e || ' ' || quote(v) FROM {table} ORDER BY n, e"));
    assert_eq!(rows("bound"), rows("literal"));
}

pub(crate) fn first_start_may_write_to_the_outbox(database: Option<String>) {
    let sql = "INSERT INTO outbox_events (destination, aggregate_id) VALUES ('events', :n)";
    let job = Job::new(
        database,
        "CREATE TABLE t (n int)",
        &format!("id = '/n'\n[on.'*']\nsql = \"{sql}\"\nparams.n.text = '/n'"),
    );
    let check = || job.run("consume --check").expect(0).out;
    assert!(check().contains("skipped 1 for the outbox"));
    job.publish([r#"{"n":7}"#.to_owned()], &[]);
    job.start(&[]).until_logged("applied 1,");
    assert_eq!(job.rows("SELECT aggregate_id FROM outbox_events"), ["7"]);
    assert_eq!(check(), "c.toml is valid: prepared 1 statement\n");
}

#[test]
fn on_sqlite_first_start_may_write_to_the_outbox() {
    first_start_may_write_to_the_outbox(None);
}

#[cfg(feature = "postgres")]
mod postgres {
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::strategy::ValueTree as _;
    use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
    use serde_json::{Value, json};

    use crate::database::Database;
    use crate::job::Job;
    use crate::service::Service;

    #[test]
    fn first_start_may_write_to_the_outbox() {
        let database = Database::new();
        super::first_start_may_write_to_the_outbox(Some(database.url()));
    }

    #[test]
    fn commit_with_an_event_wakes_the_relay_of_another_process() {
        let sql = "INSERT INTO outbox_events (destination, routing_key) VALUES ('', 's')";
        for batches in ["max_batch = 1", "max_batch = 10"] {
            let database = Database::new();
            // Each event is the next message, until the fifth.
            let config =
                format!("{batches}\n[on.'*']\nsql = \"{sql}; DELETE FROM outbox_events WHERE position > 5\"");
            let job = Job::new(Some(database.url()), "CREATE TABLE t (n int)", &config);
            let mut consumer = job.start(&[]);
            let arguments =
                ["--database", &database.url(), "--broker", "sqlqueue:queue.db", "--poll-every", "1h"];
            let mut relay = Service::start(&job.home, &[&["relay"][..], &arguments].concat());
            relay.until_logged("publishing events");
            job.rows(&format!("{sql}; NOTIFY aftercommit, 'outbox_events'"));
            consumer
                .until("five messages", |_| job.rows("SELECT count(*)::text FROM inbox_messages") == ["5"]);
        }
    }

    #[test]
    fn values_follow_a_column_whose_type_changes() {
        let database = Database::new();
        let config = r#"id = "/n"
retry = []
[on."*"]
sql = "INSERT INTO sales VALUES (:n, :at, :total, :code)"
params = { n.integer = "/n", at.text = "/at", total.text = "/total", code.text = "/code" }"#;
        let job = Job::new(
            Some(database.url()),
            "CREATE TABLE sales (n int, at date, total real, code text)",
            config,
        );
        let mut consumer = job.start(&[]);
        let changes = [
            ("n TYPE bigint", "2026-07-01 1.2345679e+06 007"),
            ("total TYPE numeric(12, 2)", "2026-07-01 1234567.89 007"),
            ("at TYPE timestamp", "2026-07-01 15:45:00 1234567.89 007"),
            ("code TYPE int USING code::int", "2026-07-01 15:45:00 1234567.89 7"),
            ("code TYPE text", "2026-07-01 15:45:00 1234567.89 007"),
        ];
        for (n, (change, expected)) in changes.into_iter().enumerate() {
            job.rows(&format!("ALTER TABLE sales ALTER {change}"));
            job.publish(
                [json!({ "n": n, "at": "2026-07-01T15:45:00", "total": "1234567.89", "code": "007" })
                    .to_string()],
                &[],
            );
            let stored =
                || job.rows(&format!("SELECT concat_ws(' ', at, total, code) FROM sales WHERE n = {n}"));
            consumer.until(change, |_| !stored().is_empty());
            assert_eq!(stored(), [expected], "{change}");
        }
        assert!(consumer.stop().contains("applied 5, duplicates 0, retried 0, dead-lettered 0\n"));
    }

    #[test]
    fn dates_follow_database_settings_and_epoch_times_need_their_type() {
        let database = Database::new();
        let settings = ["timezone = 'Europe/Berlin'", "datestyle = 'German, DMY'"];
        let settings =
            settings.map(|setting| format!("ALTER DATABASE {} SET {setting};", database.name())).concat();
        let config = r#"id = "/due"
[on."*"]
sql = "INSERT INTO sales SELECT :due, :at, :paid WHERE '13.04.2026'::date > '12.04.2026'"
params = { due.text = "/due", at.text = "/at", paid.epoch_millis = "/paid" }"#;
        let job = Job::new(
            Some(database.url()),
            &format!("{settings} CREATE TABLE sales (due date, at timestamptz, paid timestamptz)"),
            config,
        );
        let sale = |due: Value| {
            json!({ "due": due, "at": "2026-07-01 10:00", "paid": 1_700_001_201_500_i64 }).to_string()
        };
        job.publish([sale("03.04.2026".into()), sale(20_260_405.into()), sale(1_700_001_201.into())], &[]);
        let mut consumer = job.start(&[]);
        consumer.until_logged("applied 2, duplicates 0, retried 0, dead-lettered 1");
        assert!(consumer.stop().contains("1700001201; give :due the type epoch_seconds"));
        assert_eq!(
            job.rows("SELECT concat_ws('|', due, at, paid) FROM sales ORDER BY due"),
            ["03", "05"].map(|day| format!("2026-04-{day}|2026-07-01 08:00:00+00|2023-11-14 22:33:21.5+00"))
        );
    }

    /// `{s}` and the like are parameters. All other colons, quotes and semicolons are PostgreSQL's.
    const EXPRESSIONS: [&str; 26] = [
        "{s}",
        "upper({s})||{s}",
        "':s; it''s :n' || {s}",
        r"E'\':n\\' || {s}",
        r"'\' || {s}",
        "$$:s;'$$ || $q$ $$ :n $q$ || {s}",
        r#"(SELECT "a:s;" FROM (SELECT {s}::text AS "a:s;", 1 AS a$1, 2 AS "'") AS t)"#,
        "{s} = ANY (ARRAY['a', {s}])",
        "{n}+1",
        "-{n}*{n}::bigint",
        "1-{n}",
        "{n}::text",
        "make_interval(days => {n})",
        "date '2026-01-31' + {n}",
        "repeat('x', {n})",
        "(ARRAY[1,2,3,4])[({n} % 3):cardinality(ARRAY[1,2,3])]",
        "(SELECT a[1:n] || a[1 :k] || a[{n}] FROM (SELECT ARRAY[5,6,7] AS a, 2 AS n, 1 AS k) AS t)",
        "(SELECT sum(q) FROM (SELECT x + {n} AS q FROM generate_series(1, 3) AS x GROUP BY x + {n}) AS t)",
        "(SELECT max(q) FROM (SELECT at - {t}::date AS q, at < {t} FROM days GROUP BY at - {t}::date, at < {t}) AS t)",
        "(SELECT count(*) FROM days WHERE at = {t} OR at::timestamp > {t})",
        "round({d} * 3, 2)",
        "{d} > 1 AND NOT {b}",
        "CASE WHEN {b} THEN {d} END",
        "{j}::jsonb -> 'a'",
        "json_extract_path_text({j}, 'a')",
        "coalesce({t}::timestamptz + interval '1 day', now())",
    ];

    const SEPARATORS: [&str; 6] = ["", " ", "\n", "/* :n; ' */", "/* /* :s */ $$ :n; */", "-- :s; \" /*\n"];

    /// A statement of several expressions with comments in between.
    fn statement() -> impl Strategy<Value = String> {
        let item = (select(&SEPARATORS[..]), select(&EXPRESSIONS[..]), select(&SEPARATORS[..]));
        prop::collection::vec(item, 1..6).prop_map(|items| {
            let items = Vec::from_iter(
                items.iter().map(|(before, sql, after)| format!("{before}({sql}){after}::text")),
            );
            format!("INSERT INTO {{table}} VALUES ({{id}}, ARRAY[{}]);-- :n", items.join(","))
        })
    }

    /// Each parameter's name, type, JSON, and literal as psql would substitute it.
    fn values() -> impl Strategy<Value = Vec<(&'static str, &'static str, String, String)>> {
        let texts = ("[a-c'\"\\\\:;$1 é😀\n%-]{0,12}", "2026-0[1-3]-[12][0-8]( 1[0-9]:30)?");
        (texts, -40..40_i32, "-?(0|[1-9][0-9]{0,20})\\.[0-9]{1,12}", any::<bool>()).prop_map(
            |((s, t), n, d, b)| {
                let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
                let j = json!({ "a": s }).to_string();
                vec![
                    ("s", "text", json!(s).to_string(), quoted(&s)),
                    ("t", "text", json!(t).to_string(), quoted(&t)),
                    ("n", "integer", n.to_string(), format!("({n})")),
                    ("d", "decimal", d.clone(), format!("({d})")),
                    ("b", "boolean", b.to_string(), b.to_string()),
                    ("j", "json", j.clone(), quoted(&j)),
                ]
            },
        )
    }

    #[test]
    fn random_statements_match_their_literal_form() {
        compare_random_statements(1);
    }

    #[test]
    fn random_statements_in_batches_match_their_literal_form() {
        compare_random_statements(100);
    }

    fn compare_random_statements(max_batch: usize) {
        const STATEMENTS: usize = 60;
        const MESSAGES: usize = 7;
        let seed: u8 = std::env::var("AFTERCOMMIT_SEED").map_or(1, |seed| seed.parse().unwrap());
        let mut runner = TestRunner::new_with_rng(
            Config::default(),
            TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]),
        );
        let (mut config, mut literals, mut lines) = (
            format!("id = '/id'\ntype = '/type'\nretry = []\nmax_batch = {max_batch}\n"),
            String::new(),
            Vec::new(),
        );
        for route in 0..STATEMENTS {
            let template = statement().new_tree(&mut runner).unwrap().current();
            // More than five, after which PostgreSQL may switch to a generic plan.
            for message in 0..MESSAGES {
                let (id, values) =
                    (route * MESSAGES + message, values().new_tree(&mut runner).unwrap().current());
                let used = || values.iter().filter(|(name, ..)| template.contains(&format!("{{{name}}}")));
                let fill = |table, id: &str, value: &dyn Fn(&str, &str) -> String| {
                    let sql = template.replace("{table}", table).replace("{id}", id);
                    used().fold(sql, |sql, (name, .., literal)| {
                        sql.replace(&format!("{{{name}}}"), &value(name, literal))
                    })
                };
                if message == 0 {
                    config += &format!(
                        "[on.{route}]\nsql = {}\nparams.id.integer = '/id'\n",
                        json!(fill("bound", ":id", &|name, _| format!(":{name}")))
                    );
                    config
                        .extend(used().map(|(name, kind, ..)| format!("params.{name}.{kind} = '/{name}'\n")));
                }
                literals += &(fill("literal", &id.to_string(), &|_, literal| literal.to_owned()) + "\n");
                let fields: String = used().map(|(name, _, json, _)| format!(",\"{name}\":{json}")).collect();
                lines.push(format!("{{\"id\":{id},\"type\":{route}{fields}}}"));
            }
        }
        let database = Database::new();
        let schema = format!(
            "ALTER DATABASE {} SET timezone = 'UTC'; CREATE TABLE bound (id int, v text[]); CREATE TABLE literal (LIKE bound); \
             CREATE TABLE days AS SELECT date '2026-01-01' + n AS at FROM generate_series(0, 90) AS n;\n{literals}",
            database.name()
        );
        let job = Job::new(Some(database.url()), &schema, &config);
        job.publish(lines, &[]);
        let mut consumer = job.start(&[]);
        let rows = |table| job.rows(&format!("SELECT id || ' ' || v::text FROM {table} ORDER BY id"));
        consumer.until("all messages", |it| {
            it.log().contains("ERROR") || rows("bound").len() == STATEMENTS * MESSAGES
        });
        let different =
            rows("bound").into_iter().zip(rows("literal")).find(|(bound, literal)| bound != literal);
        assert_eq!(different, None, "seed {seed}:\n{config}");
        assert!(!consumer.log().contains("its own round trip"), "seed {seed}:\n{config}");
        assert!(consumer.stop().contains(&format!(
            "applied {}, duplicates 0, retried 0, dead-lettered 0\n",
            STATEMENTS * MESSAGES
        )));
    }
}
