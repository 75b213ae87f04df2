//! [`Reader`] on MySQL and MariaDB.

use std::borrow::Cow;

use aftercommit::sql::MySqlInbox;
use aftercommit::sql::sqlx::mysql::MySqlRow;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Row as _};
use async_trait::async_trait;

use super::{as_text, comparable, definition, find, join, json, query, text};
use crate::change::Key;
use crate::table::Column;
use crate::target::reader::{Found, Keep, Located, Reader, Selection, texts};

const BEGIN: &str = "START TRANSACTION READ ONLY";

const KEY_ORDER: &str = "SELECT column_name FROM information_schema.statistics \
    WHERE table_schema = ? AND table_name = ? AND index_name = 'PRIMARY' ORDER BY seq_in_index LIMIT 64";

const PLACE: &str = "SELECT concat(?), concat(?), concat(?), concat_ws(' ', @@hostname, @@port, @@server_id, version()), \
    concat(round(unix_timestamp(now(3)) * 1000))";

/// These are sorted by their members' numbers, but compared with text as text.
fn has_members(column: &Column) -> bool {
    matches!(column.family.as_str(), "enum" | "set")
}

#[async_trait]
impl Reader for MySqlInbox {
    async fn locate(&self, name: &str) -> Result<Option<Located>, sqlx::Error> {
        let mut tx = self.pool().begin_with(BEGIN).await?;
        let Some(found) = find(&mut tx, name).await? else { return Ok(None) };
        let table = definition(&mut tx, name, &found, "").await?;
        tx.commit().await?;
        let (schema, name) = &table.path;
        let key_order = self.query(KEY_ORDER, &[schema, name]).await?;
        let place = self.query(PLACE, &[schema, name, schema]).await?;
        Ok(Some(Located::new(table, &key_order, &place)))
    }

    async fn scan(
        &self,
        selection: &Selection,
        cursor: &mut Key,
        limit: usize,
        keep: Keep<'_>,
    ) -> Result<(), sqlx::Error> {
        let columns = Vec::from_iter(&selection.columns);
        let order = selection.order();
        let key = Vec::from_iter(order.iter().map(|(_, it)| format!("t.{}", it.quoted))).join(", ");
        let numbers = order.iter().map(|(_, it)| {
            if has_members(it) { format!(", concat(t.{} + 0)", it.quoted) } else { ", NULL".to_owned() }
        });
        // The optimiser finds no range in a comparison of rows.
        let mut after = cursor.is_empty().to_string();
        for (_, column) in order.iter().take(cursor.len()).rev() {
            let last =
                if has_members(column) { "CAST(? AS unsigned)".to_owned() } else { comparable("?", column) };
            after = format!("t.{0} > {last} OR t.{0} = {last} AND ({after})", column.quoted);
        }
        let sql = format!(
            "{}{} FROM {} AS t FORCE INDEX (PRIMARY) WHERE {after} ORDER BY {key} LIMIT {limit}",
            as_text(&columns),
            String::from_iter(numbers),
            selection.located.table.quoted
        );
        let query = cursor.iter().fold(query("SELECT", &sql, &columns), |query, it| query.bind(it).bind(it));
        let mut tx = self.pool().begin_with(BEGIN).await?;
        let rows = query.fetch(&mut *tx);
        let last_kept = selection
            .read(rows, |row, n| Ok(text(row, n, columns[n])?.map(Cow::Owned)), |_, row| Ok(keep(row)))
            .await?;
        if let Some(row) = last_kept {
            cursor.clear();
            for (index, (n, column)) in order.into_iter().enumerate() {
                let place = if has_members(column) { columns.len() + index } else { n };
                cursor.push(text(&row, place, column)?.unwrap_or_default());
            }
        }
        tx.commit().await
    }

    async fn find(&self, selection: &Selection, keys: &[&Key], found: Found<'_>) -> Result<(), sqlx::Error> {
        let table = &selection.located.table;
        let columns = Vec::from_iter(&selection.columns);
        let keys = selection.keys(keys);
        let sql =
            format!("{}, v.n FROM {} LIMIT {}", as_text(&columns), join(table, &keys.columns), u32::MAX);
        let mut tx = self.pool().begin_with(BEGIN).await?;
        let rows = query("SELECT", &sql, &columns).bind(json(table, &keys.values)?).fetch(&mut *tx);
        let take = |row: &MySqlRow, values| {
            let number: u32 = row.try_get_unchecked(columns.len())?;
            found(number as usize - 1, values);
            Ok(true)
        };
        selection.read(rows, |row, n| Ok(text(row, n, columns[n])?.map(Cow::Owned)), take).await?;
        tx.commit().await
    }

    async fn query(&self, sql: &str, parameters: &[&str]) -> Result<Vec<Vec<String>>, sqlx::Error> {
        let query = parameters.iter().fold(sqlx::query(AssertSqlSafe(sql)), |query, it| query.bind(it));
        let mut tx = self.pool().begin_with(BEGIN).await?;
        let rows = query.fetch_all(&mut *tx).await?;
        tx.commit().await?;
        texts(&rows)
    }
}
