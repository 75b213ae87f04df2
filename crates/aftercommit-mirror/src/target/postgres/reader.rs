//! [`Reader`] on PostgreSQL.

use std::borrow::Cow;

use aftercommit::sql::PgInbox;
use aftercommit::sql::sqlx::postgres::PgRow;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Postgres, Row as _, Transaction};
use async_trait::async_trait;

use super::{BY_INDEX, EXACT_OUTPUT, as_text, from_join, via, with_rows};
use crate::change::Key;
use crate::target::Target as _;
use crate::target::reader::{Found, Keep, Located, Reader, Selection, texts};

/// Without `row_security`, a policy that hides rows is an error.
const SETTINGS: &str =
    "SET LOCAL TimeZone = 'UTC'; SET LOCAL bytea_output = hex; SET LOCAL row_security = off";

const EXISTS: &str = "SELECT '' WHERE coalesce(to_regclass(quote_ident($1)), to_regclass($1)) IS NOT NULL";

const KEY_ORDER: &str = "SELECT attname::text FROM pg_constraint, unnest(conkey) WITH ORDINALITY AS k (n, place), pg_attribute \
    WHERE conrelid = $1::regclass AND contype = 'p' AND attrelid = conrelid AND attnum = n ORDER BY place";

const PLACE: &str = "SELECT nspname::text, relname::text, current_database()::text, pg_postmaster_start_time()::text, \
    (extract(epoch FROM now()) * 1000)::bigint::text \
    FROM pg_class JOIN pg_namespace AS n ON n.oid = relnamespace WHERE pg_class.oid = $1::regclass";

async fn begin(store: &PgInbox, settings: &str) -> Result<Transaction<'static, Postgres>, sqlx::Error> {
    store
        .pool()
        .begin_with(AssertSqlSafe(format!("BEGIN READ ONLY; {EXACT_OUTPUT}; {SETTINGS}; {settings}")))
        .await
}

fn text(row: &PgRow, n: usize) -> Result<Option<Cow<'_, str>>, sqlx::Error> {
    Ok(row.try_get_unchecked::<Option<&str>, _>(n)?.map(Cow::Borrowed))
}

#[async_trait]
impl Reader for PgInbox {
    async fn locate(&self, name: &str) -> Result<Option<Located>, sqlx::Error> {
        if self.query(EXISTS, &[name]).await?.is_empty() {
            return Ok(None);
        }
        let mut tx = begin(self, "").await?;
        let table = Self::describe(&mut tx, name).await?;
        tx.commit().await?;
        let key_order = self.query(KEY_ORDER, &[&table.quoted]).await?;
        let place = self.query(PLACE, &[&table.quoted]).await?;
        Ok(Some(Located::new(table, &key_order, &place)))
    }

    async fn scan(
        &self,
        selection: &Selection,
        cursor: &mut Key,
        limit: usize,
        keep: Keep<'_>,
    ) -> Result<(), sqlx::Error> {
        let order = selection.order();
        let key =
            Vec::from_iter(order.iter().map(|(_, it)| format!("t.{}::{}", it.quoted, it.cast))).join(", ");
        let last = order.iter().enumerate().map(|(n, (_, it))| format!("${}{}::{}", n + 1, via(it), it.cast));
        let after = if cursor.is_empty() {
            "true".to_owned()
        } else {
            format!("({key}) > ({})", Vec::from_iter(last).join(", "))
        };
        let table = &selection.located.table.quoted;
        let sql = format!(
            "SELECT {} FROM {table} AS t WHERE {after} ORDER BY {key} LIMIT {limit}",
            as_text(&selection.columns)
        );
        let query =
            cursor.iter().fold(sqlx::query(AssertSqlSafe(sql)).persistent(false), |query, it| query.bind(it));
        let mut tx = begin(self, BY_INDEX).await?;
        let last_kept = selection.read(query.fetch(&mut *tx), text, |_, row| Ok(keep(row))).await?;
        if let Some(row) = last_kept {
            *cursor = order.iter().map(|(n, _)| row.try_get(*n)).collect::<Result<_, _>>()?;
        }
        tx.commit().await
    }

    async fn find(&self, selection: &Selection, keys: &[&Key], found: Found<'_>) -> Result<(), sqlx::Error> {
        let keys = selection.keys(keys);
        let sql = format!(
            "SELECT {}, v.n {}",
            as_text(&selection.columns),
            from_join(&selection.located.table, &keys)
        );
        let mut tx = begin(self, BY_INDEX).await?;
        let take = |row: &PgRow, values| {
            let number: i64 = row.try_get(selection.columns.len())?;
            found(number as usize - 1, values);
            Ok(true)
        };
        selection.read(with_rows(&keys.columns, &keys.values, &sql).fetch(&mut *tx), text, take).await?;
        tx.commit().await
    }

    async fn query(&self, sql: &str, parameters: &[&str]) -> Result<Vec<Vec<String>>, sqlx::Error> {
        let query = parameters
            .iter()
            .fold(sqlx::query(AssertSqlSafe(sql)).persistent(false), |query, it| query.bind(it));
        let mut tx = begin(self, "").await?;
        let rows = query.fetch_all(&mut *tx).await?;
        tx.commit().await?;
        texts(&rows)
    }
}
