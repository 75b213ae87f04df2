//! Epoch times, and the decimals, dates and bytes of Kafka Connect and Debezium.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use num_bigint::BigInt;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::reader::{Found, scaled};
use super::value::Value;
use crate::parameter::{Encoding, MAX_SCALE};

/// A day in nanoseconds.
pub const NANOS_PER_DAY: i128 = 86_400 * 1_000_000_000;

/// More than a `numeric` with a declared precision holds. Printing takes quadratic time.
const MAX_DECIMAL_BYTES: usize = 4096;

pub(super) const fn expected(encoding: Encoding) -> &'static str {
    match encoding {
        Encoding::Epoch(_) => "a time from the year 1 to 9999 in the parameter's unit since 1970",
        Encoding::EpochDays => "a date from the year 1 to 9999 in days since 1970",
        Encoding::Rfc3339 => "a time from the year 1 to 9999 with an offset, such as 2026-04-03T10:00:00Z",
        Encoding::TimeOfDay(_) => "a time of day in the parameter's unit since midnight",
        Encoding::ConnectDecimal { scale: Some(_) } => "a Kafka Connect decimal",
        Encoding::ConnectDecimal { scale: None } => {
            "a decimal that has its own scale; set the parameter's `scale`"
        }
        Encoding::Base64 => "base64",
    }
}

/// Times become ISO 8601 text in UTC, whose meaning no setting changes.
pub(super) fn decode(found: &Found<'_>, encoding: Encoding) -> Option<Value> {
    let text = match encoding {
        Encoding::Base64 => return Some(Value::Bytes(Some(BASE64_STANDARD.decode(found.bytes()?).ok()?))),
        Encoding::ConnectDecimal { scale } => decimal(found, scale)?,
        Encoding::Epoch(digits) => timestamp(nanoseconds(&found.text()?, digits)?)?,
        Encoding::EpochDays => timestamp(i128::from(found.text()?.parse::<i32>().ok()?) * NANOS_PER_DAY)?
            .split_once('T')?
            .0
            .to_owned(),
        Encoding::Rfc3339 => timestamp(time_with_offset(&found.text()?)?.unix_timestamp_nanos())?,
        Encoding::TimeOfDay(digits) => match nanoseconds(&found.text()?, digits)? {
            NANOS_PER_DAY => "24:00:00".to_owned(),
            nanos @ 0..NANOS_PER_DAY => timestamp(nanos)?.split(['T', 'Z']).nth(1)?.to_owned(),
            _ => return None,
        },
    };
    Some(Value::Text(Some(text)))
}

/// Parses RFC 3339, also with the offsets `+0100` and `+01` that strftime, Java and PostgreSQL write.
#[must_use]
pub fn time_with_offset(text: &str) -> Option<OffsetDateTime> {
    let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
    parse(text).or_else(|| {
        let (time, offset) = text.split_at(text.rfind(['+', '-'])?);
        let (hours, minutes) = offset.split_at_checked(3)?;
        let minutes = if minutes.is_empty() { "00" } else { minutes.trim_start_matches(':') };
        parse(&format!("{}{hours}:{minutes}", time.trim_end()))
    })
}

/// `number` may have a fraction, as Python's `time.time()` has.
#[must_use]
pub fn nanoseconds(number: &str, unit_digits: u8) -> Option<i128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_number =
        whole.ends_with(|last: char| last.is_ascii_digit()) && fraction.bytes().all(|it| it.is_ascii_digit());
    let width = usize::from(9 - unit_digits);
    is_number.then(|| format!("{whole}{fraction:0<width$.width$}").parse().ok())?
}

fn timestamp(nanos: i128) -> Option<String> {
    OffsetDateTime::from_unix_timestamp_nanos(nanos).ok().filter(|at| at.year() >= 1)?.format(&Rfc3339).ok()
}

/// The digits of a Kafka Connect decimal, from its JSON text.
#[must_use]
pub fn connect_decimal(json: &str, scale: Option<i32>) -> Option<String> {
    decimal(&Found::Json(json.into()), scale)
}

/// Avro and `decimal.format=NUMERIC` give a number, and Debezium's VariableScaleDecimal an object.
fn decimal(found: &Found<'_>, scale: Option<i32>) -> Option<String> {
    if found.is_number() {
        return found.text();
    }
    let (base64, scale) = if let Some(base64) = found.text() {
        (base64, scale?)
    } else {
        let object: serde_json::Value = serde_json::from_str(&found.written()).ok()?;
        let scale = i32::try_from(object["scale"].as_i64()?)
            .ok()
            .filter(|scale| (-MAX_SCALE..=MAX_SCALE).contains(scale))?;
        (object["value"].as_str()?.to_owned(), scale)
    };
    let bytes =
        BASE64_STANDARD.decode(base64).ok().filter(|bytes| (1..=MAX_DECIMAL_BYTES).contains(&bytes.len()))?;
    Some(scaled(&BigInt::from_signed_bytes_be(&bytes).to_string(), scale))
}
