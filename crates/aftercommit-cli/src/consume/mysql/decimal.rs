//! Sends a decimal as the protocol's DECIMAL. The server would compute with text as a float.

use aftercommit::sql::sqlx::encode::IsNull;
use aftercommit::sql::sqlx::error::BoxDynError;
use aftercommit::sql::sqlx::mysql::{MySql, MySqlConnection, MySqlTypeInfo};
use aftercommit::sql::sqlx::{self, Column as _, Encode, Executor as _, SqlStr, Statement as _, Type};

/// The limits of DECIMAL.
const MAX_DIGITS: i64 = 65;
const MAX_SCALE: i64 = 30;

/// sqlx constructs this type only for the decimal crates, so it is taken from a result column.
pub(super) async fn type_info(db: &mut MySqlConnection) -> Result<Option<MySqlTypeInfo>, sqlx::Error> {
    let described = db.prepare(SqlStr::from_static("SELECT 0.5")).await?;
    Ok(described.columns().first().map(|column| column.type_info().clone()))
}

pub(super) struct Decimal<'a> {
    pub(super) digits: &'a str,
    pub(super) decimal: &'a MySqlTypeInfo,
}

impl Type<MySql> for Decimal<'_> {
    fn type_info() -> MySqlTypeInfo {
        <str as Type<MySql>>::type_info()
    }
}

impl Encode<'_, MySql> for Decimal<'_> {
    fn encode_by_ref(&self, buffer: &mut Vec<u8>) -> Result<IsNull, BoxDynError> {
        <&str as Encode<MySql>>::encode(self.digits, buffer)
    }

    /// The server would silently clamp a longer number. As text, it fits its column or is refused.
    fn produces(&self) -> Option<MySqlTypeInfo> {
        fits(self.digits).then(|| self.decimal.clone())
    }
}

/// Gives each decimal its own scale. `decimals` has the offset of each one's placeholder, in order, and its digits.
///
/// Where a query needs a temporary table, MySQL would store a parameter as DECIMAL(65, 30), which pads it and silently clamps it to 35
/// whole digits. MariaDB skips the comments.
pub(super) fn with_scales(sql: &str, decimals: &[(usize, &str)]) -> String {
    let mut sql = sql.to_owned();
    for (at, scale) in decimals.iter().rev().filter_map(|(at, digits)| Some((*at, scale(digits)?))) {
        sql.replace_range(
            at..=at,
            &format!("/*!80022 CAST(*/ ? /*!80022 AS DECIMAL({MAX_DIGITS}, {scale}))*/"),
        );
    }
    sql
}

fn fits(number: &str) -> bool {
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
