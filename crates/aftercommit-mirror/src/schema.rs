//! The names of types: those in the config's `types`, and those of the columns that hold them.

use aftercommit_diagnostics::DatabaseKind;
use aftercommit_mapping::parameter::MAX_SCALE;
use aftercommit_mapping::schema::Temporal;

pub(crate) use aftercommit_mapping::schema::Type;

const NAMES: [(&str, Type); 17] = [
    ("text", Type::Text),
    ("integer", Type::Integer),
    ("decimal", Type::Number),
    ("json", Type::Json),
    ("base64", Type::Base64),
    ("hex", Type::Hex),
    ("bits", Type::Bits(None)),
    ("epoch_days", Type::Date),
    ("epoch_seconds", Type::Timestamp(0)),
    ("epoch_millis", Type::Timestamp(3)),
    ("epoch_micros", Type::Timestamp(6)),
    ("epoch_nanos", Type::Timestamp(9)),
    ("rfc3339", Type::Iso(Temporal::Instant)),
    ("time_millis", Type::Time(3)),
    ("time_micros", Type::Time(6)),
    ("time_nanos", Type::Time(9)),
    ("interval_micros", Type::Duration(6)),
];

/// Reads a value of `types`.
///
/// # Errors
///
/// If no type has that name.
pub fn parse_type(text: &str) -> Result<Type, String> {
    let scale = text.strip_prefix("connect_decimal(").and_then(|it| it.strip_suffix(')')?.parse().ok());
    if scale.is_some_and(|scale| (-MAX_SCALE..=MAX_SCALE).contains(&scale)) {
        return Ok(Type::Decimal(scale));
    }
    NAMES.iter().find(|(name, _)| *name == text).map(|(_, named)| *named).ok_or_else(|| {
        let names = NAMES.map(|(name, _)| name).join(", ");
        format!(
            "{text:?} is not a type; use {names}, or connect_decimal with the scale, as in connect_decimal(2)"
        )
    })
}

/// A column type that holds such values.
pub(super) fn sql_type(value_type: Type, database: DatabaseKind) -> String {
    let [postgres, mysql, sqlite] = match value_type {
        Type::Decimal(Some(scale @ 0..=30)) if database == DatabaseKind::MySql => {
            return format!("DECIMAL(65,{scale})");
        }
        Type::Bits(Some(bits)) if database == DatabaseKind::Postgres => return format!("bit({bits})"),
        Type::Bits(Some(bits @ ..=64)) if database == DatabaseKind::MySql => {
            return format!("BIT({bits})");
        }
        Type::Boolean => ["boolean", "BOOLEAN", "BOOLEAN"],
        Type::Integer => ["bigint", "BIGINT", "INTEGER"],
        Type::Float => ["real", "FLOAT", "REAL"],
        Type::Double => ["double precision", "DOUBLE", "REAL"],
        Type::Number | Type::Decimal(_) => ["numeric", "DECIMAL(65,30)", "TEXT"],
        Type::Uuid => ["uuid", "CHAR(36)", "TEXT"],
        Type::Base64 | Type::Hex => ["bytea", "LONGBLOB", "BLOB"],
        Type::Date => ["date", "DATE", "TEXT"],
        Type::Time(_) => ["time", "TIME(6)", "TEXT"],
        Type::Timestamp(_) => ["timestamp", "DATETIME(6)", "TEXT"],
        Type::Instant(_) => ["timestamptz", "DATETIME(6)", "TEXT"],
        Type::Duration(_) => ["interval", "BIGINT", "INTEGER"],
        Type::Iso(temporal) | Type::Structured(temporal) => match temporal {
            Temporal::Date => return sql_type(Type::Date, database),
            Temporal::Time => return sql_type(Type::Time(6), database),
            Temporal::Timestamp => return sql_type(Type::Timestamp(6), database),
            Temporal::Instant => return sql_type(Type::Instant(6), database),
            Temporal::ZonedTime => ["timetz", "TEXT", "TEXT"],
            Temporal::Interval => ["interval", "TEXT", "TEXT"],
        },
        Type::Json | Type::Geometry | Type::Vector | Type::Array | Type::Map | Type::Struct => {
            ["jsonb", "JSON", "TEXT"]
        }
        Type::Any | Type::Unknown | Type::String | Type::Text | Type::Bits(_) | Type::SparseVector => {
            ["text", "LONGTEXT", "TEXT"]
        }
    };
    match database {
        DatabaseKind::Postgres => postgres.to_owned(),
        DatabaseKind::MySql => mysql.to_owned(),
        _ => sqlite.to_owned(),
    }
}
