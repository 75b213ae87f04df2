//! The definition of the copy, as its database reports it.

use aftercommit_diagnostics::DatabaseKind;

#[derive(Debug)]
pub(crate) struct Table {
    /// As SQL writes it.
    pub(crate) quoted: String,
    pub(crate) database: DatabaseKind,
    pub(crate) columns: Vec<Column>,
    /// MySQL: its database and its name, as the catalogue has them. SQLite has only the name.
    #[cfg_attr(not(any(feature = "mysql", feature = "sqlite")), expect(dead_code))]
    pub(crate) path: (String, String),
    /// The maximum size of a statement's values.
    pub(crate) max_bytes: usize,
    /// SQLite: whether a constraint may replace or ignore a conflicting row.
    #[cfg_attr(not(feature = "sqlite"), expect(dead_code))]
    pub(crate) resolves_conflicts: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// As SQL writes it.
    pub(crate) quoted: String,
    /// As the catalogue has it, such as `numeric(12,2)`. For a domain, its base type.
    pub(crate) data_type: String,
    /// For an array, that of its elements.
    pub(crate) kind: Kind,
    pub(crate) is_array: bool,
    /// Whether it is part of the primary key.
    pub(crate) is_key: bool,
    /// Whether an insert must supply it.
    pub(crate) is_required: bool,
    /// Whether the database computes it from other columns, so that it is never written.
    pub(crate) is_generated: bool,
    /// Whether it stores NULL, and neither refuses nor replaces it.
    pub(crate) is_nullable: bool,
    /// Whether it declares a default.
    pub(crate) has_default: bool,
    /// The first word of its type, in lower case.
    pub(crate) family: String,
    /// The numbers in its type's parentheses.
    pub(crate) modifiers: Vec<i32>,
    /// The collation under which different keys may compare as equal.
    pub(crate) collation: Option<String>,
    /// PostgreSQL: its type without a domain or modifiers, because an explicit cast to those truncates.
    pub(crate) cast: String,
    /// PostgreSQL: whether it is `GENERATED ALWAYS AS IDENTITY`, which no update can set.
    #[cfg_attr(not(feature = "postgres"), expect(dead_code))]
    pub(crate) is_identity: bool,
    /// PostgreSQL: whether it is the first column of the primary key's index.
    #[cfg_attr(not(feature = "postgres"), expect(dead_code))]
    pub(crate) leads_key: bool,
}

/// What a column holds. `digits` counts those of a second's fraction, with the database's default; `None` if it has no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Boolean,
    Integer,
    Decimal {
        scale: Option<i32>,
    },
    Float,
    Double,
    Text,
    Json,
    Bytes,
    Bits {
        length: Option<u32>,
    },
    Date,
    Time {
        digits: Option<u8>,
    },
    Timestamp {
        digits: Option<u8>,
    },
    /// PostgreSQL's `timestamptz` and MySQL's `TIMESTAMP`.
    Instant {
        digits: Option<u8>,
    },
    Interval,
    /// A type that the database reads from text, such as `uuid`, an enum or a range.
    Other,
}

/// How SQLite converts the values of a column. Its INTEGER and REAL affinities convert text as NUMERIC does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Affinity {
    Text,
    Numeric,
    None,
}

impl Column {
    /// A nullable column outside the key. On SQLite, the type must be in lower case.
    pub(crate) fn new(database: DatabaseKind, name: &str, data_type: &str) -> Self {
        let modifiers = data_type.split(['(', ')']).nth(1).unwrap_or_default().split(',');
        let mut column = Self {
            name: name.to_owned(),
            quoted: database.quote(name),
            data_type: data_type.to_owned(),
            kind: Kind::Other,
            is_array: database == DatabaseKind::Postgres && data_type.ends_with("[]"),
            is_key: false,
            is_required: false,
            is_generated: false,
            is_nullable: true,
            has_default: false,
            family: data_type.split([' ', '(', '[']).next().unwrap_or_default().to_ascii_lowercase(),
            modifiers: modifiers.filter_map(|number| number.trim().parse().ok()).collect(),
            collation: None,
            cast: String::new(),
            is_identity: false,
            leads_key: false,
        };
        column.kind = match database {
            DatabaseKind::Postgres => column.postgres_kind(),
            DatabaseKind::MySql => column.mysql_kind(),
            _ => column.sqlite_kind(),
        };
        column
    }

    /// The length or precision in its type.
    pub(crate) fn size<T: TryFrom<i32>>(&self) -> Option<T> {
        T::try_from(*self.modifiers.first()?).ok()
    }

    /// Its type without a schema, modifiers and dimensions.
    pub(crate) fn type_name(&self) -> &str {
        self.family.rsplit('.').next().unwrap_or_default()
    }

    /// Whether its [type's name](Self::type_name) is in this list, which spaces separate.
    pub(crate) fn is_one_of(&self, types: &str) -> bool {
        types.split(' ').any(|name| name == self.type_name())
    }

