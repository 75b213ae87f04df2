//! Evaluates the shipped alert rules on real scrapes with promtool, and reads their runbook.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::json;

use crate::run::Home;
use crate::service::get;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The value of each series of all targets.
pub(super) type Scrape = BTreeMap<String, String>;

pub(super) fn scrape(address: &str) -> Scrape {
    let (status, body) = get(address, "/metrics");
    let up = format!("up {}", u8::from(status == 200));
    let sample = |line: &str| {
        let (series, value) = line.rsplit_once(' ').unwrap();
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        (format!(r#"{name}{{job="aftercommit",instance="{address}",{labels}"#), value.to_owned())
    };
    body.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).chain([&*up]).map(sample).collect()
}

/// The alerts that fire at any time in the last `window` minutes. `minutes` has one scrape for each minute.
pub(super) fn firing(minutes: &[Scrape], window: usize) -> BTreeSet<String> {
    let series = BTreeSet::from_iter(minutes.iter().flat_map(Scrape::keys)).into_iter().map(|name| {
        let values = Vec::from_iter(minutes.iter().map(|it| it.get(name).map_or("stale", String::as_str)));
        json!({ "series": name, "values": values.join(" ") })
    });
    let query = json!({
        "expr": format!(r#"count_over_time(ALERTS{{alertstate="firing"}}[{}s])"#, 60 * window - 30),
        "eval_time": format!("{}m", minutes.len() - 1),
        "exp_samples": [],
    });
    let test = json!({
        "rule_files": [format!("{ROOT}/docker/prometheus/alerts.yml")],
        "tests": [{ "interval": "1m", "input_series": Vec::from_iter(series), "promql_expr_test": [query] }],
    });
    let home = Home::new();
    home.write("test.yml", test.to_string());
    let output = home.command_of("promtool").args(["test", "rules", "test.yml"]).output();
    let output = output.expect("no promtool; `cargo xtask setup` installs it");
    // It expects none, and so prints those that fire.
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let alerts = names(&printed, "alertname=\"Aftercommit");
    assert_eq!(alerts.is_empty(), output.status.success(), "{printed}");
    alerts
}

fn names(text: &str, prefix: &str) -> BTreeSet<String> {
    text.split(prefix)
        .skip(1)
        .map(|rest| rest.chars().take_while(char::is_ascii_alphabetic).collect())
        .collect()
}

/// The names of the alerts, without `Aftercommit`.
pub(super) fn shipped() -> BTreeSet<String> {
    names(&fs::read_to_string(format!("{ROOT}/docker/prometheus/alerts.yml")).unwrap(), "alert: Aftercommit")
}

/// The commands in an alert's row of alerts.md, without the program's name.
pub(super) fn runbook(alert: &str) -> Vec<String> {
    let (page, name) = (
        fs::read_to_string(format!("{ROOT}/docs/reference/alerts.md")).unwrap(),
        format!("Aftercommit{alert}"),
    );
    let row = page.lines().find(|line| line.starts_with('|') && line.split('`').nth(1) == Some(&name));
    let code = row.unwrap_or_else(|| panic!("alerts.md has no row for {name}")).split('`');
    code.filter_map(|it| it.strip_prefix("aftercommit ")).map(str::to_owned).collect()
}
