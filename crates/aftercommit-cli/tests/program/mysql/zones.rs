//! Times under the URL key `timezone`, on a server that is not in UTC.

use serde_json::json;
use test_servers::services::mysql::{Flavor, Node, NodeOptions};

use super::client::{SETTLING, consume};
use super::empty;
use crate::init::try_samples;
use crate::job::Job;

/// Berlin's rules for 2026. Clocks repeat 02:00 to 03:00 on 25 October.
const BERLIN: &str = "INSERT INTO mysql.time_zone VALUES (1, 'N'); INSERT INTO mysql.time_zone_name VALUES ('Europe/Berlin', 1); \
    INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, 3600, 0, 'CET'), (1, 1, 7200, 1, 'CEST'); \
    INSERT INTO mysql.time_zone_transition VALUES (1, 1774746000, 1), (1, 1792890000, 0)";

const SCHEMA: &str = "CREATE TABLE clocks (n bigint, at datetime, utc datetime, created datetime DEFAULT CURRENT_TIMESTAMP, \
    changed timestamp NULL); CREATE TABLE instants (n bigint, at timestamp NULL)";

const ROUTES: &str = "id = ['type', '/n']\ntype = '/type'
[on.clock]
sql = 'INSERT INTO clocks (n, at, utc) VALUES (:n, :at, :utc)'
params = { n.integer = '/n', at.epoch_seconds = '/n', utc = { epoch_seconds = '/n', utc = true } }
[on.instant]
sql = 'INSERT INTO instants VALUES (:n, :at)'
params = { n.integer = '/n', at.epoch_seconds = '/n' }";

/// A day in 1969, one in summer, and both instants at which Berlin's clocks show 02:30.
const TIMES: [i64; 4] = [-86_400, 1_782_900_000, 1_792_888_200, 1_792_891_800];

#[test]
fn times_follow_the_urls_zone_on_mysql() {
    times_follow_the_urls_zone(Flavor::MySql);
}

#[test]
fn times_follow_the_urls_zone_on_mariadb() {
    times_follow_the_urls_zone(Flavor::MariaDb);
}

fn times_follow_the_urls_zone(flavor: Flavor) {
    let node = Node::start(NodeOptions { flavor, extra_config: "default_time_zone = '+08:00'" }).unwrap();
    node.sql(BERLIN).unwrap();
    let is_mysql = flavor.actual().unwrap() == Flavor::MySql;
    for (query, clocks, differs) in [
        ("?timezone=UTC", &["12-31 00:00", "07-01 10:00", "10-25 00:30", "10-25 01:30"][..], true),
        ("", &["12-31 08:00", "07-01 18:00", "10-25 08:30", "10-25 09:30"], false),
        ("?timezone=Europe/Berlin", &["07-01 12:00", "10-25 02:30", "10-25 02:30"], true),
    ] {
        let (url, is_named) = (format!("{}{query}", node.url()), query.contains('/'));
        let job = Job::new(Some(node.url()), SCHEMA, "");
        job.configure_for(&url, &format!("{SETTLING}{ROUTES}"));
        let lines = TIMES
            .iter()
            .flat_map(|n| ["clock", "instant"].map(|kind| json!({ "type": kind, "n": n }).to_string()));
        consume(&job, lines.collect());
        assert_eq!(
            job.rows("SELECT date_format(at, '%m-%d %H:%i') FROM clocks ORDER BY n"),
            clocks,
            "{query}"
        );
        let instants = &TIMES[1..if is_named && !is_mysql { 3 } else { 4 }];
        assert_eq!(
            job.rows("SELECT concat(unix_timestamp(at)) FROM instants ORDER BY n"),
            Vec::from_iter(instants.iter().map(i64::to_string)),
            "{query}"
        );
        let causes = job.rows("SELECT last_error FROM inbox_failures").concat();
        assert_eq!(causes.contains("outside the years"), is_named, "{causes}");
        assert_eq!(causes.contains("time zone repeats"), is_named && !is_mysql, "{causes}");
        assert_eq!(
            job.rows("SELECT concat(n) FROM clocks WHERE timestampdiff(SECOND, '1970-01-01', utc) <> n"),
            [""; 0]
        );
        let hours = |column: &str, table: &str| {
            job.rows(&format!("SELECT DISTINCT concat(round(timestampdiff(MINUTE, utc_timestamp(), {column}) / 60) DIV 1) FROM {table}"))
        };
        assert_eq!(
            [hours("processed_at", "inbox_messages"), hours("stored_at", "inbox_failures")],
            [["0"], ["0"]]
        );
        assert_eq!(hours("created", "clocks") == ["8"], !differs, "{query}");
        empty(&node.url());
    }

    // A mirror that an earlier release of `init` wrote.
    let mirror =
        "[on.'*']\nsql = 'INSERT INTO clocks (at) VALUES (:at)'\nparams.at.epoch_millis = '/after/at'";
    let mut job = Job::new(Some(node.url()), SCHEMA, mirror);
    job.home.write("sample.json", r#"{"after":{"at":0}}"#);
    try_samples(&job, "c.toml", &[]).expect_prints(2, &["add utc = true"]);
    job.database = format!("{}?timezone=UTC", node.url());
    try_samples(&job, "c.toml", &[]).expect(0);
    for (zone, advice) in [("server", "add utc = true"), ("Mars/Olympus", "mysql_tzinfo_to_sql")] {
        job.database = format!("{}?timezone={zone}", node.url());
        try_samples(&job, "c.toml", &[]).expect_prints(2, &[advice]);
    }

    job.database = node.url();
    job.home.migrate(&job.database);
    job.configure("[on.'*']\nsql = 'INSERT INTO outbox_scheduled (not_before) VALUES (NOW())'");
    try_samples(&job, "c.toml", &[]).expect_prints(2, &["write UTC_TIMESTAMP(6)"]);
}
