//! An original on PostgreSQL: its server, table, publication and slots.

mod types;

use aftercommit::core::Finding;
use aftercommit::sql::sqlx;

pub(super) use self::types::full_identity;
use super::{Inspection, Rule};

const PRINT: &str = "run the statements of `aftercommit mirror check --print publication`";

pub(super) const SERVER: [Rule; 4] = [
    Rule {
        sql: "SELECT setting FROM current_setting('wal_level') AS setting WHERE setting <> 'logical'",
        level: Finding::refuse,
        what: "wal_level is {}, so the connector cannot read changes",
        fix: "run ALTER SYSTEM SET wal_level = logical, and restart the server",
    },
    Rule {
        sql: "SELECT slot_name::text FROM pg_replication_slots WHERE database = current_database() AND wal_status = 'lost'",
        level: Finding::refuse,
        what: "the server has removed WAL that the slot {} needs, so its connector has stopped and missed changes",
        fix: "run SELECT pg_drop_replication_slot('{}'), delete the connector's offsets so that it takes a snapshot, and then \
              run `aftercommit mirror verify`",
    },
    Rule {
        sql: "SELECT slot_name::text FROM pg_replication_slots \
              WHERE database = current_database() AND NOT active AND wal_status <> 'lost' AND NOT pg_is_in_recovery()",
        level: Finding::risk,
        what: "nothing reads the slot {}, so the server retains all WAL since it was last read",
        fix: "start its connector, or if that is retired, run SELECT pg_drop_replication_slot('{}')",
    },
    Rule {
        sql: "SELECT '' WHERE current_setting('max_slot_wal_keep_size') = '-1'",
        level: Finding::warn,
        what: "max_slot_wal_keep_size is unlimited, so the WAL for a stopped connector can fill the disk",
        fix: "run ALTER SYSTEM SET max_slot_wal_keep_size = '50GB', or another size that the disk has free; a connector that \
              falls further behind then needs a new snapshot",
    },
];

const TABLE: [Rule; 7] = [
    Rule {
        sql: "SELECT '' FROM pg_class WHERE oid = $1::regclass AND relkind NOT IN ('r', 'p')",
        level: Finding::refuse,
        what: "it is a view or a foreign table, whose changes PostgreSQL does not publish",
        fix: "mirror the tables that it reads",
    },
    Rule {
        sql: "SELECT oid::regclass::text FROM pg_class WHERE relpersistence <> 'p' \
              AND (oid = $1::regclass OR oid IN (SELECT relid FROM pg_partition_tree($1::regclass)))",
        level: Finding::refuse,
        what: "{} is unlogged, so its changes are not published",
        fix: "run ALTER TABLE {} SET LOGGED",
    },
    Rule {
        sql: "SELECT quote_ident(conname) FROM pg_constraint WHERE conrelid = $1::regclass AND contype = 'p' AND condeferrable",
        level: Finding::risk,
        what: "its primary key is deferrable, so an update can give two rows one key for a moment, and the copy then loses one",
        fix: "run ALTER TABLE {table} DROP CONSTRAINT {}, and add the primary key again without DEFERRABLE",
    },
    Rule {
        sql: "SELECT c.oid::regclass::text FROM pg_class AS c \
              WHERE (c.oid = $1::regclass OR c.oid IN (SELECT relid FROM pg_partition_tree($1::regclass))) AND relkind IN ('r', 'p') \
              AND (relreplident = 'n' OR relreplident = 'i' AND NOT EXISTS (SELECT FROM pg_index AS i JOIN pg_index AS k USING (indrelid) \
              WHERE indrelid = c.oid AND i.indisreplident AND k.indisprimary AND i.indkey::int2[] @> k.indkey::int2[]))",
        level: Finding::refuse,
        what: "the replica identity of {} lacks the primary key, so a delete does not identify its row",
        fix: "run ALTER TABLE {} REPLICA IDENTITY FULL",
    },
    Rule {
        sql: "SELECT inhrelid::regclass::text FROM pg_inherits JOIN pg_class ON oid = inhrelid \
              WHERE inhparent = $1::regclass AND NOT relispartition",
        level: Finding::risk,
        what: "{} inherits from it, so a snapshot has those rows, but their changes are published under the other name",
        fix: "run ALTER TABLE {} NO INHERIT {table}, or use declarative partitioning",
    },
    Rule {
        sql: "SELECT '' FROM pg_class WHERE oid = $1::regclass AND relkind = 'p'",
        level: Finding::warn,
        what: "attaching, detaching, dropping or truncating one of its partitions publishes no events",
        fix: "make the same change to the copy's rows each time",
    },
    Rule {
        sql: "SELECT '' FROM pg_class WHERE oid = $1::regclass AND relrowsecurity",
        level: Finding::warn,
        what: "row-level security can hide rows from the connector's snapshot",
        fix: "give the connector's role BYPASSRLS",
    },
];

