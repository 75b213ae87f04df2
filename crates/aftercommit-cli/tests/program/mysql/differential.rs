//! Under every URL key, a message stores what its statements store in the `mysql` client with literals, or it is dead-lettered.
//!
//! `AFTERCOMMIT_SEED` selects other cases.

mod columns;
mod init;
mod random;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use self::columns::COLUMNS;
use self::random::{Argument, Random};
use super::client::{Client, SETTLING, consume};
use super::{empty, on_both_servers};
use crate::job::Job;

on_both_servers!(
    random_values_match_their_literal_form: |url| super::under_each_url(url, super::values),
    random_expressions_match_their_literal_form: |url| super::under_each_url(url, super::expressions),
    random_values_through_init_match_their_literal_form: |url| super::under_each_url(url, super::init::run),
);

/// A URL's query, and the statement that gives the client the same session.
const URLS: [(&str, &str); 5] = [
    ("", "DO 0"),
    ("?timezone=server&statement-cache-capacity=0&ssl-mode=preferred", "DO 0"),
    ("?timezone=+05:45&charset=latin1", "SET time_zone = '+05:45', NAMES utf8mb4 COLLATE utf8mb4_general_ci"),
    (
        "?time-zone=-08:00&charset=utf8&collation=utf8_unicode_ci&statement-cache-capacity=1",
        "SET time_zone = '-08:00', NAMES utf8mb4 COLLATE utf8mb4_unicode_ci",
    ),
    (
        "?timezone=UTC&collation=utf8mb4_bin&connection_limit=6&connect_timeout=30&pool_timeout=30",
        "SET time_zone = '+00:00', NAMES utf8mb4 COLLATE utf8mb4_bin",
    ),
];

const STRICT: &str = "SET sql_mode = concat(@@sql_mode, ',STRICT_ALL_TABLES,NO_ZERO_IN_DATE')";

/// The ways to write `{x}` to the column `{c}`.
const WRITES: [&str; 7] = [
    "INSERT INTO {table} (id, {c}) VALUES ({id}, {x})",
    "INSERT INTO {table} SET {c} = {x}, id = {id}",
    "INSERT INTO {table} (id, {c}) SELECT {id}, {x}",
    "INSERT INTO {table} (id, {c}) SELECT * FROM (SELECT {id} AS a, {x} AS b) AS t",
    "INSERT INTO {table} (id) VALUES ({id}); UPDATE {table} SET {c} = {x} WHERE id = {id}",
    "INSERT INTO {table} (id) VALUES ({id}); UPDATE {table} SET {c} = coalesce({x}, {c}) WHERE id = {id}",
    "INSERT INTO {table} (id) VALUES ({id}), ({id}) ON DUPLICATE KEY UPDATE {c} = IF(id < 0, {c}, {x})",
];

/// `{text}` and the like are parameters of that type. All other colons, quotes and semicolons are MySQL's.
const EXPRESSIONS: [&str; 43] = [
    "{text}",
    "concat(upper({text}), char_length({text}))",
    r"concat(':text; it''s \':n\\', {text})",
    "(SELECT `a:text;` FROM (SELECT {text} AS `a:text;`, 1 AS a$1) AS t)",
    "{text} = upper({text})",
    "{text} IN ('a', 'B', '')",
    "{text} LIKE 'a%'",
    "coalesce({text}, i)",
    "ifnull(NULL, {text})",
    "CASE WHEN i < 0 THEN d ELSE {text} END",
    "greatest({text}, s)",
    "least({text}, other)",
    "coalesce(nullif({text}, ''), latin)",
    "concat(latin, ' ', {text})",
    "concat(narrow, ' ', {text})",
    "IF(i > 0, {text}, narrow)",
    "replace(other, 'a', {text})",
    "concat(other, locate({text}, other))",
    "latin = {text}",
    "other = lower({text})",
    "(SELECT a FROM (SELECT {text} AS a UNION SELECT 'b') AS t ORDER BY a = 'b' LIMIT 1)",
    "coalesce({base64}, i) = {base64}",
    "coalesce({json}, j)",
    "(SELECT count(*) FROM operands WHERE s = {text})",
    "json_object('a', {text}, 'b', {integer}, 'c', {decimal}, 'd', {boolean})",
    "json_set('{}', '$.a', {text}, '$.b', {boolean})",
    "json_extract({json}, '$.a')",
    "1-{integer} % 100",
    "{integer} / 7",
    "{integer} DIV i",
    "{integer} > d",
    "concat({integer}, {decimal}, {boolean})",
    "coalesce({integer}, s)",
    "DATE '2026-01-31' + INTERVAL {integer} % 40 DAY",
    "round({decimal} * 3, 2)",
    "{decimal} / 3",
    "i + {decimal} > d AND NOT {boolean}",
    "IF({boolean}, {decimal}, 0)",
    "hex({base64})",
    "length(concat({base64}, 'é'))",
    "unix_timestamp({epoch_millis}) DIV 1",
    "date({rfc3339})",
    "timestampdiff(SECOND, {epoch_millis}, {rfc3339})",
];

