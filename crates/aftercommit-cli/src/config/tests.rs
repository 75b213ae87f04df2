use aftercommit_mapping::Id;
use aftercommit_mapping::source::Source;

use super::*;

const FILE: &str = r#"consumer = "inventory"
source = "orders"
id = ["/orderId", "header:tenant"]
retry = ["1s", "5m"]
retention = "7d"

[on."order.created"]
sql = """
UPDATE stock SET n = n - :qty WHERE sku = :sku;
INSERT INTO notes VALUES (:sku, :note)"""
params.sku.text = "/sku"
params.qty.integer = "/qty"
params.note = { text = "header:note", optional = true }
"#;

fn parsed(bytes: &[u8]) -> Config {
    Config::parse("stock.toml", bytes, None).unwrap()
}

#[test]
fn every_key_is_read() {
    let config = parsed(FILE.as_bytes());
    let id = ["/orderId", "header:tenant"].map(|text| Source::parse(text).unwrap());
    assert_eq!(config.mapping.id, Id::Parts(id.to_vec()));
    assert_eq!(config.first().retry.longest(), Duration::from_secs(301));
    assert_eq!(config.retention, Some(Duration::from_hours(7 * 24)));
    let route = &config.mapping.routes[config.mapping.route(Some("order.created")).unwrap()];
    let statements: Vec<_> = route.statements.iter().map(|it| (it.at.line, it.parameters.clone())).collect();
    assert_eq!(statements, [(9, vec![1, 0]), (10, vec![0, 2])]);
    assert_eq!(route.parameters.iter().map(|it| it.is_optional).collect::<Vec<_>>(), [false, false, true]);
    assert!(config.mapping.route(None).is_err());
}

#[test]
fn confirmations_reach_the_subscription() {
    let plain = parsed(FILE.as_bytes()).subscriptions.remove(0);
    let with = |key: &str| parsed(format!("{key} = true\n{FILE}").as_bytes()).subscriptions.remove(0);
    assert_eq!(with("confirm_new_source"), plain.clone().confirm_new_source());
    assert_eq!(with("allow_other_readers"), plain.allow_other_readers());
}

#[test]
fn keys_are_ordered_with_failures_in_the_database_unless_the_file_opts_out() {
    use aftercommit::KeyOrder::{ByKey, Unordered, WithKeyless};

    for (lines, expected) in [
        ("", (ByKey, false, true, true)),
        ("failures = 'Database '\nordered = 'by_key'", (ByKey, false, true, true)),
        ("blocking_dead_letters = false", (ByKey, false, true, false)),
        ("ordered = true", (WithKeyless, false, true, true)),
        ("unordered = true", (Unordered, false, true, false)),
        ("ordered = false\nblocking_dead_letters = true", (Unordered, false, true, true)),
        ("blocking_keys = false", (Unordered, false, false, false)),
        ("failures = 'broker'", (Unordered, true, true, false)),
    ] {
        let read = parsed(format!("{lines}\n{FILE}").as_bytes()).subscriptions.remove(0);
        assert_eq!(
            (
                read.order(),
                read.has_failures_at_broker(),
                read.retry.blocks_keys(),
                read.retry.dead_letters_block()
            ),
            expected,
            "{lines}"
        );
    }
}

#[test]
fn keyless_messages_are_ordered_unless_only_lanes_is_set() {
    for (lines, expected) in [
        ("", true),
        ("lanes = 4", false),
        ("lanes = 16\nkey = '/orderId'", true),
        ("lanes = 16\nordered_keyless = true", true),
        ("ordered_keyless = false", false),
    ] {
        assert_eq!(parsed(format!("{lines}\n{FILE}").as_bytes()).ordered_keyless, expected, "{lines}");
    }
}

