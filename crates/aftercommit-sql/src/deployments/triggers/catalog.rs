//! Reads the triggers and routines of a database, and the ways in which a change of one table changes another.

use std::collections::BTreeSet;

use aftercommit_core::StoreError;

use super::code::{Code, Name};
use super::grants::Grants;
use crate::executor::{Database, Row};

const CALL: &str = "reading the triggers";

/// Each query returns the fields of [`Object`], in their order.
///
/// A function in C has no body, and is assumed to write only the tables that its trigger passes to it. The links are partitions and
/// child tables, foreign keys with an action, and views.
const POSTGRES: &str = "\
    SELECT o.kind, n.nspname::text, c.relname::text, o.label::text, o.body, n.nspname = ANY (current_schemas(false)) FROM (\
        SELECT 'trigger'::text AS kind, t.tgrelid AS relation, t.tgname AS label, \
            format('%I.%I(%s)', pn.nspname, p.proname, encode(t.tgargs, 'escape')) AS body \
        FROM pg_trigger AS t JOIN pg_proc AS p ON p.oid = t.tgfoid JOIN pg_namespace AS pn ON pn.oid = p.pronamespace \
        WHERE t.tgenabled IN ('O', 'A') AND pn.nspname <> 'pg_catalog' \
        UNION ALL SELECT 'rule', ev_class, rulename, pg_get_ruledef(oid) FROM pg_rewrite \
        WHERE ev_type <> '1' AND ev_enabled IN ('O', 'A') \
        UNION ALL SELECT 'link', l.origin, '', format('%I.%I', tn.nspname, t.relname) FROM (\
            SELECT inhparent AS origin, inhrelid AS target FROM pg_inherits \
            UNION SELECT confrelid, conrelid FROM pg_constraint \
            WHERE contype = 'f' AND (confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd')) \
            UNION SELECT r.ev_class, d.refobjid FROM pg_rewrite AS r \
            JOIN pg_depend AS d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass \
            WHERE r.ev_type = '1') AS l \
        JOIN pg_class AS t ON t.oid = l.target JOIN pg_namespace AS tn ON tn.oid = t.relnamespace) AS o \
    JOIN pg_class AS c ON c.oid = o.relation JOIN pg_namespace AS n ON n.oid = c.relnamespace \
    WHERE n.nspname NOT IN ('pg_catalog', 'information_schema'); \
    SELECT 'routine'::text, n.nspname::text, p.proname::text, ''::text, \
        CASE WHEN p.prosrc = '' THEN pg_get_functiondef(p.oid) ELSE p.prosrc END, n.nspname = ANY (current_schemas(false)) \
    FROM pg_proc AS p JOIN pg_namespace AS n ON n.oid = p.pronamespace JOIN pg_language AS l ON l.oid = p.prolang \
    WHERE n.nspname NOT IN ('pg_catalog', 'information_schema') AND l.lanname NOT IN ('c', 'internal')";

/// Only a trigger can change a view.
const SQLITE: &str = "\
    SELECT 'trigger', 'main', tbl_name, name, sql, 1 FROM sqlite_master WHERE type = 'trigger' \
    UNION ALL SELECT 'link', 'main', k.\"table\", '', '\"' || t.name || '\"', 1 \
    FROM sqlite_master AS t JOIN pragma_foreign_key_list(t.name) AS k \
    WHERE t.type = 'table' AND (k.on_delete NOT IN ('NO ACTION', 'RESTRICT') OR k.on_update NOT IN ('NO ACTION', 'RESTRICT'))";

/// The action of a foreign key fires no trigger.
fn of_mysql_schema(schema: &str) -> String {
    format!(
        "SELECT 'trigger', event_object_schema, event_object_table, trigger_name, nullif(action_statement, ''), 0 \
         FROM information_schema.triggers WHERE event_object_schema = {schema}; \
         SELECT 'routine', routine_schema, routine_name, '', nullif(routine_definition, ''), 0 \
         FROM information_schema.routines WHERE routine_schema = {schema}; \
         SELECT 'link', table_schema, table_name, '', nullif(view_definition, ''), 0 \
         FROM information_schema.views WHERE table_schema = {schema}"
    )
}

/// Keywords and functions of MySQL that precede a parenthesis in an ordinary trigger. Any other name may be a hidden routine's.
const BUILT_IN: &[&str] = &[
    "and",
    "coalesce",
    "concat",
    "current_timestamp",
    "elseif",
    "exists",
    "greatest",
    "if",
    "ifnull",
    "in",
    "least",
    "lower",
    "not",
    "now",
    "nullif",
    "or",
    "sysdate",
    "trim",
    "unix_timestamp",
    "upper",
    "utc_timestamp",
    "uuid",
    "values",
    "when",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Trigger,
    /// PostgreSQL's rewriting of a statement, which acts as a trigger does.
    Rule,
    /// A function or procedure.
    Routine,
    /// A change of its table changes every table that its body names.
    Link,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub(super) kind: Kind,
    pub(super) schema: String,
    /// The name by which code reaches it: that of its table, unless it is a routine.
    name: String,
    /// The own name of a trigger or rule.
    label: String,
    /// `None` if it is hidden from this user.
    pub(super) body: Option<String>,
    /// Whether its schema is on the search path.
    is_on_path: bool,
}

impl Object {
    fn decode(row: &Row) -> Self {
        let kind = match row.text(0) {
            Some("trigger") => Kind::Trigger,
            Some("rule") => Kind::Rule,
            Some("routine") => Kind::Routine,
            _ => Kind::Link,
        };
        let [schema, name, label] = [1, 2, 3].map(|column| row.string(column));
        Self { kind, schema, name, label, body: row.text(4).map(str::to_owned), is_on_path: row.is_true(5) }
    }

