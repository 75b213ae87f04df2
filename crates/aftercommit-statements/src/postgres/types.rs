//! Chooses the type of each placeholder, so that a bound value acts like the same literal in psql.
//!
//! sqlx sends typed values, whereas a quoted literal takes the type that its place needs. So the server is asked for that type, and
//! the value is sent as text and cast to it. No digit passes through a float.

use aftercommit::sql::sqlx::postgres::types::Oid;
use aftercommit::sql::sqlx::postgres::{PgConnection, PgStatement};
use aftercommit::sql::sqlx::{
    self, AssertSqlSafe, Connection as _, Executor as _, SqlSafeStr as _, Statement as _,
};
use aftercommit_diagnostics::command::error_code;
use aftercommit_mapping::parameter::{Kind, Parameter};

use super::block;
use crate::dialect::Prepared;
use crate::statement::Statement;
use crate::syntax::Syntax;

/// Names a type without any length limit, because a cast would truncate where an assignment fails. So it resolves a domain,
/// and passes -1, which names `char(n)` as `bpchar`.
const BASE_TYPE: &str = "WITH RECURSIVE types (id, depth) AS (SELECT $1::oid, 0 UNION ALL \
    SELECT typbasetype, depth + 1 FROM types JOIN pg_type ON oid = id AND typtype = 'd') \
    SELECT format_type(id, -1) FROM types ORDER BY depth DESC LIMIT 1";

/// The columns of the tables that this transaction has locked: the name, the type, and a condition that parses only while the
/// column has that type. Arrays compare only with arrays of the same type.
const COLUMNS: &str = "SELECT attname::text, atttypid, \
    format('ARRAY[(NULL::%I.%I).%I] = ARRAY[NULL::%s]', nspname, relname, attname, format_type(atttypid, -1)) \
    FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = c.oid \
    JOIN pg_type AS t ON t.oid = atttypid \
    WHERE c.oid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid()) AND relkind IN ('r', 'p', 'v', 'm', 'f') \
    AND attnum > 0 AND nspname <> 'pg_catalog' AND (typarray <> 0 OR typcategory = 'A') \
    AND has_schema_privilege(n.oid, 'USAGE') AND has_schema_privilege(typnamespace, 'USAGE') ORDER BY c.oid, attnum";

/// What integers and JSON are cast to if the statement is refused with `int8` and `jsonb`, as `make_interval(days => :n)` is. None
/// of these casts changes a value.
const ALTERNATIVES: [(&str, &str); 4] =
    [("int4", "jsonb"), ("int8", "json"), ("int4", "json"), ("int2", "jsonb")];

const DATES: [&str; 3] = ["date", "timestamp without time zone", "timestamp with time zone"];

