//! [`Reader`] on SQLite, which holds only copies.

use std::borrow::Cow;

use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::sqlite::SqliteRow;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Row as _};
use aftercommit_diagnostics::DatabaseKind::Sqlite;
use async_trait::async_trait;

use super::{TABLE, bind, collate, from_join, statement, text};
use crate::change::Key;
use crate::table::Column;
use crate::target::reader::{Found, Keep, Located, Reader, Selection, texts};
use crate::target::{Target as _, list};

const KEY_ORDER: &str = "SELECT name FROM pragma_table_info($1) WHERE pk ORDER BY pk";

fn values(selection: &Selection) -> String {
    list(&Vec::from_iter(&selection.columns), ", ", |_, it| Some(format!("t.{}", it.quoted)))
}

#[async_trait]
impl Reader for SqliteInbox {
    async fn locate(&self, name: &str) -> Result<Option<Located>, sqlx::Error> {
        if sqlx::query(TABLE).bind(name).fetch_optional(self.pool()).await?.is_none() {
            return Ok(None);
        }
        let table = Self::describe(&mut *self.pool().acquire().await?, name).await?;
        let key_order = self.query(KEY_ORDER, &[&table.path.1]).await?;
        Ok(Some(Located::new(table, &key_order, &[])))
    }

    async fn scan(
        &self,
        selection: &Selection,
        cursor: &mut Key,
        limit: usize,
        keep: Keep<'_>,
    ) -> Result<(), sqlx::Error> {
        let order = selection.order();
        let key = Vec::from_iter(order.iter().map(|(_, it)| format!("t.{}", it.quoted))).join(", ");
        let sorted =
            Vec::from_iter(order.iter().map(|(_, it)| format!("t.{}{}", it.quoted, collate(it)))).join(", ");
        let last = Vec::from_iter(order.iter().map(|(_, it)| format!("?{}", collate(it)))).join(", ");
        let after = if cursor.is_empty() { "true".to_owned() } else { format!("({key}) > ({last})") };
        let table = &selection.located.table.quoted;
        let sql = format!(
            "SELECT {} FROM {table} AS t WHERE {after} ORDER BY {sorted} LIMIT {limit}",
            values(selection)
        );
        let query = sqlx::query(AssertSqlSafe(sql)).persistent(false);
        let query = cursor
            .iter()
            .zip(&order)
            .fold(query, |query, (value, (_, column))| bind(query, Some(value), column));
        let columns = &selection.columns;
        let rows = query.fetch(self.pool());
        let last_kept = selection
            .read(rows, |row, n| Ok(text(row, n, &columns[n])?.map(Cow::Owned)), |_, row| Ok(keep(row)))
            .await?;
        if let Some(row) = last_kept {
            let value = |(n, column): &(usize, &Column)| Ok(text(&row, *n, column)?.unwrap_or_default());
            *cursor = order.iter().map(value).collect::<Result<_, sqlx::Error>>()?;
        }
        Ok(())
    }

    async fn find(&self, selection: &Selection, keys: &[&Key], found: Found<'_>) -> Result<(), sqlx::Error> {
        let index = Column::new(Sqlite, "index", "integer");
        let indexes = Vec::from_iter((0..keys.len()).map(|index| index.to_string()));
        let mut keys = selection.keys(keys);
        keys.columns.push(&index);
        keys.values.iter_mut().zip(&indexes).for_each(|(key, index)| key.push(Some(index)));
        let sql = format!(
            "SELECT {}, v.c{} {}",
            values(selection),
            selection.key_len(),
            from_join(&selection.located.table, &keys)
        );
        let columns = &selection.columns;
        let rows = statement(&sql, &keys.columns, &keys.values).fetch(self.pool());
        let take = |row: &SqliteRow, values| {
            let index: u32 = row.try_get(columns.len())?;
            found(index as usize, values);
            Ok(true)
        };
        selection.read(rows, |row, n| Ok(text(row, n, &columns[n])?.map(Cow::Owned)), take).await.map(drop)
    }

    async fn query(&self, sql: &str, parameters: &[&str]) -> Result<Vec<Vec<String>>, sqlx::Error> {
        let query = parameters.iter().fold(sqlx::query(AssertSqlSafe(sql)), |query, it| query.bind(it));
        texts(&query.fetch_all(self.pool()).await?)
    }
}
