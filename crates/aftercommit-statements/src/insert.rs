//! Finds the columns that a statement's inserts omit. If one of them needs a value, no message can supply it.

use crate::syntax::{Syntax, unquoted};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Insert<'a> {
    /// Without schema and quotes.
    pub(super) table: &'a str,
    columns: Columns<'a>,
}

#[derive(Debug, PartialEq, Eq)]
enum Columns<'a> {
    Named(Vec<&'a str>),
    /// PostgreSQL accepts fewer values than the table has columns.
    First(usize),
}

impl<'a> Insert<'a> {
    /// Leaves out the inserts whose columns are not evident.
    pub(super) fn find_all(sql: &'a str, syntax: Syntax) -> Vec<Self> {
        let tokens = syntax.tokens(sql);
        tokens.split(|token| token.eq_ignore_ascii_case("INTO")).skip(1).filter_map(Self::parse).collect()
    }

    fn parse(tokens: &[&'a str]) -> Option<Self> {
        let ([_, ".", table, rest @ ..] | [table, rest @ ..]) = tokens else { return None };
        let rest = match rest {
            [word, _, rest @ ..] if word.eq_ignore_ascii_case("AS") => rest,
            rest => rest,
        };
        let columns = match rest {
            [word, "(", values @ ..] if word.eq_ignore_ascii_case("VALUES") => {
                Columns::First(items(values).len())
            }
            ["(", names @ ..] => {
                let name = |item: Vec<&'a str>| (item.len() == 1).then(|| unquoted(item[0]));
                Columns::Named(items(names).into_iter().map(name).collect::<Option<_>>()?)
            }
            _ => return None,
        };
        Some(Self { table: unquoted(table), columns })
    }

    /// `index` is the column's place in its table, from 0.
    pub(super) fn omits(&self, column: &str, index: usize) -> bool {
        match &self.columns {
            Columns::Named(names) => !names.iter().any(|name| name.eq_ignore_ascii_case(column)),
            Columns::First(count) => index >= *count,
        }
    }
}

/// Splits at the commas, up to the closing parenthesis.
pub(super) fn items<'a>(tokens: &[&'a str]) -> Vec<Vec<&'a str>> {
    let (mut items, mut item, mut depth) = (Vec::new(), Vec::new(), 0);
    for &token in tokens {
        depth += i32::from(matches!(token, "(" | "[")) - i32::from(matches!(token, ")" | "]"));
        match (token, depth) {
            (_, ..0) => break,
            (",", 0) => items.push(std::mem::take(&mut item)),
            _ => item.push(token),
        }
    }
    items.push(item);
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_counts_as_omitted_only_when_unambiguous() {
        for (sql, expected) in [
            ("INSERT INTO orders (id, qty) VALUES ($1, $2)", true),
            ("with n as (insert into shop.\"orders\" as o (id /* , region */) select 1) select 1", true),
            ("INSERT INTO orders VALUES (coalesce($1, 0), ARRAY['a,', 'b'])", true),
            ("INSERT INTO orders VALUES ($1, $2, $3)", false),
            ("INSERT OR REPLACE INTO orders (id, `Region`) VALUES (?, ?)", false),
            ("INSERT INTO orders ([id], [region]) VALUES (?, ?)", false),
            ("INSERT INTO orders (SELECT a, b, c FROM t)", false),
            ("INSERT INTO orders SELECT * FROM t", false),
            ("UPDATE orders SET note = 'INTO orders (id)'", false),
        ] {
            let omits = Insert::find_all(sql, Syntax::Standard)
                .iter()
                .any(|it| it.table == "orders" && it.omits("region", 2));
            assert_eq!(omits, expected, "{sql}");
        }
    }
}