/// `conn` is in a transaction, which keeps the round trips on one server connection behind a pooler.
pub(super) async fn prepare(
    conn: &mut PgConnection,
    statement: &Statement,
    parameters: &[Parameter],
) -> Result<Prepared, sqlx::Error> {
    let mut inference = Inference { conn, statement, types: types(parameters, ("int8", "jsonb")) };
    inference.choose_alternatives(parameters).await?;
    // Before the types, so that a change in between invalidates the result.
    let columns = inference.columns().await?;
    let (mut casts, mut inferred, mut dates) = (Vec::new(), Vec::new(), Vec::new());
    for (occurrence, &index) in statement.parameters.iter().enumerate() {
        let (kind, fixed) = (parameters[index].kind, inference.types[index]);
        let found =
            if matches!(kind, Kind::Text | Kind::Json) { inference.infer(occurrence).await? } else { None };
        casts.push(match (fixed, found) {
            (None, Some((oid, name))) if name != "text" => {
                dates.extend(DATES.contains(&name.as_str()).then_some(index));
                inferred.push((index, oid));
                name
            }
            // A `json` column keeps the text as it is.
            (Some(_), Some((_, name))) if name == "json" => name,
            _ => fixed.unwrap_or("text").to_owned(),
        });
    }
    let mut bound = statement.parameters.clone();
    bound.sort_unstable();
    bound.dedup();
    let guard = inferred.first().map(|(index, _)| (*index, guard(statement, &columns, &inferred)));
    let render = |placeholder: &dyn Fn(usize) -> String| {
        statement.render(|occurrence| {
            let index = statement.parameters[occurrence];
            let value = format!("{}::{}", placeholder(index), sent_as(parameters[index].kind));
            match &guard {
                Some((guarded, guard)) if *guarded == index => {
                    format!("(CASE WHEN false{guard} THEN NULL ELSE {value} END::{})", casts[occurrence])
                }
                _ => format!("({value}::{})", casts[occurrence]),
            }
        })
    };
    // One placeholder for each parameter, or `GROUP BY x / :n` would not match the select list.
    let sql = render(&|index| format!("${}", bound.partition_point(|it| *it < index) + 1));
    let described = describe(inference.conn, sql.clone()).await?;
    plan(inference.conn, &statement.render(|occurrence| format!("(NULL::{})", casts[occurrence]))).await?;
    let is_plain =
        described.columns().is_empty() && !["SELECT", "CALL"].contains(&statement.keyword().as_str());
    let variables = Vec::from_iter(bound.iter().map(|index| (*index, sent_as(parameters[*index].kind))));
    let code = block::code(statement, &variables, is_plain.then(|| render(&block::variable)), &sql);
    let batch_code = block::is_accepted(inference.conn, &code).await?.then_some(code);
    Ok(Prepared { dates, batch_code, ..Prepared::new(sql, bound) })
}

/// Conditions that make the server refuse the statement once a column has another type, instead of converting a value through
/// the old one. It parses a statement again when its tables change, and the planner removes them, so they cost nothing per message.
fn guard(statement: &Statement, columns: &[(String, Oid, String)], inferred: &[(usize, Oid)]) -> String {
    let sql = statement.render(|_| " ".to_owned());
    let words = Syntax::Standard.tokens(&sql);
    // An insert need not name its columns, and the type of `day + :delay` is not its column's.
    let is_relevant = |(name, oid, _): &&(String, Oid, String)| {
        inferred.iter().any(|(_, it)| it == oid)
            || words.iter().any(|word| word.trim_matches('"').eq_ignore_ascii_case(name))
    };
    columns.iter().filter(is_relevant).map(|(.., condition)| format!(" AND {condition}")).collect()
}

const fn sent_as(kind: Kind) -> &'static str {
    match kind {
        Kind::Text | Kind::Decimal | Kind::Json => "text",
        Kind::Integer => "int8",
        Kind::Boolean => "bool",
        Kind::Bytes => "bytea",
    }
}

/// Each parameter's type; `None` for text, which takes the type that its place needs.
type Types = Vec<Option<&'static str>>;

fn types(parameters: &[Parameter], (integer, json): (&'static str, &'static str)) -> Types {
    let of = |parameter: &Parameter| match parameter.kind {
        Kind::Text => None,
        Kind::Integer => Some(integer),
        Kind::Json => Some(json),
        Kind::Decimal => Some("numeric"),
        kind @ (Kind::Boolean | Kind::Bytes) => Some(sent_as(kind)),
    };
    parameters.iter().map(of).collect()
}

struct Inference<'a> {
    conn: &'a mut PgConnection,
    statement: &'a Statement,
    types: Types,
}

