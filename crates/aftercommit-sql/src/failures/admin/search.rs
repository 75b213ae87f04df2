//! Finds a page of dead letters in a time that does not depend on their number.
//!
//! An id has its own index. For the other filters, an index sorts the rows by group and then by time, where a group is one combination
//! of consumer, source, class and type. A second index adds the cause, and a third has the groups of each key. A skip scan lists the
//! groups, the filter selects among them, and their first rows are merged. So filters can be combined, and an age is an index range.
//!
//! MySQL's index entries are too short for the names of groups. There, a search reads the dead letters of a type, or all, in the order
//! of their time until the page is full.

use aftercommit_core::StoreError;
use aftercommit_inbox::dead_letters::{Query, State};
use aftercommit_inbox::driver::dead_letters::Cursor;
use aftercommit_inbox::driver::failures::may_contain;

use super::{Admin, conditions};
use crate::executor::{Database, Row, list};

/// The columns of a group's name, which tabs separate. The migration has the same expressions.
const GROUP: [&str; 5] = [
    "consumer_name",
    "source",
    "coalesce(failure_class, '')",
    "coalesce(event_type, '')",
    "coalesce(cause, '')",
];

/// Errors that quote free text have a group for each row, and then reading the rows is faster than listing the groups.
const MAX_GROUPS: usize = 5000;

pub(super) async fn search(
    admin: &Admin,
    query: &Query,
    after: Option<Cursor>,
    limit: usize,
) -> Result<Vec<Cursor>, StoreError> {
    let db = &*admin.0;
    let clock = &admin.0.dialect().clock;
    let time = conditions::time(db.dialect());
    let (past, direction) = if query.newest_first { ("<", "DESC") } else { (">", "ASC") };
    let order = format!("ORDER BY {time} {direction}, id {direction}");
    // SQLite seeks in an expression index only with the first condition.
    let after = after.map(|after| {
        format!("{time} {past}= {0} AND ({time}, id) {past} ({0}, {1})", clock.at(after.at), after.row)
    });
    let any_of = db.dialect().any_of;
    for (any_of, index) in
        any_of.into_iter().flat_map(|any_of| indexes(db, query).into_iter().map(move |index| (any_of, index)))
    {
        if let Some(groups) = groups(admin, query, &index).await? {
            let conditions =
                conditions::all([Some(index.rows), Some(conditions::within_group(db, query)), after]);
            let first = |limit| {
                let name = &index.name;
                any_of(&format!(
                    "SELECT id FROM {{failures}} WHERE {name} = (g.name || '') AND {conditions} {order} LIMIT {limit}"
                ))
            };
            return merge(admin, &groups, first, direction, limit).await;
        }
    }
    let conditions = conditions::all([Some(conditions::matching(db, query)), after]);
    let sql = format!(
        "SELECT {}, id FROM {{failures}} WHERE {conditions} {order} LIMIT {limit}",
        (clock.micros_of)(time)
    );
    Ok(admin.read(&sql).await?.iter().filter_map(cursor).collect())
}

/// An index of groups.
struct Index {
    /// The condition that selects its rows.
    rows: String,
    /// The expression for a group's name.
    name: String,
    /// The number of [`GROUP`] columns in that.
    columns: usize,
}

/// The indexes of groups that suit a query, the best first.
fn indexes(db: &dyn Database, query: &Query) -> Vec<Index> {
    let names_rows = query.message_id.is_some() || query.position.is_some() || query.rows.is_some();
    if query.state != State::Dead || names_rows {
        return Vec::new();
    }
    let key = conditions::key_prefix(db, query);
    let separator = format!(" || {}(9) || ", db.dialect().character);
    // With an expression of its own, the key's index is the only one that the planner can use.
    let suffix = if key.is_some() { " || ''" } else { "" };
    let index = |columns| Index {
        rows: conditions::all([Some("state = 'dead'".to_owned()), key.clone()]),
        name: format!("({}{suffix})", GROUP[..columns].join(&separator)),
        columns,
    };
    let filters_by_cause = query.error.is_some() || query.cause.is_some();
    if key.is_none() && filters_by_cause {
        vec![index(GROUP.len()), index(GROUP.len() - 1)]
    } else {
        vec![index(GROUP.len() - 1)]
    }
}