    /// PostgreSQL: whether its elements are of a domain, of which [`data_type`](Self::data_type) has the base type.
    pub(crate) fn is_domain_array(&self) -> bool {
        let declared = self.cast.split([' ', '[']).next().unwrap_or_default();
        // Without a length, two types have other names.
        self.is_array && !["", "bpchar", "\"bit\"", &self.family].contains(&&*declared.to_ascii_lowercase())
    }

    /// Whether it ignores trailing spaces.
    pub(crate) fn is_padded(&self) -> bool {
        matches!(self.family.as_str(), "char" | "character") && !self.mentions(&["varying"])
    }

    /// Whether its type contains one of these.
    pub(crate) fn mentions(&self, parts: &[&str]) -> bool {
        parts.iter().any(|part| self.data_type.contains(part))
    }

    pub(crate) fn affinity(&self) -> Affinity {
        match self.data_type.as_str() {
            "" => Affinity::None,
            _ if self.mentions(&["int"]) => Affinity::Numeric,
            _ if self.mentions(&["char", "clob", "text"]) => Affinity::Text,
            _ if self.mentions(&["blob"]) => Affinity::None,
            _ => Affinity::Numeric,
        }
    }

    fn postgres_kind(&self) -> Kind {
        let (digits, has_zone) = (self.size().or(Some(6)), self.mentions(&["with time zone"]));
        match self.family.as_str() {
            "boolean" => Kind::Boolean,
            "smallint" | "integer" | "bigint" => Kind::Integer,
            "numeric" | "money" => Kind::Decimal { scale: self.modifiers.get(1).copied() },
            "real" => Kind::Float,
            "double" => Kind::Double,
            "text" | "character" | "bpchar" | "citext" | "name" | "\"char\"" => Kind::Text,
            "json" | "jsonb" => Kind::Json,
            "bytea" => Kind::Bytes,
            "bit" => Kind::Bits { length: self.size().filter(|_| !self.mentions(&["varying"])) },
            "date" => Kind::Date,
            "time" if !has_zone => Kind::Time { digits },
            "timestamp" if has_zone => Kind::Instant { digits },
            "timestamp" => Kind::Timestamp { digits },
            "interval" => Kind::Interval,
            _ => Kind::Other,
        }
    }

    fn mysql_kind(&self) -> Kind {
        let digits = self.size().or(Some(0));
        match self.family.as_str() {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "year" => Kind::Integer,
            "decimal" => Kind::Decimal { scale: self.modifiers.get(1).copied() },
            "float" => Kind::Float,
            "double" => Kind::Double,
            "json" => Kind::Json,
            "bit" => Kind::Bits { length: self.size() },
            "date" => Kind::Date,
            "time" => Kind::Time { digits },
            "datetime" => Kind::Timestamp { digits },
            "timestamp" => Kind::Instant { digits },
            "enum" | "set" => Kind::Other,
            _ if self.mentions(&["char", "text"]) => Kind::Text,
            _ if self.mentions(&["binary", "blob", "geom", "point", "linestring", "polygon", "vector"]) => {
                Kind::Bytes
            }
            _ => Kind::Other,
        }
    }

    fn sqlite_kind(&self) -> Kind {
        match self.family.as_str() {
            _ if self.affinity() == Affinity::Text => Kind::Text,
            _ if self.mentions(&["json", "[]"]) => Kind::Json,
            "bool" | "boolean" => Kind::Boolean,
            "numeric" | "decimal" => Kind::Decimal { scale: None },
            "date" => Kind::Date,
            "time" => Kind::Time { digits: None },
            _ if self.mentions(&["timestamptz", "with time zone"]) => Kind::Instant { digits: None },
            "datetime" | "timestamp" => Kind::Timestamp { digits: None },
            "interval" => Kind::Interval,
            "point" => Kind::Other,
            _ if self.mentions(&["int"]) => Kind::Integer,
            _ if self.mentions(&["blob", "binary", "bytea"]) => Kind::Bytes,
            _ if self.mentions(&["real", "floa", "doub"]) => Kind::Double,
            _ => Kind::Other,
        }
    }
}

impl Table {
    pub(crate) fn new(database: DatabaseKind, quoted: String, columns: Vec<Column>) -> Self {
        Self {
            quoted,
            database,
            columns,
            path: Default::default(),
            max_bytes: 64 << 20,
            resolves_conflicts: false,
        }
    }

    /// The column with this name, or else the only one whose name differs in case alone.
    pub(crate) fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name).or_else(|| {
            let mut similar = self.columns.iter().filter(|column| column.name.eq_ignore_ascii_case(name));
            similar.next().filter(|_| similar.next().is_none())
        })
    }

    /// The columns of the primary key, in the order in which a key lists its values.
    pub(crate) fn key(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| column.is_key)
    }
}
