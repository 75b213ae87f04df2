//! Writes the placeholders of decimals so that they keep their digits.

use aftercommit::sql::sqlx::{AssertSqlSafe, SqlSafeStr as _, SqlStr};
use aftercommit_mapping::Value;

/// The limits of DECIMAL.
const MAX_DIGITS: i64 = 65;
const MAX_SCALE: i64 = 30;

/// The placeholders of a statement that need an expression to act like a literal on MySQL.
#[derive(Default)]
pub(super) struct Decimals(pub(super) Vec<Place>);

pub(super) struct Place {
    pub(super) offset: usize,
    /// The number of the parameter's occurrence.
    pub(super) index: usize,
    /// Whether it goes to its column without passing through an expression or a temporary table.
    pub(super) is_stored: bool,
}

impl Decimals {
    /// Returns the SQL for these values. One that exceeds DECIMAL is left as text. MariaDB skips the comments.
    ///
    /// A bare parameter takes its neighbour's type, so that a date column would drop its fraction. Any other is a DECIMAL(65, 30), which
    /// an expression or a temporary table pads, and silently clamps to 35 whole digits. Only there is it cast to its own scale, because
    /// each scale needs another prepared statement.
    pub(super) fn render(&self, sql: &SqlStr, values: &[&Value]) -> SqlStr {
        if self.0.is_empty() {
            return sql.clone();
        }
        let mut sql = sql.as_str().to_owned();
        for &Place { offset, index, is_stored } in self.0.iter().rev() {
            let digits = if let Value::Text(Some(digits)) = values[index] { digits } else { "0" };
            let expression = match scale(digits) {
                Some(_) if is_stored => "/*!80022 (*/ ? /*!80022 + 0.)*/",
                Some(scale) => &format!("/*!80022 CAST(*/ ? /*!80022 AS DECIMAL({MAX_DIGITS}, {scale}))*/"),
                None => continue,
            };
            sql.replace_range(offset..=offset, expression);
        }
        AssertSqlSafe(sql).into_sql_str()
    }
}

pub(super) fn fits(number: &str) -> bool {
    scale(number).is_some()
}

/// `None` if the number exceeds DECIMAL.
fn scale(number: &str) -> Option<i64> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let length = |digits: &str| i64::from(u32::try_from(digits.len()).unwrap_or(u32::MAX));
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let (whole, fraction) = (length(whole.trim_start_matches(['+', '-'])), length(fraction));
    let scale = (fraction - exponent).max(0);
    (scale <= MAX_SCALE && (whole + fraction).max((whole + exponent).max(0) + scale) <= MAX_DIGITS)
        .then_some(scale)
}

#[cfg(test)]
mod tests {
    use super::fits;

    #[test]
    fn only_numbers_within_the_limits_are_decimals() {
        let digits = |whole, fraction| format!("-{}.{}", "9".repeat(whole), "9".repeat(fraction));
        for number in ["0", "1.10", "1e64", "1E-30", &digits(35, 30), &digits(65, 0)] {
            assert!(fits(number), "{number}");
        }
        for number in ["1e65", "1.5e-30", "1e99999999999", &digits(36, 30), &digits(1, 31)] {
            assert!(!fits(number), "{number}");
        }
    }
}