/// Returns the names of the groups that can have matches, or `None` if there are too many groups.
async fn groups(admin: &Admin, query: &Query, index: &Index) -> Result<Option<Vec<String>>, StoreError> {
    let Index { rows, name, columns } = index;
    // A newline sorts directly after the separator.
    let [from, to] = ['\t', '\n'].map(|end| {
        query.consumer.as_ref().map(|consumer| admin.0.dialect().search_text(&format!("{consumer}{end}")))
    });
    // The concatenations remove SQLite's text affinity, with which it would not use the index.
    let below = conditions::all([to.map(|to| format!("{name} < ({to} || '')"))]);
    let next = |previous: &str| {
        format!(
            "(SELECT {name} FROM {{failures}} WHERE {rows} AND {name} > ({previous} || '') AND {below} ORDER BY {name} LIMIT 1)"
        )
    };
    let sql = format!(
        "WITH RECURSIVE g (name, n) AS (SELECT {}, 0 UNION ALL SELECT {}, n + 1 FROM g WHERE name IS NOT NULL AND n < {MAX_GROUPS}) \
         SELECT name FROM g WHERE name IS NOT NULL",
        next(from.as_deref().unwrap_or("''")),
        next("g.name"),
    );
    let found = admin.read(&sql).await?;
    let selected = found.iter().filter_map(|row| row.text(0)).filter(|name| may_match(query, name, *columns));
    Ok((found.len() <= MAX_GROUPS).then(|| selected.map(str::to_owned).collect()))
}

fn may_match(query: &Query, name: &str, columns: usize) -> bool {
    // Only the source can contain a tab.
    let mut values = name.split_once('\t').map_or("", |(_consumer, rest)| rest).rsplitn(columns - 1, '\t');
    let cause = if columns == GROUP.len() { values.next() } else { None };
    let wanted =
        [query.event_type.as_deref(), query.class.map(|class| class.as_str()), query.source.as_deref()];
    if !wanted.into_iter().zip(values).all(|(wanted, value)| wanted.is_none_or(|wanted| wanted == value)) {
        return false;
    }
    let Some(cause) = cause else { return true };
    let is_wanted_cause = query.cause.as_ref().is_none_or(|wanted| cause == wanted);
    is_wanted_cause && query.error.as_ref().is_none_or(|text| cause.is_empty() || may_contain(cause, text))
}

/// Reads each group's share of the page, and then more of those whose rows are all on it. A whole page of each group would be
/// mostly wasted. `first` tests an id against a number of the first rows of the group `g`.
async fn merge(
    admin: &Admin,
    groups: &[String],
    first: impl Fn(usize) -> String,
    direction: &str,
    limit: usize,
) -> Result<Vec<Cursor>, StoreError> {
    let Some(share) = limit.checked_div(groups.len()) else { return Ok(Vec::new()) };
    let dialect = admin.0.dialect();
    let share = (share + 2).min(limit);
    let time = (dialect.clock.micros_of)(conditions::time(dialect));
    let page = format!("ORDER BY 1 {direction}, 2 {direction} LIMIT {limit}");
    let sql = format!(
        "WITH g (name) AS (VALUES {}), \
         shares (at, id, name) AS (SELECT {time}, id, name FROM g CROSS JOIN {{failures}} AS f WHERE f.id {} {page}), \
         exhausted (name) AS MATERIALIZED (SELECT name FROM shares GROUP BY name HAVING count(*) = {share} AND {share} < {limit}) \
         SELECT at, id FROM shares UNION SELECT {time}, id FROM exhausted AS g CROSS JOIN {{failures}} AS f WHERE f.id {} {page}",
        list(groups.iter().map(|name| format!("({})", (dialect.text)(name)))),
        first(share),
        first(limit),
    );
    Ok(admin.read(&sql).await?.iter().filter_map(cursor).collect())
}

fn cursor(row: &Row) -> Option<Cursor> {
    Some(Cursor::new(row.time(0)?, row.int(1)?))
}
