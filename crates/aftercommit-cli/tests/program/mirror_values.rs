//! A mirror stores each value exactly, or names the fix.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use test_servers::services::mysql::Flavor;

use crate::job::Job;
use crate::service::query;

/// A column's type, its entry in `types` if any, the field's JSON, and the same value in SQL.
type Case = [&'static str; 4];

const EVERYWHERE: &[Case] = &[
    ["boolean", "", "true", "true"],
    ["bigint", "", "-9223372036854775807", "-9223372036854775807"],
    ["decimal(12,2)", "decimal", "19.9900", "19.99"],
    ["double precision", "", "0.30000000000000004", "0.30000000000000004e0"],
    ["varchar(9)", "", r#""é😀'\"? ""#, r#"'é😀''"? '"#],
    ["text", "", r#""007""#, "'007'"],
    ["text", "", r#""""#, "''"],
    ["text", "", r#""null""#, "'null'"],
    ["text", "decimal", "12345678901234567890.10", "'12345678901234567890.10'"],
    ["json", "", r#"[1,null,"é"]"#, r#"'[1,null,"é"]'"#],
    ["date", "", "-165", "'1969-07-20'"],
    ["time(6)", "time_micros", "86399999999", "'23:59:59.999999'"],
];

const POSTGRES: &[Case] = &[
    ["real", "", "16777216", "16777216"],
    ["numeric", "decimal", "-0.000100", "-0.000100"],
    ["numeric(5,2)", "decimal", r#""NAN""#, "'NaN'"],
    ["float8[]", "", r#"["-Infinity",-0.0,5e-324]"#, "'{-Infinity,-0,5e-324}'"],
    ["money[]", "decimal", "[1234.5]", "ARRAY[1234.5]"],
    ["char(3)[]", "", r#"["ab ",null,"\\\","]"#, r#"ARRAY['ab', NULL, '\",']"#],
    ["codes", "", r#"["abc"]"#, "'{abc}'"],
    ["int[]", "", "[[1,2],[3,4]]", "'{{1,2},{3,4}}'"],
    ["bytea[]", "base64", r#"["AP8=",""]"#, r"ARRAY['\x00ff', '']::bytea[]"],
    ["bit(10)", "", r#""BQE=""#, "'0100000101'"],
    ["date[]", "", "[-719163,3000000]", "'{0001-12-31 BC,10183-09-21}'"],
    ["timestamp", "epoch_micros", "-62135596800000001", "'0001-12-31 23:59:59.999999 BC'"],
    ["timestamptz", "", r#""2026-03-04T00:30:00.123456Z""#, "'2026-03-04 00:30:00.123456+00'"],
    ["timestamptz", "", r#""-infinity""#, "'-infinity'"],
    ["timetz", "", r#""10:00:00.5Z""#, "'10:00:00.5+00'"],
    ["interval", "", "-90000000001", "'-1 day -01:00:00.000001'"],
    ["interval", "", r#""P1Y-2M3DT-4H0M0S""#, "'+10 months +3 days -04:00'"],
    ["int4range", "", r#""[1,5)""#, "'[1,5)'"],
    ["inet", "", r#""10.0.0.1""#, "'10.0.0.1'"],
    ["xml", "", r#""<a/>""#, "'<a/>'"],
];

const MYSQL: &[Case] = &[
    ["bigint unsigned", "", "18446744073709551615", "18446744073709551615"],
    ["decimal(65,30)", "decimal", "0.123456789012345678901234567891", "0.123456789012345678901234567891"],
    ["float", "", "3.4028235e38", "3.4028234663852886e38"],
    ["float(7,2)", "", "19.99", "19.99"],
    // As MySQL stores them, and its connector publishes them.
    ["float(10,6)", "decimal", "122.12345886230469", "122.123456"],
    ["double(7,2)", "", "-0.010000000000000009", "-0.01"],
    ["double", "", "-1.2345678901234568e-300", "-1.2345678901234568e-300"],
    ["year", "", "0", "0"],
    ["bit(1)", "", "false", "0"],
    ["bit(64)", "", r#""/v////////8=""#, "18446744073709551614"],
    ["enum('2','1')", "", r#""1""#, "'1'"],
    ["enum('a','it''s, é')", "", r#""it's, é""#, "2"],
    ["set('a','b','c')", "", r#""a,c""#, "5"],
    ["char(3) CHARACTER SET latin1", "", r#""é""#, "'é'"],
    ["binary(2)", "base64", r#""/wA=""#, "x'ff00'"],
    ["blob", "base64", r#""""#, "''"],
    ["point", "hex", r#""000000000101000000000000000000f03f0000000000000040""#, "point(1, 2)"],
    ["time(1)", "time_micros", "-3020398500000", "'-838:59:58.5'"],
    ["datetime(6)", "epoch_micros", "1792895400000123", "'2026-10-25 02:30:00.000123'"],
    ["timestamp(3) NULL ON UPDATE now(3)", "", r#""2026-10-25T02:30:00.5Z""#, "from_unixtime(1792895400.5)"],
];

const SQLITE: &[Case] = &[
    ["real", "", r#""Infinity""#, "9e999"],
    ["numeric", "decimal", "9007199254740993.0", "9007199254740993"],
    ["blob", "base64", r#""AP8=""#, "x'00ff'"],
    ["blob", "base64", r#""""#, "x''"],
    ["", "", r#""007""#, "'007'"],
    ["", "", r#""\\x00""#, r"'\x00'"],
    ["", "", r#""'""#, "''''"],
    ["", "", "1.5", "1.5"],
    ["date", "", r#""infinity""#, "'infinity'"],
    ["datetime", "epoch_micros", "1792895400000123", "'2026-10-25T02:30:00.000123'"],
];

fn event(op: &str, before: &str, after: &str) -> String {
    format!(r#"{{"op":"{op}","before":{before},"after":{after},"source":{{}}}}"#)
}

/// Row 0 is inserted, 1 is updated, and 3 has only the values that were read from 2. Each must equal row 9, which SQL wrote.
fn values_are_exact(url: Option<String>, id: &str, own: &[Case], comparable: &str) {
    let cases = [EVERYWHERE, own].concat();
    let each = |text: &dyn Fn(usize, &Case) -> String| {
        String::from_iter(cases.iter().enumerate().map(|(n, case)| text(n, case)))
    };
    let (columns, literals) =
        (each(&|n, it| format!(", c{n} {}", it[0])), each(&|_, it| format!(", {}", it[3])));
    let types =
        each(&|n, it| if it[1].is_empty() { String::new() } else { format!("types.c{n} = '{}'\n", it[1]) });
    let schema = format!(
        "CREATE TABLE t (id {id} PRIMARY KEY{columns}); INSERT INTO t VALUES (9{literals}); INSERT INTO t (id) VALUES (1)"
    );
    let job = Job::new(url, &schema, &format!("mirror = 't'\n{types}"));
    let row = |id: u8, all: Option<&str>| {
        format!(r#"{{"id":{id}{}}}"#, each(&|n, it| format!(r#","c{n}":{}"#, all.unwrap_or(it[2]))))
    };
    let moved = event("u", r#"{"id":2}"#, &row(3, Some(r#""__debezium_unavailable_value""#)));
    let written = [row(0, None), row(1, None), row(2, None), row(4, Some("null"))];
    job.publish(written.iter().map(|row| event("c", "null", row)).chain([moved]), &[]);
    let mut mirror = job.start(&[]);
    mirror.until("all rows", |_| {
        job.rows("SELECT CAST(id AS text) FROM t ORDER BY 1") == ["0", "1", "3", "4", "9"]
    });
    mirror.stop();
    let differences = each(&|n, _| {
        format!(
            "SELECT 'c{n} of row ' || a.id FROM t AS a, t AS b WHERE b.id = 9 AND \
             CASE a.id WHEN 4 THEN a.c{n} IS NULL ELSE a.c{n}{comparable} = b.c{n}{comparable} END IS NOT TRUE;"
        )
    });
    assert_eq!(job.rows(&differences), [""; 0]);

    let tried = job.try_samples(&event("c", "null", r#"{"id":5,"c2":0.12345678901234567891}"#)).expect(1);
    tried.assert_prints(&["the field c2 does not fit", "or exclude the field"]);
}

/// Debezium's events of a table in PostgreSQL.
fn original_from_postgres_fits(url: Option<String>, decimal: &str) {
    let columns = [
        ["price", "decimal(12,2)", "12.5"],
        ["amount", decimal, "'1234567890123456789012.123456789012345678'"],
        ["at", "datetime(6)", "'2026-03-29T00:30:00.123456'"],
        ["local", "datetime(6)", "'2026-10-25T02:30:00.000123'"],
        ["local3", "datetime(3)", "'2026-01-01T10:00:00.123'"],
        ["day", "date", "'1969-07-20'"],
        ["clock", "time(6)", "'23:59:59.999999'"],
        ["clock0", "time", "'10:30:00'"],
        ["took", "bigint", "14706789000"],
        ["uid", "char(36)", "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"],
        ["doc", "text", r#"'{"a": [1, 2.50], "b": "é"}'"#],
        ["raw", "blob", "x'00ff10'"],
        ["tags", "text", r#"'["a","b c",null,"d,' || char(92) || '"e"]'"#],
        ["nums", "text", "'[1,2,null]'"],
        ["state", "varchar(4)", "'paid'"],
        ["note", "text", "'Zoë 😀 ' || char(92) || ' ''q'''"],
        ["flag", "boolean", "true"],
        ["r", "double", "0.1"],
        ["d", "text", "'1e-300'"],
        ["big", "bigint", "9223372036854775807"],
        ["code", "varchar(3)", "'ab '"],
        ["ip", "text", "'10.0.0.1/24'"],
    ];
    let definitions = columns.map(|[name, data_type, _]| format!("{name} {data_type}")).join(", ");
    let job = Job::new(url, &format!("CREATE TABLE t (id int PRIMARY KEY, {definitions})"), "mirror = 't'");
    let capture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/mirror/captures/ordinary.jsonl");
    let lines: Vec<Value> =
        fs::read_to_string(capture).unwrap().lines().map(|it| it.parse().unwrap()).collect();
    let events = lines[1..].iter().filter_map(|line| {
        let schema = &lines[0]["schemas"][usize::try_from(line[1]["schema"].as_u64()?).unwrap()];
        Some(json!({ "schema": schema, "payload": line[1]["payload"] }).to_string())
    });
    job.publish(events.chain([event("c", "null", r#"{"id":99}"#)]), &[]);
    let mut mirror = job.start(&[]);
    let ids = ["1", "2", "30", "5", "6", "99"];
    mirror.until("all rows", |_| job.rows("SELECT CAST(id AS text) FROM t ORDER BY 1") == ids);
    mirror.stop();
    let differences = columns.map(|[name, _, value]| {
        format!("SELECT '{name}' FROM t WHERE id IN (6, 30) AND ({name} = {value}) IS NOT TRUE;")
    });
    assert_eq!(job.rows(&differences.concat()), [""; 0]);
}

#[test]
fn values_are_exact_on_postgres() {
    let database = crate::database::Database::new();
    // PostgreSQL reads this zone's abbreviation as Israel's.
    let settings = ["timezone = 'Asia/Kolkata'", "DateStyle = SQL, DMY", "IntervalStyle = sql_standard"];
    let settings = settings.map(|it| format!("ALTER DATABASE {} SET {it};", database.name())).concat();
    query(
        &database.url(),
        &format!("{settings} CREATE DOMAIN code AS varchar(3); CREATE DOMAIN codes AS code[]"),
    );
    values_are_exact(Some(database.url()), "int", POSTGRES, "::text");
}

#[test]
fn limits_of_nested_domains_apply_on_postgres() {
    let database = crate::database::Database::new();
    let schema = "CREATE DOMAIN price AS numeric(5,2); CREATE DOMAIN prices AS price[]; CREATE DOMAIN code AS varchar(3); \
        CREATE TABLE t (id int PRIMARY KEY, a prices, b code, c money)";
    let job = Job::new(Some(database.url()), schema, "mirror = 't'");
    for field in [r#""a":[0.125]"#, r#""b":"abcd""#, r#""c":0.125"#] {
        let tried = job.try_samples(&event("c", "null", &format!(r#"{{"id":1,{field}}}"#))).expect(1);
        tried.assert_prints(&["widen the column"]);
    }
}

/// As Debezium writes `numeric(5,-2)` in its default mode, and an array of a domain.
#[test]
fn negative_scales_and_arrays_of_domains_are_copied_on_postgres() {
    let database = crate::database::Database::new();
    let schema = "CREATE DOMAIN code AS text; CREATE TABLE t (id int PRIMARY KEY, hundreds numeric(5,-2), codes code[])";
    let job = Job::new(Some(database.url()), schema, "mirror = 't'");
    let unscaled = (num_bigint::BigInt::from(10).pow(2046) * 1200_u32).to_signed_bytes_be();
    let fields = json!([
        {"field": "hundreds", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2046"}},
        {"field": "codes", "type": "array", "items": {"type": "bytes"}},
    ]);
    let row = json!({"id": 1, "hundreds": BASE64_STANDARD.encode(unscaled), "codes": [BASE64_STANDARD.encode("é")]});
    let sample = json!({"schema": {"type": "struct", "fields": fields}, "payload": row});
    let tried = job.try_samples(&sample.to_string()).expect(0);
    tried.assert_prints(&["hundreds = '1200'", r#"codes = '{"é"}'"#]);
}

#[test]
fn values_are_exact_on_sqlite() {
    values_are_exact(None, "integer", SQLITE, "");
    original_from_postgres_fits(None, "text");
}

fn on_server(flavor: Flavor) {
    let [own, other] = [flavor; 2].map(crate::mysql::Database::new);
    values_are_exact(Some(format!("{}?timezone=-05:00", own.url())), "int AUTO_INCREMENT", MYSQL, "");
    original_from_postgres_fits(Some(other.url()), "decimal(40,18)");
}

#[test]
fn values_are_exact_on_mysql() {
    on_server(Flavor::MySql);
}

#[test]
fn values_are_exact_on_mariadb() {
    on_server(Flavor::MariaDb);
}

#[test]
fn number_that_mysqls_json_parser_changes_is_refused() {
    let database = crate::mysql::Database::new(Flavor::MySql);
    let job = Job::new(Some(database.url()), "CREATE TABLE t (id int PRIMARY KEY, doc json)", "mirror = 't'");
    // Each is in MySQL's own notation. Which of them change depends on its version.
    for number in [
        "0.1",
        "0.30000000000000004",
        "0.9999999999999999",
        "0.12345678901234567891",
        "1000000000000000.2",
        "18446744073709551615",
        "1.5e300",
        "3e-30",
    ] {
        let is_changed = job.rows(&format!("SELECT concat(CAST('{number}' AS json))")) != [number];
        let row = json!({"id": 1, "doc": format!(r#"{{"\\": ["0.9999999999999999", true, {number}]}}"#)});
        let tried = job.try_samples(&event("c", "null", &row.to_string())).expect(is_changed.into());
        assert_eq!(tried.out.contains("would change a number in `doc`"), is_changed, "{number}");
    }
}
