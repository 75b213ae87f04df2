//! Runs statements on MySQL and MariaDB, whose connections are in strict mode.

mod argument;
mod batch;
mod code;
mod decimal;
mod meaning;
mod placeholders;
mod reset;
mod script;
mod session;
mod targets;
mod times;
mod upsert;
mod zone;

use aftercommit::inbox::InboxStore as _;
use aftercommit::sql::MySqlInbox;
use aftercommit::sql::sqlx::mysql::{
    MySqlConnection, MySqlDatabaseError, MySqlQueryResult, MySqlRow, MySqlStatement,
};
use aftercommit::sql::sqlx::{
    self, AssertSqlSafe, Column as _, Connection as _, Either, Executor as _, Row as _, SqlSafeStr as _,
    Statement as _, TypeInfo as _,
};
use aftercommit_diagnostics::command;
use aftercommit_diagnostics::command::error_number;
use aftercommit_mapping::Value;
use aftercommit_mapping::parameter::{Kind, Parameter};
use async_trait::async_trait;
use futures_util::TryStreamExt as _;

use self::argument::{Argument, Types};
use self::decimal::Decimals;
use self::placeholders::Slot;
pub use self::session::reconnect_for;
use self::times::{Local, Zone};
use super::dialect::{Cause, Dialect, Prepared};
use super::insert::Insert;
use crate::Mapping;
use crate::mysql::code::{StoredCode, sql_of};
use crate::mysql::meaning::is;
use crate::statement::Statement;
use crate::syntax::Syntax;

/// Errors about a value that are outside SQLSTATE class 22 on one of the servers: NULL for a required column, truncation, and
/// text that is invalid for a type, function or character set.
const INVALID_VALUE: [u16; 9] = [1048, 1265, 1267, 1270, 1300, 1366, 1411, 3854, 3988];
/// A syntax error, a wrong argument, and the conflicts of collations.
const REFUSED_FORM: [u16; 5] = [1064, 1210, 1267, 1270, 1271];
const TRUNCATED: u32 = 1292;
const NO_DEFAULT: u16 = 1364;
/// Errors of a trigger, view or routine that are outside SQLSTATE class 42: a statement that would end the transaction, an invalid
/// view, a missing definer, and an exhausted AUTO_INCREMENT.
const BROKEN_OBJECT: [u16; 5] = [1399, 1356, 1449, 1467, 167];

/// The columns of a table that an insert must supply. An enum defaults to its first value.
const REQUIRED: &str = "SELECT CAST(column_name AS char) FROM information_schema.columns \
    WHERE table_schema = database() AND table_name = ? AND is_nullable = 'NO' AND column_default IS NULL AND extra = '' \
    AND data_type <> 'enum'";

/// How a statement is bound and checked.
#[derive(Default)]
pub(super) struct Plan {
    slots: Vec<Slot>,
    types: Types,
    decimals: Decimals,
    /// Whether it may select rows by a message's text, which the server converts leniently.
    compares_text: bool,
    /// Whether it has a result set, after which `ROW_COUNT()` is -1.
    returns_rows: bool,
    /// MySQL fixes the type of a user variable when it prepares a statement, so such a statement is not cached.
    has_variables: bool,
    /// See [`Zone::needs_instants`].
    needs_instants: bool,
    /// Whether it has one result and needs no earlier response, so that it can run in a [`script`].
    fits_script: bool,
}

#[derive(Default)]
pub(super) struct Setup {
    zone: Zone,
    /// Runs before each message.
    reset: Vec<String>,
    /// The server's `max_allowed_packet`.
    max_packet: usize,
}

#[derive(Default)]
pub(super) struct Context {
    /// The local time of each of the route's parameters that has one.
    times: Vec<Option<Local>>,
    /// What `ROW_COUNT()` returns.
    row_count: i64,
}

#[async_trait]
impl Dialect for MySqlInbox {
    type Setup = Setup;
    type Context = Context;

    fn has_implied_time_zone(&self) -> bool {
        self.is_in_implied_time_zone()
    }