    fn is_near(&self, schema: &str) -> bool {
        self.is_on_path || self.schema == schema
    }
}

impl std::fmt::Display for Object {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { name, label, .. } = self;
        match self.kind {
            Kind::Trigger => write!(f, "the trigger {label} on {name}"),
            Kind::Rule => write!(f, "the rule {label} on {name}"),
            Kind::Routine => write!(f, "the routine {name}"),
            Kind::Link => write!(f, "the table or view {name}"),
        }
    }
}

pub(super) struct Catalog<'a> {
    database: &'a dyn Database,
    objects: Vec<Object>,
    mysql: Option<MySql>,
}

/// A server can have the databases of many applications, so each is read only once the code names it.
struct MySql {
    current_schema: String,
    is_mariadb: bool,
    grants: Grants,
    read_schemas: BTreeSet<String>,
}

impl<'a> Catalog<'a> {
    pub(super) async fn open(database: &'a dyn Database) -> Result<Self, StoreError> {
        let dialect = database.dialect();
        if !dialect.is_mysql {
            // Of the two others, only PostgreSQL locks rows.
            let sql = if dialect.for_update.is_empty() { SQLITE } else { POSTGRES };
            let objects = database.scan(CALL, sql).await?.iter().map(Object::decode).collect();
            return Ok(Self { database, objects, mysql: None });
        }
        let rows =
            database.select(CALL, "SELECT database(), version() LIKE '%MariaDB%'; SHOW GRANTS").await?;
        let mysql = rows.split_first().map(|(server, grants)| MySql {
            current_schema: server.string(0),
            is_mariadb: server.is_true(1),
            grants: Grants::of(grants),
            read_schemas: BTreeSet::new(),
        });
        Ok(Self { database, objects: Vec::new(), mysql })
    }

    /// MariaDB lists the triggers of a table that the user may change, without their bodies.
    pub(super) fn hides_triggers_of(&self, table: &Name) -> bool {
        self.mysql.as_ref().is_some_and(|mysql| {
            let schema = table.schema.as_ref().unwrap_or(&mysql.current_schema);
            !mysql.is_mariadb && !mysql.grants.shows_triggers(schema, &table.name)
        })
    }

    /// Returns the triggers and links of a table that this session names.
    pub(super) async fn of_named_table(&mut self, table: &Name) -> Result<Vec<Object>, StoreError> {
        let schema = self.mysql.as_ref().map(|mysql| mysql.current_schema.clone()).unwrap_or_default();
        let mut objects = self.of_table(table, &schema).await?;
        objects.retain(|object| table.schema.is_some() || object.is_near(&schema));
        Ok(objects)
    }

    /// Returns the triggers and links of a table that code in `schema` names.
    pub(super) async fn of_table(&mut self, table: &Name, schema: &str) -> Result<Vec<Object>, StoreError> {
        self.find(table, schema, |kind| kind != Kind::Routine).await
    }

    /// Returns the routines that a call in `schema` can mean.
    pub(super) async fn routines(&mut self, name: &Name, schema: &str) -> Result<Vec<Object>, StoreError> {
        self.find(name, schema, |kind| kind == Kind::Routine).await
    }

    /// Says what code in `schema` does that the catalog cannot follow.
    pub(super) fn find_unknown(&self, code: &Code, schema: &str) -> Option<String> {
        if code.is_dynamic {
            return Some("builds its statements at run time".to_owned());
        }
        let grants = &self.mysql.as_ref()?.grants;
        let schema_of = |name: &Name| name.schema.as_deref().unwrap_or(schema).to_owned();
        if let Some(hidden) = code.written.iter().map(schema_of).find(|it| !grants.shows_triggers(it, "*")) {
            return Some(format!(
                "writes tables whose triggers are hidden from this database user, which lacks the TRIGGER privilege on {hidden}.*"
            ));
        }
        let mut calls =
            code.called.iter().filter(|name| !name.is_one_of(BUILT_IN) && !code.written.contains(name));
        let hidden = calls.find(|name| !grants.lists_routines(&schema_of(name)))?;
        Some(format!("calls {}, which may be a routine that is hidden from this database user", hidden.name))
    }

    async fn find(
        &mut self,
        name: &Name,
        schema: &str,
        has_kind: fn(Kind) -> bool,
    ) -> Result<Vec<Object>, StoreError> {
        self.read_schema(name.schema.as_deref().unwrap_or(schema)).await?;
        let has_name = |object: &&Object| {
            let is_in_schema = name.schema.as_ref().is_none_or(|it| it.eq_ignore_ascii_case(&object.schema));
            has_kind(object.kind) && object.name.eq_ignore_ascii_case(&name.name) && is_in_schema
        };
        let mut objects = Vec::from_iter(self.objects.iter().filter(has_name).cloned());
        // Otherwise it may be in any schema, because a handler or a function can set another search path.
        if objects.iter().any(|object| object.is_near(schema)) {
            objects.retain(|object| object.is_near(schema));
        }
        Ok(objects)
    }

    async fn read_schema(&mut self, schema: &str) -> Result<(), StoreError> {
        let is_new = self.mysql.as_mut().is_some_and(|mysql| mysql.read_schemas.insert(schema.to_owned()));
        if is_new {
            let literal = format!("_utf8mb4 {}", (self.database.dialect().text)(schema));
            let rows = self.database.select(CALL, &of_mysql_schema(&literal)).await?;
            self.objects.extend(rows.iter().map(Object::decode));
        }
        Ok(())
    }
}
