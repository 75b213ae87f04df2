//! The type of a value without a schema: what Debezium writes for a column like the copy's, unless the value makes that doubtful.

use aftercommit_diagnostics::DatabaseKind;
use aftercommit_mapping::guess::{MILLIS_PER_DAY, shows_unit};
use aftercommit_mapping::json::object::{Object, text};
use aftercommit_mapping::schema::{Temporal, Type};

use super::{Context, base64, number, temporal};
use crate::table::Kind;

const EPOCHS: [(u8, &str); 3] = [(3, "epoch_millis"), (6, "epoch_micros"), (9, "epoch_nanos")];

/// What the value could be, and the likeliest entry for `types`.
struct Doubt(&'static str, &'static str);

/// What the JSON alone shows. An hstore's values are strings, so none of them is a number.
pub(super) fn by_shape(json: &str) -> Type {
    match json.as_bytes().first() {
        Some(b'"' | b'n') => Type::String,
        Some(b't' | b'f') => Type::Boolean,
        Some(b'[') => Type::Array,
        Some(b'{') => match Object::parse(json) {
            Ok(object) if object.members.len() == 2 && object.number::<i32>("scale").is_some() => {
                Type::Decimal(None)
            }
            _ => Type::Map,
        },
        _ if json.parse::<i64>().is_ok() => Type::Integer,
        _ => Type::Number,
    }
}

impl Context<'_> {
    pub(super) fn infer(&self, json: &str) -> Result<Type, String> {
        let kind = self.column.kind;
        let inferred = match by_shape(json) {
            Type::String => self.of_string(&text(json).unwrap_or_default()),
            Type::Integer | Type::Number => self.of_number(json),
            Type::Array if matches!(self.column.type_name(), "vector" | "halfvec") => Ok(Type::Vector),
            Type::Map => Ok(match (self.temporal(), self.column.type_name()) {
                (Some(temporal), _) => Type::Structured(temporal),
                (_, "sparsevec") => Type::SparseVector,
                (_, name) if name != "hstore" && matches!(kind, Kind::Other | Kind::Bytes) => Type::Geometry,
                _ => Type::Map,
            }),
            shape => Ok(shape),
        };
        inferred.map_err(|Doubt(readings, likeliest)| {
            let fix = self.fix(likeliest);
            format!("the event has no schema, and the value could be {readings}; check the original column, then {fix}, or the type that applies")
        })
    }

    fn temporal(&self) -> Option<Temporal> {
        match self.column.kind {
            Kind::Date => Some(Temporal::Date),
            Kind::Timestamp { .. } => Some(Temporal::Timestamp),
            Kind::Instant { .. } => Some(Temporal::Instant),
            Kind::Interval => Some(Temporal::Interval),
            Kind::Other if self.column.type_name() == "time" => Some(Temporal::ZonedTime),
            Kind::Time { .. } => Some(Temporal::Time),
            _ => None,
        }
    }

    fn of_string(&self, text: &str) -> Result<Type, Doubt> {
        let is_hex = || text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        match self.column.kind {
            // The default of the connector's `money.fraction.digits`.
            Kind::Decimal { .. } if self.column.type_name() == "money" => decimal(text, Some(2)),
            // SQLite does not enforce a declared scale or precision, but it still describes the original.
            Kind::Decimal { scale } => {
                let modifiers = &self.column.modifiers;
                decimal(text, scale.or(modifiers.first().map(|_| modifiers.get(1).copied().unwrap_or(0))))
            }
            Kind::Integer | Kind::Float | Kind::Double => decimal(text, None),
            Kind::Bytes if !text.is_empty() && is_hex() => Err(Doubt("hex or base64", "hex")),
            Kind::Bytes => Ok(Type::Base64),
            Kind::Bits { .. } => Ok(Type::Bits(None)),
            _ if self.column.type_name() == "hstore" => Ok(Type::Json),
            _ => Ok(self.temporal().map_or(Type::Text, Type::Iso)),
        }
    }

    fn of_number(&self, json: &str) -> Result<Type, Doubt> {
        let unit = |digits: Option<u8>| {
            if digits.or(self.column.size()).is_some_and(|digits| digits <= 3) { 3 } else { 6 }
        };
        match self.column.kind {
            Kind::Float => Ok(Type::Float),
            Kind::Double => Ok(Type::Double),
            Kind::Date => Ok(Type::Date),
            Kind::Interval => Ok(Type::Duration(6)),
            Kind::Timestamp { digits } | Kind::Instant { digits } => epoch(json, unit(digits)),
            Kind::Time { digits } => {
                let is_from_mysql = self.field.is_from_mysql.unwrap_or(self.database == DatabaseKind::MySql);
                // MySQL's connector writes every TIME in microseconds, and that type holds up to 35 days.
                if is_from_mysql { time(json, 6, 35.0) } else { time(json, unit(digits), 1.0) }
            }
            // A plain-text key only looks like a number.
            Kind::Text if self.field.name.is_empty() => Ok(Type::Text),
            Kind::Text if !self.field.json.starts_with('[') => {
                Err(Doubt("a number, or a date or time such as epoch_days or epoch_micros", "decimal"))
            }
            _ => Ok(Type::Number),
        }
    }
}

/// `decimal.handling.mode=string` writes no exponent, and writes a point whenever the scale is positive.
fn decimal(text: &str, scale: Option<i32>) -> Result<Type, Doubt> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    let is_number = text == "Infinity" || (text.starts_with('-') && number(text).is_some());
    match scale {
        _ if is_number || base64(text).is_none() => Ok(Type::Number),
        None | Some(..=0) if is_digits => {
            Err(Doubt("a decimal in digits, or a connect_decimal(SCALE) in base64", "decimal"))
        }
        None => Err(Doubt("a decimal of any scale", "connect_decimal(SCALE)")),
        Some(_) => Ok(Type::Decimal(scale)),
    }
}

fn epoch(json: &str, unit: u8) -> Result<Type, Doubt> {
    let count = json.parse::<f64>().unwrap_or(f64::NAN);
    // No connector writes seconds, so milliseconds near 1970 are not in doubt.
    let is_plausible = count == 0.0 || shows_unit(count, unit) || (unit == 3 && count.abs() < 1e12);
    if is_plausible || temporal::is_infinite(json, unit) {
        return Ok(Type::Timestamp(unit));
    }
    let shown = EPOCHS.iter().find(|(digits, _)| shows_unit(count, *digits));
    let likeliest = shown.unwrap_or(&EPOCHS[usize::from(unit > 3)]).1;
    Err(Doubt("in epoch_millis, epoch_micros or epoch_nanos", likeliest))
}

fn time(json: &str, unit: u8, max_days: f64) -> Result<Type, Doubt> {
    let (shown, name) = match json.parse::<f64>().unwrap_or(f64::NAN) {
        0.0 => return Ok(Type::Time(unit)),
        0.0..=MILLIS_PER_DAY => (3, "time_millis"),
        count if count <= MILLIS_PER_DAY * 1e3 * max_days => (6, "time_micros"),
        _ => (9, "time_nanos"),
    };
    if shown == unit {
        Ok(Type::Time(unit))
    } else {
        Err(Doubt("in time_millis, time_micros or time_nanos", name))
    }
}