    async fn setup(&self, mapping: &Mapping) -> Result<Setup, sqlx::Error> {
        let statements = Vec::from_iter(mapping.routes.iter().flat_map(|route| route.statements.clone()));
        let StoredCode { mut bodies, unreadable } =
            StoredCode::reachable_from(self.pool(), &statements).await?;
        for routine in unreadable {
            command::warn(format!(
                "warning: the user may not read the routine {routine}, so its user variables and temporary tables carry over to \
                 the next message; if it has any, grant SHOW_ROUTINE, or on MariaDB SELECT on mysql.proc"
            ));
        }
        bodies.extend(statements.iter().map(sql_of));
        let mut db = self.pool().acquire().await?;
        let settings =
            sqlx::query_as("SELECT CAST(@@time_zone AS char), CAST(@@max_allowed_packet AS unsigned)");
        let (time_zone, max_packet): (String, u32) = settings.fetch_one(&mut *db).await?;
        let reset = reset::statements(&bodies, &time_zone);
        Ok(Setup { zone: Zone::read(&mut db).await?, reset, max_packet: max_packet as usize })
    }

    async fn prepare(
        &self,
        statement: &Statement,
        parameters: &[Parameter],
    ) -> Result<Prepared, sqlx::Error> {
        let mut db = self.pool().acquire().await?;
        let (sql, slots, described) = render(&mut db, statement, parameters).await?;
        let tables = targets::check(&mut db, &sql).await?;
        let zone = Zone::read(&mut db).await?;
        zone.check(statement, parameters)?;
        let is_text =
            |index: &usize| parameters[*index].kind == Kind::Text && parameters[*index].encoding.is_none();
        let is_condition = |token: &&str| is(token, &["WHERE", "JOIN"]);
        let tokens = Syntax::MySql.tokens(&sql);
        let selects_into = tokens.windows(2).any(|pair| is(pair[0], &["INTO"]) && pair[1] == "@");
        if let Some((schema, table)) = tables.first() {
            upsert::check(&mut db, &sql, *schema, table).await?;
        }
        let has_variables = !reset::user_variables(&sql).is_empty();
        let needs_response = slots.contains(&Slot::RowCount) || zone.needs_server(parameters);
        let mysql = Plan {
            fits_script: !(statement.is_call()
                || has_variables
                || needs_response
                || starts_with_large_column(&described)),
            decimals: placeholders::decimals(&sql, &slots),
            slots,
            types: Types::read(&mut db).await?,
            compares_text: statement.declared_parameters().any(is_text) && tokens.iter().any(is_condition),
            returns_rows: !described.columns().is_empty() && !selects_into,
            has_variables,
            needs_instants: zone.needs_instants(&mut db, statement, &tables).await?,
        };
        Ok(Prepared { mysql, ..Prepared::new(sql, statement.parameters.clone()) })
    }

    async fn begin_message(
        db: &mut MySqlConnection,
        setup: &Setup,
        parameters: &[Parameter],
        values: &[Value],
    ) -> Result<Context, sqlx::Error> {
        if !setup.reset.is_empty() {
            db.execute(AssertSqlSafe(setup.reset.join("; "))).await?;
        }
        Ok(Context { times: setup.zone.localize(db, parameters, values).await?, row_count: 0 })
    }

    async fn execute(
        db: &mut MySqlConnection,
        prepared: &Prepared,
        values: Vec<&Value>,
        context: &mut Context,
    ) -> Result<u64, sqlx::Error> {
        let plan = &prepared.mysql;
        let sql = plan.decimals.render(&prepared.sql, &values);
        let mut query = sqlx::query(sql).persistent(!plan.has_variables);
        for argument in Argument::all(prepared, &values, context)? {
            query = query.bind(argument);
        }
        // A statement that returns rows reports none as affected.
        let count = |(rows, _), step: Either<MySqlQueryResult, _>| {
            let affected = step.left().map(|done| done.rows_affected());
            std::future::ready(Ok((rows + affected.unwrap_or(1), affected.unwrap_or(0))))
        };
        let (rows, affected) = db.fetch_many(query).try_fold((0, 0), count).await?;
        context.row_count = if plan.returns_rows { -1 } else { i64::try_from(affected).unwrap_or(i64::MAX) };
        if plan.compares_text {
            refuse_truncation(db).await?;
        }
        Ok(rows)
    }

