//! Statements that share a round trip with others, such as BEGIN or COMMIT.
//!
//! sqlx sends each statement that has bound parameters in a round trip of its own. These statements use SQL's PREPARE and
//! EXECUTE instead, which can be part of a longer query. Behind a transaction pooler they are sent in full.

use crate::names::Tables;

/// A statement with the parameters `$1` to `$9`.
pub(super) struct Prepared {
    name: &'static str,
    template: String,
}

impl Prepared {
    pub(super) const fn new(name: &'static str, template: String) -> Self {
        Self { name, template }
    }

    pub(super) fn prepare(&self, tables: &Tables) -> String {
        format!("PREPARE {} AS {}", self.name, tables.fill(&self.template))
    }

    /// The SQL that runs it: by name on a connection that has prepared it, else in full.
    pub(super) fn call(&self, is_prepared: bool, tables: &Tables, arguments: &[Literal]) -> String {
        if is_prepared { self.execute(arguments) } else { inline(&self.template, tables, arguments) }
    }

    fn execute(&self, arguments: &[Literal]) -> String {
        if arguments.is_empty() {
            return format!("EXECUTE {}", self.name);
        }
        ["EXECUTE ", self.name, "(", &Literal::list(arguments), ")"].concat()
    }
}

pub(super) fn inline(template: &str, tables: &Tables, arguments: &[Literal]) -> String {
    // The tables come last, because a schema's name may contain `$1`.
    tables.fill(&with_arguments(template, arguments))
}

pub(crate) fn with_arguments(template: &str, arguments: &[Literal]) -> String {
    let numbered = (1..).zip(arguments);
    numbered.fold(template.to_owned(), |sql, (n, it)| sql.replace(&format!("${n}"), &it.0))
}

/// The SQL of an argument. No constructor lets a quote or a backslash of its input through.
pub(crate) struct Literal(String);

impl Literal {
    /// Any text. It is sent in hexadecimal unless each character is known to be harmless.
    pub(crate) fn text(text: &str) -> Self {
        if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte)) {
            return Self(["'", text, "'"].concat());
        }
        Self(format!("convert_from(decode('{}', 'hex'), 'UTF8')", hex::encode(text)))
    }

    pub(super) fn null() -> Self {
        Self("NULL".to_owned())
    }

    pub(crate) fn into_sql(self) -> String {
        self.0
    }

    pub(crate) fn array(texts: &[&str]) -> Self {
        Self(format!(
            "ARRAY[{}]::text[]",
            Vec::from_iter(texts.iter().map(|text| Self::text(text).0)).join(", ")
        ))
    }

    #[cfg(feature = "pgqueue")]
    pub(crate) fn integers(numbers: &[i32]) -> Self {
        Self(format!("'{{{}}}'", numbers.iter().map(i32::to_string).collect::<Vec<_>>().join(",")))
    }

    /// An array of texts, each `x` and then the bytes in hexadecimal. The prefix distinguishes an empty value.
    #[cfg(feature = "pgqueue")]
    pub(crate) fn hex_array(values: impl Iterator<Item = Option<impl AsRef<[u8]>>>) -> Self {
        let digits = values
            .map(|value| value.map_or_else(|| "NULL".to_owned(), |bytes| format!("x{}", hex::encode(bytes))));
        Self(format!("'{{{}}}'", digits.collect::<Vec<_>>().join(",")))
    }

    /// Joins arguments with commas.
    pub(crate) fn list(arguments: &[Self]) -> String {
        arguments.iter().map(|argument| argument.0.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// The rows of a VALUES list, each with a number in front.
    pub(super) fn rows<const N: usize>(rows: impl Iterator<Item = (usize, [Self; N])>) -> Self {
        let rows = rows.map(|(number, row)| format!("({number}, {})", row.map(|value| value.0).join(", ")));
        Self(rows.collect::<Vec<_>>().join(", "))
    }

    pub(super) fn integer(number: i64) -> Self {
        Self(number.to_string())
    }

    pub(super) fn seconds(duration: std::time::Duration) -> Self {
        Self(format!("{:.6}", duration.as_secs_f64()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::Name;

    #[test]
    fn argument_cannot_escape_its_quotes() {
        assert_eq!(Literal::text("order-1.a_B:2").0, "'order-1.a_B:2'");
        for (text, hex) in [("a'", "6127"), ("\\", "5c"), ("é", "c3a9"), ("$2", "2432"), ("\n", "0a")] {
            assert_eq!(Literal::text(text).0, format!("convert_from(decode('{hex}', 'hex'), 'UTF8')"));
        }
    }

    #[test]
    fn statement_is_executed_by_name_or_sent_in_full() {
        let statement = Prepared::new("p", "SELECT $1, $2 FROM {messages}".to_owned());
        let arguments = ["a", "b"].map(Literal::text);
        assert_eq!(statement.execute(&arguments), "EXECUTE p('a', 'b')");
        assert_eq!(statement.execute(&[]), "EXECUTE p");
        assert_eq!(
            statement.call(false, &Tables::new(Some("$1"), &Name::default()), &arguments),
            r#"SELECT 'a', 'b' FROM "$1"."inbox_messages""#
        );
    }
}
