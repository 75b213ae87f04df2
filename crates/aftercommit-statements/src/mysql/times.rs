//! Writes a message's epoch and RFC 3339 times in the session's time zone, in which the server reads them.

use aftercommit::sql::sqlx::{self, AssertSqlSafe, MySqlConnection, Row as _};
use aftercommit_mapping::Value;
use aftercommit_mapping::parameter::{Encoding, Parameter};
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

use crate::mysql::code::{mentions, sql_of};
use crate::mysql::meaning::is;
use crate::statement::Statement;
use crate::syntax::{Syntax, unquoted};

/// MariaDB skips this comment.
const ZONE: &str = "SELECT CAST(@@time_zone AS char), 0 /*!80019 + 1 */";

const TIMESTAMP_COLUMNS: &str = "SELECT CAST(column_name AS char) FROM information_schema.columns \
    WHERE table_schema = coalesce(?, database()) AND table_name = ? AND data_type = 'timestamp'";

/// The times that a statement may write in the outbox's tables.
const OUTBOX_TIMES: [&str; 3] = ["not_before", "occurred_at", "next_attempt_at"];

/// The functions that return a time in the session's zone.
const LOCAL_CLOCKS: [&str; 8] = [
    "NOW",
    "CURRENT_TIMESTAMP",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "SYSDATE",
    "CURDATE",
    "CURRENT_DATE",
    "FROM_UNIXTIME",
];

const DEBEZIUM_ROWS: [&str; 4] = ["/after/", "/before/", "/payload/after/", "/payload/before/"];

#[derive(Clone, Copy)]
pub(super) enum Zone {
    Fixed(UtcOffset),
    /// Only the server has its rules. `reads_offsets` is whether it accepts a time that ends in an offset.
    Named {
        reads_offsets: bool,
    },
}

impl Default for Zone {
    fn default() -> Self {
        Self::Fixed(UtcOffset::UTC)
    }
}

/// A time in the session's zone.
pub(super) enum Local {
    Exact(String),
    /// Clocks show it twice, and the server would take it for the other instant.
    Repeated(String),
    /// The server has no rules for its year.
    OutOfRange,
}

pub(super) fn is_time(parameter: &Parameter) -> bool {
    parameter.encoding.is_some_and(Encoding::is_time)
}

impl Zone {
    pub(super) async fn read(db: &mut MySqlConnection) -> Result<Self, sqlx::Error> {
        let row = sqlx::raw_sql(ZONE).fetch_one(db).await?;
        let named = Self::Named { reads_offsets: row.try_get_unchecked::<&str, _>(1)? == "1" };
        let with_offset = format!("2000-01-01T00:00:00{}", row.try_get_unchecked::<&str, _>(0)?);
        Ok(OffsetDateTime::parse(&with_offset, &Rfc3339).map_or(named, |time| Self::Fixed(time.offset())))
    }

    const fn is_utc(self) -> bool {
        matches!(self, Self::Fixed(offset) if offset.is_utc())
    }

    /// Whether [`Self::localize`] asks the server.
    pub(super) fn needs_server(self, parameters: &[Parameter]) -> bool {
        matches!(self, Self::Named { .. })
            && parameters.iter().any(|it| is_time(it) && it.is_utc != Some(true))
    }

    /// Returns an entry for each parameter; `None` if its value is bound as it is.
    pub(super) async fn localize(
        self,
        db: &mut MySqlConnection,
        parameters: &[Parameter],
        values: &[Value],
    ) -> Result<Vec<Option<Local>>, sqlx::Error> {
        let mut times = Vec::new();
        for (parameter, value) in parameters.iter().zip(values).filter(|_| !self.is_utc()) {
            times.push(match value {
                Value::Text(Some(text)) if is_time(parameter) && parameter.is_utc != Some(true) => {
                    let time = OffsetDateTime::parse(text, &Rfc3339)
                        .map_err(|error| sqlx::Error::Encode(error.into()))?;
                    Some(self.local(db, time).await?.unwrap_or(Local::OutOfRange))
                }
                _ => None,
            });
        }
        Ok(times)
    }

    async fn local(
        self,
        db: &mut MySqlConnection,
        time: OffsetDateTime,
    ) -> Result<Option<Local>, sqlx::Error> {
        let (offset, is_unique) = match self {
            Self::Fixed(offset) => (Some(offset), true),
            Self::Named { .. } => offset_at(db, time.unix_timestamp()).await?,
        };
        let Some(local) = offset.and_then(|offset| time.checked_to_offset(offset)) else { return Ok(None) };
        let wall_clock = local.replace_offset(UtcOffset::UTC).format(&Rfc3339).ok();
        Ok(match self {
            _ if is_unique => wall_clock.map(Local::Exact),
            Self::Named { reads_offsets: true } => {
                local.format(&Rfc3339).ok().map(|text| Local::Exact(text.replace('Z', "+00:00")))
            }
            _ => wall_clock.map(Local::Repeated),
        })
    }