    async fn diagnose(
        &self,
        db: &mut MySqlConnection,
        sql: &str,
        error: &sqlx::Error,
    ) -> Result<Cause, sqlx::Error> {
        if matches!(error, sqlx::Error::InvalidArgument(_)) {
            return Ok(Cause::Value);
        }
        let Some(error) =
            error.as_database_error().and_then(|it| it.try_downcast_ref::<MySqlDatabaseError>())
        else {
            return Ok(Cause::Other);
        };
        let (number, class) = (error.number(), error.code().and_then(|state| state.get(..2)));
        Ok(match class {
            _ if number == NO_DEFAULT => missing_column_cause(db, sql).await?,
            // A constraint, or SIGNAL's usual state.
            Some("23" | "45") if !INVALID_VALUE.contains(&number) => Cause::Other,
            _ => match describe(db, sql).await {
                // An error does not show whether it arose in the statement or in a trigger or routine, but preparing does.
                Err(error) if self.classify(&error).is_none() => Cause::Statement,
                Err(error) => return Err(error),
                Ok(_) if class == Some("42") || BROKEN_OBJECT.contains(&number) => Cause::Schema,
                Ok(_) if class == Some("22") || INVALID_VALUE.contains(&number) => Cause::Value,
                Ok(_) => Cause::Other,
            },
        })
    }
}

/// Returns the SQL with the first form of text that the server accepts, its placeholders, and its description.
async fn render(
    db: &mut MySqlConnection,
    statement: &Statement,
    parameters: &[Parameter],
) -> Result<(String, Vec<Slot>, MySqlStatement), sqlx::Error> {
    let mut refusal = None;
    for text_form in placeholders::TEXT_FORMS {
        let Some((sql, slots)) = placeholders::render(statement, parameters, text_form) else { break };
        match describe(db, &sql).await {
            Ok(described) if described.parameters().and_then(Either::right) == Some(slots.len()) => {
                return Ok((sql, slots, described));
            }
            Ok(_) => refusal = None,
            Err(error) if error_number(&error).is_some_and(|number| REFUSED_FORM.contains(&number)) => {
                refusal = Some(error)
            }
            Err(error) => return Err(error),
        }
    }
    Err(refusal.unwrap_or_else(|| {
        sqlx::Error::InvalidArgument("write each parameter as :name, not with ?".to_owned())
    }))
}

/// Even in strict mode, `WHERE id = '12abc'` selects row 12 with only a warning: in a query, and on MariaDB also in a write.
/// The driver does not report whether there are warnings, so this costs a round trip.
async fn refuse_truncation(db: &mut MySqlConnection) -> Result<(), sqlx::Error> {
    for row in db.fetch_all("SHOW WARNINGS").await? {
        if is_truncation(&row)? {
            return Err(sqlx::Error::InvalidArgument(String::from_utf8_lossy(row.try_get(2)?).into_owned()));
        }
    }
    Ok(())
}

fn is_truncation(warning: &MySqlRow) -> Result<bool, sqlx::Error> {
    Ok(warning.try_get_unchecked::<&str, _>(0)? == "Warning"
        && warning.try_get_unchecked::<u32, _>(1)? == TRUNCATED)
}

/// In the text protocol, sqlx takes a row whose first value has 16 MiB for the end of the result.
fn starts_with_large_column(statement: &MySqlStatement) -> bool {
    let name = statement.columns().first().map_or("", |column| column.type_info().name());
    ["TEXT", "BLOB", "JSON", "GEOMETRY"].iter().any(|large| name.ends_with(large))
}

/// Prepares a statement on the server, whatever the driver has cached.
async fn describe(db: &mut MySqlConnection, sql: &str) -> Result<MySqlStatement, sqlx::Error> {
    db.clear_cached_statements().await?;
    db.prepare(AssertSqlSafe(sql.to_owned()).into_sql_str()).await
}

/// Whether the statement itself omits a required column, or a trigger or routine does.
async fn missing_column_cause(db: &mut MySqlConnection, sql: &str) -> Result<Cause, sqlx::Error> {
    for insert in Insert::find_all(sql, Syntax::MySql) {
        let required: Vec<String> =
            sqlx::query_scalar(REQUIRED).bind(insert.table).fetch_all(&mut *db).await?;
        // An insert without a list of columns must supply them all, so their position does not matter.
        if required.iter().any(|column| insert.omits(column, 0)) {
            return Ok(Cause::Statement);
        }
    }
    Ok(Cause::Schema)
}
