use std::io::Write as _;

use aftercommit_mapping::schema::Type;

use super::*;

const SCHEMA: &str = r#"{"type":"struct","name":"t.Value","fields":[{"field":"id","type":"int32","name":"io.debezium.time.Date","default":7},{"field":"n","type":"int32","optional":true,"default":7}]}"#;

fn wrapped(payload: &str) -> String {
    format!(r#"{{"schema":{SCHEMA},"payload":{payload}}}"#)
}

/// The second time, any schema is cached.
fn parse(message: &Message) -> Result<Event, String> {
    let parser = Parser::new(Decoder::new(1024));
    let [first, second] = [(); 2].map(|()| parser.parse(message));
    assert_eq!(format!("{first:?}"), format!("{second:?}"));
    second
}

fn event(body: &str) -> Event {
    parse(&Message::new(body.to_owned())).unwrap()
}

fn with_header(body: &'static str, name: &str, value: &'static str) -> Message {
    let mut message = Message::new(body);
    message.headers.append(name, value);
    message
}

fn row(fields: &[Field]) -> String {
    Vec::from_iter(fields.iter().map(|field| format!("{}={}", field.name, field.json))).join(" ")
}

#[test]
fn envelope_has_rows_time_and_position() {
    let body = r#"{"before":{"id":1},"after":{"id":1,"\u00e9":1.10},"op":"u","source":{"ts_ms":5,"lsn":9},"added":1}"#;
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(body.as_bytes()).unwrap();
    for update in [
        event(body),
        event(&format!(r#"{{"payload":{body}}}"#)),
        event(&Value::from(body).to_string()),
        parse(&Message::new(gzip.finish().unwrap())).unwrap(),
    ] {
        assert_eq!([row(&update.before), row(&update.after)], ["id=1", "id=1 é=1.10"]);
        assert_eq!(
            (update.operation, update.time, update.log_position),
            (Operation::Upsert, Some(5), Some((0, 9)))
        );
    }
    let truncate = event(r#"{"op":"t","source":{"file":"mysql-bin.000003","pos":154}}"#);
    assert_eq!((truncate.operation, truncate.log_position), (Operation::Truncate, Some((3, 154))));
    assert_eq!(event(r#"{"op":"m","message":{}}"#).operation, Operation::Other);
    assert_eq!(row(&event(r#"{"op":"c","after":"{\"id\":1}"}"#).after), "id=1");
}

#[test]
fn flattened_delete_is_recognised_in_every_mode() {
    for body in ["", "null", r#"{"schema":null,"payload":null}"#, &wrapped("null")] {
        assert_eq!(event(body).operation, Operation::Tombstone);
    }
    let marked = [r#""__deleted":"true""#, r#""__deleted":true"#, r#""__op":"d""#]
        .map(|mark| Message::new(wrapped(&format!(r#"{{"id":1,{mark}}}"#))));
    let headed = ["d", r#""d""#].map(|code| with_header(r#"{"id":1}"#, "__op", code));
    for delete in marked.iter().chain(&headed).map(|message| parse(message).unwrap()) {
        assert_eq!((delete.operation, &*row(&delete.before)), (Operation::Delete, "id=1"));
    }
    let update = event(r#"{"id":1,"__v":2,"__deleted":"false","__op":"u","__table":"t","__source_ts_ms":3}"#);
    assert_eq!(row(&update.after), "id=1 __v=2");
    assert_eq!(update.table.unwrap(), "t");
    assert_eq!(event(r#"{"id":1,"__source_db":"d","__source_table":"t"}"#).table.unwrap(), "d.t");
}

#[test]
fn columns_named_like_an_envelope_are_columns() {
    for (body, columns) in [
        (r#"{"id":1,"op":"d","before":null,"after":{"scale":0,"value":"AQ=="},"source":{"ts_ms":"1"}}"#, 5),
        (r#"{"op":"t","after":null,"source":"web"}"#, 3),
        (r#"{"schema":"public","payload":null}"#, 2),
        (r#"{"id":1,"schema":null,"payload":null}"#, 3),
        (r#"{"payload":"x"}"#, 1),
        (r#"{"ts_ms":1,"op":"d","before":"{}","after":null}"#, 4),
        (&wrapped(r#"{"op":"d","before":{}}"#), 2),
        (&wrapped(r#"{"schema":null,"payload":null}"#), 2),
    ] {
        let row = event(body);
        assert_eq!((row.operation, row.after.len()), (Operation::Upsert, columns), "{body}");
    }
}

#[test]
fn other_bodies_are_refused_with_the_reason() {
    for (body, reason) in [
        ("{", "not JSON"),
        ("\0\0\0\0\x01\x02", "`schema_registry`"),
        ("[1]", "not a JSON object"),
        ("{}", "no fields"),
        (r#"{"op":"x","after":{"id":1}}"#, "\"x\" is unknown"),
        (r#"{"op":"u","before":{"id":1}}"#, "without `after`"),
        (r#"{"op":"u","after":1,"source":{}}"#, "`after` is not a row"),
        (r#"{"ddl":"","source":{"ts_ms":1}}"#, "no `op`"),
    ] {
        let error = parse(&Message::new(body)).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn key_is_a_row_a_scalar_or_unreadable() {
    let key = |key: &str| parse(&Message::new("").with_key(key.to_owned())).unwrap().key.map(|key| row(&key));
    for (text, fields) in [("", ""), ("7", "=7"), ("a b", r#"="a b""#), (r#"{"a":1,"b":2}"#, "a=1 b=2")] {
        assert_eq!(key(text).unwrap(), fields);
    }
    for text in ["Struct{id=1}", "{id=1}", "\0\0\0\x07"] {
        assert!(key(text).unwrap_err().contains("key.converter"));
    }
}

#[test]
fn other_key_has_the_types_of_the_key() {
    let message = with_header("", "__debezium.newkey", r#"{"id":2}"#).with_key(wrapped(r#"{"id":1}"#));
    let other = parse(&message).unwrap().other_key;
    assert_eq!((&*row(&other), other[0].schema.as_ref().unwrap().value_type), ("id=2", Type::Date));
}

#[test]
fn only_an_optional_default_may_be_a_replaced_null() {
    let replaced = |row| Vec::from_iter(event(&wrapped(row)).after.iter().map(Field::may_be_replaced_null));
    assert_eq!(replaced(r#"{"id":7,"n":7}"#), [false, true]);
    assert_eq!(replaced(r#"{"id":7,"n":8}"#), [false, false]);
}