/// Without `publish_via_partition_root`, the view lists a table's partitions instead. Its last two columns are from PostgreSQL 15.
const PUBLICATIONS: &str = "SELECT p.pubname::text, quote_ident(p.pubname), \
    (pubinsert AND pubupdate AND pubdelete AND pubtruncate)::text, \
    CASE WHEN bool_or(t.oid = $1::regclass) THEN 'table' WHEN count(t.oid) > 0 THEN 'partitions' END, \
    max(t.entry ->> 'rowfilter'), max(t.entry ->> 'attnames') \
    FROM pg_publication AS p LEFT JOIN (SELECT pubname, c.oid, to_jsonb(v) AS entry FROM pg_publication_tables AS v \
        JOIN pg_namespace AS n ON nspname = schemaname JOIN pg_class AS c ON relnamespace = n.oid AND relname = tablename \
        WHERE c.oid = $1::regclass OR c.oid IN (SELECT relid FROM pg_partition_tree($1::regclass))) AS t USING (pubname) \
    GROUP BY 1, 2, 3";

/// `$2` is the connector's heartbeat query.
const HEARTBEAT: &str =
    "SELECT '' FROM pg_publication_tables WHERE pubname = $1 AND strpos(lower($2), lower(tablename)) > 0";

pub(super) async fn findings(inspection: &Inspection<'_>) -> Result<Vec<Finding>, sqlx::Error> {
    let table = inspection.pair.original.table.quoted.as_str();
    let mut findings = inspection.apply(&inspection.place(), &TABLE, &[table]).await?;
    findings.extend(publications(inspection).await?);
    findings.extend(heartbeat(inspection).await?);
    findings.extend(types::findings(inspection).await?);
    Ok(findings)
}

fn publication_name<'a>(inspection: &Inspection<'a>) -> Option<&'a str> {
    inspection.connector.map(|it| it.get("publication.name").unwrap_or("dbz_publication"))
}

/// Without the connector, any publication that is correct may be its own.
async fn publications(inspection: &Inspection<'_>) -> Result<Vec<Finding>, sqlx::Error> {
    let table = &inspection.pair.original.table.quoted;
    let named = publication_name(inspection);
    let mut all = Vec::new();
    for row in inspection.reader.query(PUBLICATIONS, &[table]).await? {
        let [name, quoted, has_operations, has, filter, columns] = row.try_into().unwrap_or_default();
        if named.map_or(has.is_empty(), |named| named != name) {
            continue;
        }
        let mut found = Vec::new();
        let mut risk = |what: String, action: &str| {
            found.push(Finding::risk(
                format!("publication {quoted}"),
                what,
                format!("run ALTER PUBLICATION {quoted} {action}"),
            ));
        };
        let add_again = format!("DROP TABLE {table}; ALTER PUBLICATION {quoted} ADD TABLE {table}");
        match has.as_str() {
            "" => {
                risk(format!("it lacks {table}, so only the snapshot arrives"), &format!("ADD TABLE {table}"))
            }
            "partitions" => risk(
                format!(
                    "it publishes the changes of {table} under the names of its partitions, so only the snapshot arrives"
                ),
                "SET (publish_via_partition_root = true)",
            ),
            _ => {}
        }
        if has_operations != "true" {
            risk(
                "it omits a kind of change".to_owned(),
                "SET (publish = 'insert, update, delete, truncate')",
            );
        }
        if !filter.is_empty() {
            risk(format!("it omits the changes of {table} that do not match {filter}"), &add_again);
        }
        if let Ok(published) = serde_json::from_str::<Vec<String>>(&columns) {
            for (column, _) in
                inspection.pair.columns().filter(|(it, _)| !it.is_generated && !published.contains(&it.name))
            {
                risk(format!("its column list for {table} omits {}", column.quoted), &add_again);
            }
        }
        if found.is_empty() {
            return Ok(found);
        }
        all.extend(found);
    }
    if all.is_empty() {
        let what = named.map_or_else(
            || "it is in no publication".to_owned(),
            |it| format!("the connector's publication {it} does not exist"),
        );
        all.push(Finding::refuse(inspection.place(), what, PRINT));
    }
    Ok(all)
}

/// A slot advances only with a published change. The connector's own finding covers a missing query.
async fn heartbeat(inspection: &Inspection<'_>) -> Result<Option<Finding>, sqlx::Error> {
    let query = inspection.connector.and_then(|it| it.get("heartbeat.action.query"));
    let Some((query, publication)) = query.zip(publication_name(inspection)) else { return Ok(None) };
    let is_published = query.contains("pg_logical_emit_message")
        || !inspection.reader.query(HEARTBEAT, &[publication, query]).await?.is_empty();
    Ok((!is_published).then(|| {
        let what = "heartbeat.action.query changes none of its tables, so the server retains WAL while they are quiet";
        Finding::risk(format!("publication {publication}"), what, "add the heartbeat's table to it with ALTER PUBLICATION … ADD TABLE")
    }))
}
