//! The names of types: those in the config's `types`, and those of the columns that hold them.

use aftercommit_diagnostics::DatabaseKind;

use crate::config::parameter::MAX_SCALE;
use crate::mapping::schema::Temporal;
pub(crate) use crate::mapping::schema::Type;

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

impl Type {
    /// Reads a value of `types`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let scale = text.strip_prefix("connect_decimal(").and_then(|it| it.strip_suffix(')')?.parse().ok());
        if scale.is_some_and(|scale| (-MAX_SCALE..=MAX_SCALE).contains(&scale)) {
            return Ok(Self::Decimal(scale));
        }
        NAMES.iter().find(|(name, _)| *name == text).map(|(_, named)| *named).ok_or_else(|| {
            let names = NAMES.map(|(name, _)| name).join(", ");
            format!("{text:?} is not a type; use {names}, or connect_decimal with the scale, as in connect_decimal(2)")
        })
    }

    /// A column type that holds such values.
    pub(super) fn sql(self, database: DatabaseKind) -> String {
        let [postgres, mysql, sqlite] = match self {
            Self::Decimal(Some(scale @ 0..=30)) if database == DatabaseKind::MySql => {
                return format!("DECIMAL(65,{scale})");
            }
            Self::Bits(Some(bits)) if database == DatabaseKind::Postgres => return format!("bit({bits})"),
            Self::Bits(Some(bits @ ..=64)) if database == DatabaseKind::MySql => {
                return format!("BIT({bits})");
            }
            Self::Boolean => ["boolean", "BOOLEAN", "BOOLEAN"],
            Self::Integer => ["bigint", "BIGINT", "INTEGER"],
            Self::Float => ["real", "FLOAT", "REAL"],
            Self::Double => ["double precision", "DOUBLE", "REAL"],
            Self::Number | Self::Decimal(_) => ["numeric", "DECIMAL(65,30)", "TEXT"],
            Self::Uuid => ["uuid", "CHAR(36)", "TEXT"],
            Self::Base64 | Self::Hex => ["bytea", "LONGBLOB", "BLOB"],
            Self::Date => ["date", "DATE", "TEXT"],
            Self::Time(_) => ["time", "TIME(6)", "TEXT"],
            Self::Timestamp(_) => ["timestamp", "DATETIME(6)", "TEXT"],
            Self::Instant(_) => ["timestamptz", "DATETIME(6)", "TEXT"],
            Self::Duration(_) => ["interval", "BIGINT", "INTEGER"],
            Self::Iso(temporal) | Self::Structured(temporal) => match temporal {
                Temporal::Date => return Self::Date.sql(database),
                Temporal::Time => return Self::Time(6).sql(database),
                Temporal::Timestamp => return Self::Timestamp(6).sql(database),
                Temporal::Instant => return Self::Instant(6).sql(database),
                Temporal::ZonedTime => ["timetz", "TEXT", "TEXT"],
                Temporal::Interval => ["interval", "TEXT", "TEXT"],
            },
            Self::Json | Self::Geometry | Self::Vector | Self::Array | Self::Map | Self::Struct => {
                ["jsonb", "JSON", "TEXT"]
            }
            Self::Any | Self::Unknown | Self::String | Self::Text | Self::Bits(_) | Self::SparseVector => {
                ["text", "LONGTEXT", "TEXT"]
            }
        };
        match database {
            DatabaseKind::Postgres => postgres.to_owned(),
            DatabaseKind::MySql => mysql.to_owned(),
            _ => sqlite.to_owned(),
        }
    }
}