#[test]
fn sources_have_their_own_bindings_and_take_environment_variables() {
    let sources = "[{ name = '${CARGO_PKG_NAME}.a', bindings = ['${CARGO_PKG_NAME}/a.*'] }, 'b']";
    let config = parsed(FILE.replace("\"orders\"", sources).as_bytes());
    let read =
        Vec::from_iter(config.subscriptions.iter().map(|it| (it.source.as_str(), it.bindings.clone())));
    let name = std::env::var("CARGO_PKG_NAME").unwrap();
    assert_eq!(read, [(&*format!("{name}.a"), vec![Binding::new(&name, "a.*")]), ("b", vec![])]);
    assert!(config.subscriptions.iter().all(|it| it.retry.longest() == Duration::from_secs(301)));
}

#[test]
fn byte_order_mark_and_crlf_change_nothing() {
    let windows = format!("\u{feff}{}\r\n\r\n", FILE.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [windows.as_bytes(), &utf16] {
        assert_eq!(format!("{:?}", parsed(bytes)), format!("{:?}", parsed(FILE.as_bytes())));
    }
}

#[test]
fn error_names_file_line_and_key() {
    for (old, new, expected) in [
        (
            "source =",
            "sorce =",
            "stock.toml:2: sorce: unknown key; expected one of consumer, broker, previous_broker, topics",
        ),
        ("source = \"orders\"", "", "stock.toml:1: missing key `topics`; add, for example, topics = "),
        ("retention = \"7d\"", "former_id = 'orderId'", "stock.toml:5: former_id: expected \"native\""),
        (
            "id = [\"/orderId\", \"header:tenant\"]",
            "former_id = 'native'",
            "stock.toml:3: former_id: it is the current id",
        ),
        ("\"orders\"", "orders", "stock.toml:2: source: invalid TOML"),
        ("\"orders\"", "7", "stock.toml:2: source: expected a string in quotes, found integer"),
        ("\"/orderId\"", "\"orderId\"", "stock.toml:3: id: expected \"native\""),
        ("\"5m\"", "\n\"5 min\"", "stock.toml:5: retry: expected a whole number followed by"),
        (
            "\"7d\"",
            "\"1m\"",
            "stock.toml:5: retention: the inbox retention is not valid: 60s does not exceed",
        ),
        (
            "retention = \"7d\"",
            "failures = 'db'",
            "stock.toml:5: failures: expected \"database\" or \"broker\"",
        ),
        (
            "retention = \"7d\"",
            "blocking_dead_letters = true\nfailures = 'broker'",
            "stock.toml:5: blocking_dead_letters: only a dead letter in the database",
        ),
        (
            "retention = \"7d\"",
            "blocking_dead_letters = true\nblocking_keys = false\nfailures = 'database'",
            "stock.toml:5: blocking_dead_letters: it contradicts",
        ),
        ("\"orders\"", "[]", "stock.toml:2: source: expected at least one"),
        ("\"orders\"", "['a', 'a']", "stock.toml:2: source: a is listed twice"),
        ("\"orders\"", "['a', 'b']\nbindings = ['e/k']", "stock.toml:3: bindings: each source needs its own"),
        (
            "\"orders\"",
            "'${AFTERCOMMIT_UNSET}'",
            "stock.toml:2: source: the environment variable AFTERCOMMIT_UNSET is not set",
        ),
        ("retention = \"7d\"", "type = 'type'", "stock.toml:5: type: expected a JSON pointer"),
        ("retention = \"7d\"", "key = 'orderId'", "stock.toml:5: key: expected a JSON pointer"),
        (
            "retention = \"7d\"",
            "tombstone = 'order.created'\nkey = '/id'",
            "stock.toml:5: tombstone: a tombstone has no body, so `key` cannot read the field /id",
        ),
        (
            "retention = \"7d\"",
            "tombstone = 'd'",
            "stock.toml:5: tombstone: the config file has no table [on.\"d\"]",
        ),
        (
            "retention = \"7d\"",
            "[on.a]\nsql = []\nalso = 'order.created'",
            "stock.toml:9: on.\"order.created\": the event type",
        ),
        (
            "optional = true",
            "scale = 2",
            "stock.toml:13: on.\"order.created\".params.note.scale: only a connect_decimal",
        ),
        ("retention = \"7d\"", "lanes = 0", "stock.toml:5: lanes: expected 1 to 64"),
        (
            "\"order.created\"",
            "order.created",
            "stock.toml:7: on.order.created: an event type with a dot needs quotes",
        ),
        ("order.created", "order.*", "stock.toml:7: on.\"order.*\": event types are not patterns"),
        (":note", ":notes", "stock.toml:10: on.\"order.created\".sql: :notes is not declared"),
        (", :note", "", "stock.toml:13: on.\"order.created\".params.note: no statement uses :note"),
        (
            "qty.integer",
            "qty",
            "stock.toml:12: on.\"order.created\".params.qty: a parameter needs exactly one type",
        ),
        (
            "qty.integer",
            "qty.int",
            "stock.toml:12: on.\"order.created\".params.qty.int: unknown key; expected one of text",
        ),
        (
            "\"/qty\"",
            "\"qty\"",
            "stock.toml:12: on.\"order.created\".params.qty.integer: expected a JSON pointer",
        ),
    ] {
        let error =
            Config::parse("stock.toml", FILE.replace(old, new).as_bytes(), None).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn error_names_a_character_that_cannot_be_seen() {
    for (old, new, expected) in [
        ("source = ", "source =\u{a0}", "a no-break space (U+00A0)"),
        ("source", "\u{200b}source", "an invisible character (U+200B)"),
        ("\"orders\"", "\u{201c}orders\u{201d}", "a typographic quote (U+201C)"),
        ("UPDATE stock", "UPDATE \u{200b}stock", "an invisible character (U+200B)"),
    ] {
        let error =
            Config::parse("stock.toml", FILE.replace(old, new).as_bytes(), None).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    parsed(FILE.replace(":note)", "'\u{201c}a\u{a0}b\u{201d}' || :note)").as_bytes());
}

#[test]
fn no_error_or_debug_output_quotes_a_url() {
    let with = |line: &str| Config::parse("stock.toml", format!("{line}\n{FILE}").as_bytes(), None);
    let unclosed = with("broker = \"amqp://u:hunter2@h").unwrap_err().to_string();
    let config = with("broker = \"mqtt://u:hunter2@h\"").unwrap();
    let unknown = broker_url(None, Some(&config)).unwrap_err().to_string();
    for error in [unclosed, unknown] {
        assert!(error.starts_with("stock.toml:1: broker: ") && !error.contains("hunter2"), "{error}");
    }
    assert!(!format!("{config:?}").contains("hunter2"));
}

#[test]
fn rate_limit_is_a_number_per_second_or_a_rate() {
    let read =
        |value: &str| Config::parse("stock.toml", format!("rate_limit = {value}\n{FILE}").as_bytes(), None);
    for (value, messages, seconds) in
        [("50", 50, 1), ("'50'", 50, 1), ("'600/m'", 600, 60), ("'5 / 10s'", 5, 10)]
    {
        assert_eq!(read(value).unwrap().rate_limit, Some((messages, Duration::from_secs(seconds))));
    }
    for value in ["0", "-1", "0.5", "true", "'0/s'", "'1/h'", "'5/0s'", "'5/'", "'fast'", "99999999999"] {
        assert!(
            read(value).unwrap_err().to_string().starts_with("stock.toml:1: rate_limit: expected"),
            "{value}"
        );
    }
}

#[cfg(feature = "full")]
#[test]
fn documented_config_files_parse() {
    let mut files = crate::manual::blocks("toml");
    let manifests = ["[package]", "[dependencies]", "[dev-dependencies]"];
    files.retain(|(_, block)| !manifests.iter().any(|table| block.starts_with(table)));
    assert!(files.len() > 5, "found only {files:?}; has the notation changed?");
    for (page, block) in files {
        let error = Config::parse(&page, block.as_bytes(), None).err();
        assert_eq!(error.map(|error| error.to_string()), None, "{block}");
    }
}