const SEPARATORS: [&str; 5] = ["", "\n", "/* :n; ' */", "-- :text; \" /*\n", "# it's ?\n"];

/// An empty database under one of the URLs.
struct Trial {
    url: String,
    client: Client,
    random: Random,
}

fn under_each_url(url: &str, test: fn(&mut Trial)) {
    for (index, (query, setup)) in URLS.into_iter().enumerate() {
        test(&mut Trial {
            url: format!("{url}{query}"),
            client: Client::new(url, &format!("{STRICT}; {setup}")),
            random: Random::new(index),
        });
        empty(url);
    }
}

/// A message, and its statements with literals.
struct Case {
    body: Value,
    literal: String,
    /// Whether it may be dead-lettered although the client accepts it without a warning.
    may_fail: bool,
}

impl Trial {
    /// Creates the tables `bound` and `literal`.
    fn job(&self, columns: &str) -> Job {
        let tables =
            format!("CREATE TABLE bound (id int PRIMARY KEY, {columns}); CREATE TABLE literal LIKE bound");
        let job = Job::new(Some(self.url.split('?').next().unwrap().to_owned()), &tables, "");
        job.home.migrate(&self.url);
        job
    }

    fn configure(&self, job: &Job, config: &str) {
        job.configure_for(&self.url, &format!("id = '/id'\n{SETTLING}{config}"));
    }

    /// Sends a few messages to a route for each template, one at a time and then in batches.
    fn compare_templates(&mut self, job: &Job, templates: &[String], columns: &[String]) {
        let (mut config, mut cases) = ("type = '/type'\n".to_owned(), Vec::new());
        for (route, template) in templates.iter().enumerate() {
            let kinds = Vec::from_iter(
                random::KINDS.into_iter().filter(|it| template.contains(&format!("{{{it}}}"))),
            );
            let bound = template.replace("{table}", "bound").replace("{id}", ":id");
            let bound = kinds
                .iter()
                .fold(bound, |sql, kind| sql.replace(&format!("{{{kind}}}"), &format!(":{kind}")));
            config += &format!("[on.{route}]\nsql = {}\nparams.id.integer = '/id'\n", json!(bound));
            config.extend(
                kinds
                    .iter()
                    .map(|kind| format!("params.{kind} = {{ {kind} = '/{kind}', optional = true }}\n")),
            );
            // Several, because a prepared statement may keep the types of its first values.
            for _ in 0..5 {
                let mut body = json!({ "id": cases.len(), "type": route });
                let mut literal =
                    template.replace("{table}", "literal").replace("{id}", &cases.len().to_string());
                for kind in &kinds {
                    let Argument { json, sql } = self.random.argument(kind);
                    (body[kind], literal) = (json, literal.replace(&format!("{{{kind}}}"), &sql));
                }
                // Text suits every column. For a value of the wrong type, the client may store a zero without a warning.
                let may_fail = columns.len() > 1 && kinds != ["text"];
                cases.push(Case { body, literal, may_fail });
            }
        }
        let [single, batched] = [1, 100].map(|size| {
            job.rows("DELETE FROM bound; DELETE FROM literal; DELETE FROM inbox_messages; DELETE FROM inbox_failures");
            self.configure(job, &format!("max_batch = {size}\n{config}"));
            self.compare(job, &cases, columns, consume_all);
            causes(job)
        });
        // The rows of both equal the client's, so only the failures could differ.
        for (id, case) in cases.iter().enumerate() {
            let [batched, single] =
                [&batched, &single].map(|it| it.get(&id).map(|it| without_collations(it)));
            assert_eq!(batched, single, "seed {}: {}", random::seed(), case.literal);
        }
    }