impl Inference<'_> {
    /// The statement with `$1` for the selected occurrences. The others are NULL, so that one without an inferable type affects
    /// only itself.
    fn sql(&self, is_selected: impl Fn(usize) -> bool) -> String {
        self.statement.render(|occurrence| match self.types[self.statement.parameters[occurrence]] {
            _ if is_selected(occurrence) => "$1".to_owned(),
            Some(name) => format!("(NULL::{name})"),
            None => "NULL".to_owned(),
        })
    }

    /// `None` if the server refuses it. Preparing the final statement reports an error that no type avoids.
    async fn describe(&mut self, sql: String) -> Result<Option<PgStatement>, sqlx::Error> {
        match describe(self.conn, sql).await {
            Err(sqlx::Error::Database(_)) => Ok(None),
            described => described.map(Some),
        }
    }

    /// Keeps these types if the server accepts them.
    async fn try_types(&mut self, types: Types) -> Result<bool, sqlx::Error> {
        let before = std::mem::replace(&mut self.types, types);
        let is_accepted = self.describe(self.sql(|_| false)).await?.is_some();
        if !is_accepted {
            self.types = before;
        }
        Ok(is_accepted)
    }

    async fn choose_alternatives(&mut self, parameters: &[Parameter]) -> Result<(), sqlx::Error> {
        let defaults = self.types.clone();
        if self.try_types(defaults.clone()).await? {
            return Ok(());
        }
        for alternative in ALTERNATIVES {
            if self.try_types(types(parameters, alternative)).await? {
                break;
            }
        }
        // Only the parameters that need an alternative keep it.
        for (index, default) in defaults.into_iter().enumerate() {
            let mut types = self.types.clone();
            if std::mem::replace(&mut types[index], default) != default {
                self.try_types(types).await?;
            }
        }
        Ok(())
    }

    async fn columns(&mut self) -> Result<Vec<(String, Oid, String)>, sqlx::Error> {
        // Its text must be new to sqlx's cache, because only the server's parsing takes the locks.
        let sql = AssertSqlSafe(format!(" {}", self.sql(|_| false))).into_sql_str();
        let mut tx = self.conn.begin().await?;
        let columns = match tx.prepare(sql).await {
            Ok(_) => sqlx::query_as(COLUMNS).fetch_all(&mut *tx).await,
            Err(sqlx::Error::Database(_)) => Ok(Vec::new()),
            Err(error) => Err(error),
        };
        tx.rollback().await.and(columns)
    }

    /// The type that the server infers for an occurrence, such as `uuid`, `timestamptz` or an enum, and the name of its base type.
    async fn infer(&mut self, occurrence: usize) -> Result<Option<(Oid, String)>, sqlx::Error> {
        let parameters = &self.statement.parameters;
        let mut described = self.describe(self.sql(|other| other == occurrence)).await?;
        if described.is_none() {
            // An expression in GROUP BY must equal its other occurrences.
            described = self.describe(self.sql(|other| parameters[other] == parameters[occurrence])).await?;
        }
        let Some(oid) = described.and_then(|it| it.parameters()?.left()?.first()?.oid()) else {
            return Ok(None);
        };
        let name = sqlx::query_scalar(BASE_TYPE).bind(oid).fetch_one(&mut *self.conn).await?;
        Ok(Some((oid, name)))
    }
}

/// In a savepoint, so that an error does not abort the transaction.
async fn describe(conn: &mut PgConnection, sql: String) -> Result<PgStatement, sqlx::Error> {
    let mut tx = conn.begin().await?;
    let described = tx.prepare(AssertSqlSafe(sql).into_sql_str()).await;
    tx.rollback().await.and(described)
}

/// Finds what only planning shows: a missing privilege, or an `ON CONFLICT` without its index. Other errors may come from
/// the NULLs, or from `CALL`, which cannot be explained.
async fn plan(conn: &mut PgConnection, sql: &str) -> Result<(), sqlx::Error> {
    let mut tx = conn.begin().await?;
    let planned = sqlx::query(AssertSqlSafe(format!("EXPLAIN {sql}"))).execute(&mut *tx).await;
    tx.rollback().await?;
    match planned {
        Err(error) if error_code(&error).is_some_and(|code| code == "42501" || code == "42P10") => Err(error),
        _ => Ok(()),
    }
}
