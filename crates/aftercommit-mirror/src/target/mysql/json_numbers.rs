//! MySQL stores a JSON number as a 64-bit integer or a double, and its parser does not always find the nearest double. So the
//! server is asked how it reads each number that could change.

use aftercommit::sql::sqlx::{self, MySqlConnection, Row as _};

use crate::encode::Decimal;
use crate::table::Kind;
use crate::target::Rows;

/// Up to this length, a number without an exponent has at most 15 digits, and is the quotient of two exact doubles.
const MAX_EXACT_LENGTH: usize = 16;

const NUMBERS_PER_QUERY: usize = 10_000;

/// Fails if a JSON column would not store each of its numbers exactly.
pub(super) async fn check(db: &mut MySqlConnection, rows: &Rows<'_>) -> Result<(), sqlx::Error> {
    for (n, column) in rows.columns.iter().enumerate().filter(|(_, column)| column.kind == Kind::Json) {
        let numbers = Vec::from_iter(rows.values.iter().filter_map(|row| row[n]).flat_map(doubtful));
        for written in numbers.chunks(NUMBERS_PER_QUERY) {
            let query =
                sqlx::query("SELECT concat(CAST(? AS json))").bind(format!("[{}]", written.join(",")));
            let array: String = query.fetch_one(&mut *db).await?.try_get_unchecked(0)?;
            if tokens(&array).map(Decimal::parse).ne(written.iter().map(|it| Decimal::parse(it))) {
                return Err(sqlx::Error::InvalidArgument(format!(
                    "MySQL would change a number in {}; change the column's type to LONGTEXT, or exclude the field",
                    column.quoted
                )));
            }
        }
    }
    Ok(())
}

/// The numbers of a valid document that could change.
fn doubtful(json: &str) -> Vec<String> {
    let unescaped = json.replace("\\\\", "").replace("\\\"", "");
    let is_double = |token: &&str| token.parse::<f64>().is_ok() && token.parse::<i64>().is_err();
    let doubles = unescaped.split('"').step_by(2).flat_map(tokens).filter(is_double);
    doubles.filter(|it| it.len() > MAX_EXACT_LENGTH || it.contains(['e', 'E'])).map(str::to_owned).collect()
}

/// The values in a part of a document that has no strings.
fn tokens(part: &str) -> impl Iterator<Item = &str> {
    part.split([',', ':', '[', ']', '{', '}']).map(str::trim).filter(|token| !token.is_empty())
}