    /// A case's id is its index.
    fn compare(
        &mut self,
        job: &Job,
        cases: &[Case],
        columns: &[String],
        send: fn(&Job, Vec<String>) -> BTreeMap<usize, String>,
    ) {
        let is_clean = Vec::from_iter(cases.iter().map(|case| {
            let applied = self.client.apply(&case.literal);
            // The client refuses a literal that another operand's character set lacks. `consume` may widen that operand instead.
            if matches!(applied, Err(1267 | 1270 | 1271)) {
                let widen = |sql: String, name| sql.replace(name, &format!("CONVERT({name} USING utf8mb4)"));
                let _ = self.client.apply(&["latin", "narrow"].into_iter().fold(case.literal.clone(), widen));
            }
            applied == Ok(true)
        }));
        let causes = send(job, cases.iter().map(|case| case.body.to_string()).collect());
        let values = String::from_iter(columns.iter().map(|column| format!(", CAST({column} AS binary)")));
        let [bound, literal] = ["bound", "literal"].map(|it| {
            by_id(&self.client.rows(&format!("SELECT concat_ws('|', id, ''{values}) FROM {it}")).unwrap())
        });
        let differs = |(id, case): &(usize, &Case)| match bound.get(id) {
            None => is_clean[*id] && !case.may_fail || !causes.contains_key(id),
            stored => stored != literal.get(id),
        };
        let describe = |(id, case): (usize, &Case)| {
            format!(
                "{}\n  client {:?}\n  consume {:?}\n",
                case.literal,
                literal.get(&id),
                bound.get(&id).or(causes.get(&id))
            )
        };
        let differences = String::from_iter(cases.iter().enumerate().filter(differs).map(describe));
        assert!(differences.is_empty(), "seed {}, {}:\n{differences}", random::seed(), self.url);
        assert!(
            bound.len() * 3 > cases.len(),
            "only {} of {} messages were stored",
            bound.len(),
            cases.len()
        );
    }
}

fn by_id(rows: &[String]) -> BTreeMap<usize, String> {
    rows.iter()
        .filter_map(|row| row.split_once('|'))
        .map(|(id, rest)| (id.parse().unwrap(), rest.to_owned()))
        .collect()
}

/// Returns the cause of each dead letter.
fn consume_all(job: &Job, lines: Vec<String>) -> BTreeMap<usize, String> {
    consume(job, lines);
    causes(job)
}

/// The collation that MariaDB names for a literal depends on whether the connection has run the statement before.
fn without_collations(cause: &str) -> String {
    Vec::from_iter(cause.split(' ').filter(|word| !word.contains(",COERCIBLE)"))).join(" ")
}

fn causes(job: &Job) -> BTreeMap<usize, String> {
    by_id(&job.rows("SELECT concat(message_id, '|', last_error) FROM inbox_failures"))
}

/// The definitions of a column of each type, and their names.
fn all_columns() -> (String, Vec<String>) {
    let names = Vec::from_iter((0..COLUMNS.len()).map(|index| format!("c{index}")));
    (
        Vec::from_iter(names.iter().zip(COLUMNS).map(|(name, it)| format!("{name} {it} NULL"))).join(", "),
        names,
    )
}

/// Each column gets parameters of any type, whether it suits or not.
fn values(trial: &mut Trial) {
    let ((definitions, names), mut templates) = (all_columns(), Vec::new());
    for (name, column) in names.iter().zip(COLUMNS) {
        let is_date = column.starts_with("date") || column.starts_with("timestamp");
        let other = trial.random.of(if is_date { &random::KINDS[6..] } else { &random::KINDS[..6] });
        for kind in ["text", trial.random.of(&random::KINDS[..6]), other] {
            templates
                .push(trial.random.of(&WRITES).replace("{c}", name).replace("{x}", &format!("{{{kind}}}")));
        }
    }
    let job = trial.job(&definitions);
    trial.compare_templates(&job, &templates, &names);
}

fn expressions(trial: &mut Trial) {
    let job = trial.job("v longtext");
    job.rows(
        "CREATE TABLE operands (i int, d decimal(12, 2), s varchar(20), j json, latin varchar(20) CHARACTER SET latin1, \
         narrow varchar(20) CHARACTER SET utf8mb3, other varchar(20) COLLATE utf8mb4_swedish_ci); \
         INSERT INTO operands VALUES (5, 0.1, 'a', '[]', 'é', 'é', 'a')",
    );
    let templates = EXPRESSIONS.map(|sql| {
        let [before, after] = [(); 2].map(|()| trial.random.of(&SEPARATORS));
        format!("INSERT INTO {{table}} SELECT {{id}},{before}({sql}){after} FROM operands")
    });
    trial.compare_templates(&job, &templates, &["v".to_owned()]);
}