    /// Refuses a time for which the session's zone is probably wrong, unless the config file decides with `utc`.
    pub(super) fn check(self, statement: &Statement, parameters: &[Parameter]) -> Result<(), sqlx::Error> {
        if !self.is_utc() && writes_local_time_to_outbox(statement) {
            return Err(sqlx::Error::InvalidArgument(
                "it reads the clock in the session's time zone, but the outbox's times are in UTC; write UTC_TIMESTAMP(6), or \
                 convert the time with CONVERT_TZ(…, @@time_zone, '+00:00')"
                    .to_owned(),
            ));
        }
        let used = statement.parameters.iter().map(|index| &parameters[*index]);
        for parameter in used.filter(|it| !self.is_utc() && is_time(it) && it.is_utc.is_none()) {
            let pointer = parameter.source.pointer.as_ref().map(ToString::to_string).unwrap_or_default();
            let is_debezium = DEBEZIUM_ROWS.iter().any(|row| pointer.starts_with(row));
            let reason = match parameter.encoding {
                _ if statement.uses_outbox() => "the outbox's times are in UTC",
                Some(Encoding::Epoch(_)) if is_debezium => "Debezium writes a DATETIME as if it were in UTC",
                _ => continue,
            };
            return Err(sqlx::Error::InvalidArgument(format!(
                "the session's time zone would shift :{}, but {reason}; add utc = true to the parameter, or utc = false to convert it",
                parameter.name
            )));
        }
        Ok(())
    }

    /// Whether a [`Local::Repeated`] time could reach a TIMESTAMP column, which stores an instant. Any other keeps the clock's time.
    pub(super) async fn needs_instants(
        self,
        db: &mut MySqlConnection,
        statement: &Statement,
        tables: &[(Option<&str>, &str)],
    ) -> Result<bool, sqlx::Error> {
        if !matches!(self, Self::Named { reads_offsets: false }) {
            return Ok(false);
        }
        let sql = sql_of(statement);
        let tokens = Syntax::MySql.tokens(&sql);
        for &(schema, table) in tables {
            let writes_all = tokens.windows(2).any(|pair| {
                unquoted(pair[0]) == table && is(pair[1], &["VALUES", "VALUE", "SELECT", "WITH"])
            });
            let columns: Vec<String> =
                sqlx::query_scalar(TIMESTAMP_COLUMNS).bind(schema).bind(table).fetch_all(&mut *db).await?;
            if columns.iter().any(|column| writes_all || mentions(&sql, column)) {
                return Ok(true);
            }
        }
        Ok(statement.is_call())
    }
}

/// Whether it names one of the outbox's times, and has a local clock that it does not convert.
fn writes_local_time_to_outbox(statement: &Statement) -> bool {
    let sql = sql_of(statement);
    let tokens = Syntax::MySql.tokens(&sql);
    let has = |words: &[&str]| tokens.iter().any(|token| is(token.trim_matches('`'), words));
    statement.changes_events() && has(&OUTBOX_TIMES) && has(&LOCAL_CLOCKS) && !has(&["CONVERT_TZ"])
}

/// The zone's offset at this second, and whether the server reads the local time back as that second. MySQL rounds a fraction on the
/// local clock, so there the next second must read back too.
async fn offset_at(db: &mut MySqlConnection, second: i64) -> Result<(Option<UtcOffset>, bool), sqlx::Error> {
    let local = format!("FROM_UNIXTIME({second})");
    let sql = format!(
        "SELECT timestampdiff(SECOND, '1970-01-01', {local}) - ({second}), UNIX_TIMESTAMP({local}) = {second} \
         /*!80019 AND UNIX_TIMESTAMP({local} + INTERVAL 1 SECOND) = {second} + 1 */"
    );
    let row = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(db).await?;
    let offset = row.try_get_unchecked::<Option<&str>, _>(0)?;
    let offset = offset.and_then(|seconds| UtcOffset::from_whole_seconds(seconds.parse().ok()?).ok());
    Ok((offset, row.try_get_unchecked::<Option<&str>, _>(1)? == Some("1")))
}

impl Local {
    /// The text to bind in place of `utc`.
    pub(super) fn text(&self, utc: &Value, needs_instant: bool) -> Result<&str, sqlx::Error> {
        let reason = match self {
            Self::Repeated(_) if needs_instant => {
                "is in the hour that the session's time zone repeats, and a TIMESTAMP column would get the other instant"
            }
            Self::Exact(text) | Self::Repeated(text) => return Ok(text),
            Self::OutOfRange => "is outside the years for which the server knows the session's time zone",
        };
        Err(sqlx::Error::InvalidArgument(format!(
            "the time {utc} {reason}; replay it with an offset, such as timezone=+01:00, in the database's URL"
        )))
    }
}
