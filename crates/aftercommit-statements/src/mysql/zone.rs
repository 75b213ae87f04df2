//! The time zone in which statements run.

use aftercommit::sql::sqlx::{self, MySqlPool, Row as _};

pub(super) const UTC: &str = "+00:00";

/// The name of the session's zone, and whether its clock agrees with UTC in each quarter of the coming year.
const QUERY: &str = "SELECT CAST(IF(@@session.time_zone = 'UTC' OR @@session.time_zone = 'SYSTEM' AND @@system_time_zone = 'UTC', \
    '+00:00', @@session.time_zone) AS char), \
    coalesce(min(CONVERT_TZ(noon, @@session.time_zone, '+00:00') = noon), 0) \
    FROM (SELECT TIMESTAMP(utc_date(), '12:00:00') + INTERVAL n QUARTER AS noon \
    FROM (SELECT 0 AS n UNION SELECT 1 UNION SELECT 2 UNION SELECT 3) AS quarters) AS days";

/// The zone of the pool's sessions, as a value for `time_zone`.
pub(super) async fn of_sessions(pool: &MySqlPool) -> Result<String, sqlx::Error> {
    sqlx::raw_sql(QUERY).fetch_one(pool).await?.try_get_unchecked(0)
}

/// The zone of a client that asks for none, as a value for `time_zone`. It needs a connection of its own, because the pool's have set
/// theirs.
pub(super) async fn of_server(pool: &MySqlPool) -> Result<String, sqlx::Error> {
    let server = (*pool.connect_options()).clone().timezone(None::<String>);
    let plain = pool.options().clone().connect_lazy_with(server);
    let row = sqlx::raw_sql(QUERY).fetch_one(&plain).await;
    plain.close().await;
    let row = row?;
    // Under another name, such as GMT, each time would take a round trip to convert.
    let is_utc = row.try_get_unchecked::<&str, _>(1)? == "1";
    if is_utc { Ok(UTC.to_owned()) } else { row.try_get_unchecked(0) }
}
