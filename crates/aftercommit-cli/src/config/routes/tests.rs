//! Which versions a table takes, and which of its statements require a row.

use aftercommit::Message;
use aftercommit_statements::{Mapping, Statement};

use crate::config::Config;

fn mapping(tables: &str) -> Result<Mapping, String> {
    let file = format!("consumer = 'c'\nsource = 's'\n{tables}");
    Config::parse("f", file.as_bytes(), None).map(|config| config.mapping).map_err(|error| error.to_string())
}

#[test]
fn table_takes_the_first_version_unless_it_names_or_reads_others() {
    for (table, expected) in [
        ("sql = 'SELECT 1'", [true, true, false, false]),
        ("sql = 'SELECT 1'\nversion = 2", [false, false, true, false]),
        ("sql = 'SELECT 1'\nversion = [1, 'v3']", [true, true, false, true]),
        ("sql = 'SELECT 1'\nversion = '*'", [true; 4]),
        ("sql = 'SELECT :v'\nparams.v.text = 'schema_version'", [true; 4]),
        ("sql = []", [true; 4]),
        ("post = 'http://localhost'", [true; 4]),
    ] {
        let mapping = mapping(&format!("[on.paid]\n{table}\n[on.'*']\nsql = []")).unwrap();
        let takes = |version| mapping.route_of_version(Some("paid"), version).is_ok();
        assert_eq!([None, Some("1"), Some("2"), Some("v3")].map(takes), expected, "{table}");
    }
}

#[test]
fn other_types_limits_the_table_for_all_others() {
    let limited =
        mapping("other_types = ['noted']\n[on.paid]\nsql = 'SELECT 1'\n[on.'*']\nsql = []").unwrap();
    let routes = [Some("paid"), Some("noted"), Some("new"), None].map(|name| limited.route(name).ok());
    assert_eq!(routes, [Some(0), Some(1), None, None]);
    assert!(!limited.names(Some("noted")));
    assert!(mapping("other_types = ['noted']\n[on.paid]\nsql = []").unwrap_err().contains("is missing"));
}

#[test]
fn unknown_version_names_the_line_to_add() {
    let message = Message::new("{}").with_id("a").with_type("paid").with_schema_version(2);
    let error = mapping("[on.'*']\nsql = 'SELECT 1'").unwrap().read(&message).route.unwrap_err();
    assert!(
        error.contains("[on.\"*\"] does not handle version 2") && error.contains("version = [1, 2]"),
        "{error}"
    );
}

#[test]
fn each_version_may_have_its_own_table() {
    let tables =
        "[[on.paid]]\nsql = []\n[[on.paid]]\nsql = 'SELECT 1'\nversion = 1\n[[on.paid]]\nsql = 'SELECT 2'\n";
    let by_version = mapping(&format!("{tables}version = 2")).unwrap();
    let routes = ["1", "2", "3"].map(|version| by_version.route_of_version(Some("paid"), Some(version)));
    assert_eq!(routes, [Ok(1), Ok(2), Ok(0)]);
    assert!(mapping(tables).unwrap_err().contains("has two tables"));
}

#[test]
fn only_an_update_requires_a_row_by_default() {
    const SQL: &str = "'DELETE FROM t; UPDATE t SET a = 1; WITH b AS (SELECT 1) UPDATE t SET a = 2'";
    for (table, expected) in [
        (format!("sql = {SQL}"), [false, true, true]),
        (format!("sql = {SQL}\nrequire_row = false"), [false; 3]),
        (format!("sql = [{{ sql = {SQL}, require_row = true }}]\nrequire_row = false"), [true; 3]),
    ] {
        let mapping = mapping(&format!("[on.paid]\n{table}")).unwrap();
        let required: Vec<bool> = mapping.routes[0].statements.iter().map(Statement::requires_row).collect();
        assert_eq!(required, expected, "{table}");
    }
    let nested = "[on.paid]\nsql = 'WITH b AS (UPDATE t SET a = 1 RETURNING a) SELECT a FROM b'\n";
    assert!(mapping(nested).unwrap_err().contains("add require_row = true"));
    assert!(mapping(&format!("{nested}require_row = true")).is_ok());
}
