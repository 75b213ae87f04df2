//! The time zone of a session, and how it compares with the server's.

use aftercommit::sql::sqlx::{self, MySqlPool, Row as _};

/// The name of the session's zone, that of the server's, and whether their clocks agree in each quarter of the coming year.
const QUERY: &str = "SELECT CAST(IF(@@session.time_zone = 'UTC' OR @@session.time_zone = 'SYSTEM' AND @@system_time_zone = 'UTC', \
    '+00:00', @@session.time_zone) AS char), \
    CAST(IF(@@global.time_zone = 'SYSTEM', concat('SYSTEM (', @@system_time_zone, ')'), @@global.time_zone) AS char), \
    coalesce(min(CONVERT_TZ(noon, @@session.time_zone, @@global.time_zone) = noon), 0) \
    FROM (SELECT TIMESTAMP(utc_date(), '12:00:00') + INTERVAL n QUARTER AS noon \
    FROM (SELECT 0 AS n UNION SELECT 1 UNION SELECT 2 UNION SELECT 3) AS quarters) AS days";

pub(super) struct Zones {
    /// A value for `time_zone`.
    pub(super) session: String,
    /// What to tell the user if the server's zone differs.
    pub(super) warning: Option<String>,
}

impl Zones {
    pub(super) async fn read(pool: &MySqlPool) -> Result<Self, sqlx::Error> {
        let row = sqlx::raw_sql(QUERY).fetch_one(pool).await?;
        let (session, server): (String, String) = (row.try_get_unchecked(0)?, row.try_get_unchecked(1)?);
        let warning = (row.try_get_unchecked::<&str, _>(2)? != "1").then(|| {
            format!(
                "statements run in the time zone {session}, but the server's is {server}, so NOW(), column defaults and times \
                 without an offset differ from those of its other clients; to use the server's, set timezone=server in the \
                 database's URL"
            )
        });
        Ok(Self { session, warning })
    }
}
