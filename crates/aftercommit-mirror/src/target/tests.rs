//! The contract of [`Target`], on each database.

use aftercommit::inbox::driver::Session as _;
use aftercommit::sql::sqlx::AssertSqlSafe;
use aftercommit_diagnostics::DatabaseKind::{self, MySql, Postgres, Sqlite};

use super::*;
use crate::datum::Datum;
use crate::encode::encode;
#[cfg(any(feature = "postgres", feature = "mysql"))]
use crate::test_store::on_server;

/// A transaction on one table.
struct Open<S: Target> {
    session: S::Session,
    table: Table,
}

/// Rows of the table's first columns.
fn rows<'a>(table: &'a Table, values: &[&[&'a str]]) -> Rows<'a> {
    Rows {
        columns: table.columns.iter().take(values[0].len()).collect(),
        values: values.iter().map(|row| row.iter().copied().map(Some).collect()).collect(),
    }
}

impl<S: Target> Open<S> {
    async fn upsert(&mut self, values: &[&[&str]]) -> Result<(), sqlx::Error> {
        let db = self.session.connection();
        S::savepoint(db, Savepoint::Set).await.unwrap();
        let result = S::upsert(db, &self.table, &rows(&self.table, values)).await;
        S::savepoint(db, if result.is_ok() { Savepoint::Release } else { Savepoint::RollBack })
            .await
            .unwrap();
        result
    }

    async fn update(&mut self, values: &[&[&str]]) -> bool {
        S::update(self.session.connection(), &self.table, &rows(&self.table, values)).await.unwrap()
    }

    async fn delete(&mut self, keys: &[&[&str]]) {
        S::delete(self.session.connection(), &self.table, &rows(&self.table, keys)).await.unwrap();
    }

    /// Empty if the row does not exist.
    async fn read(&mut self, key: &[&str]) -> Vec<String> {
        let key = Vec::from_iter(key.iter().copied().map(str::to_owned));
        let row = S::read(self.session.connection(), &self.table, &key).await.unwrap();
        row.into_iter().flatten().map(Option::unwrap_or_default).collect()
    }

    async fn end(mut self) {
        self.session.rollback().await.unwrap();
    }
}

struct Suite<S, F> {
    store: S,
    database: DatabaseKind,
    schema: String,
    execute: F,
}

impl<S: Target, F: AsyncFn(String)> Suite<S, F> {
    /// `@` stands for the schema.
    fn sql(&self, sql: &str) -> String {
        let sql = sql.replace('@', &self.schema);
        if self.database == MySql { sql.replace('"', "`") } else { sql }
    }

    async fn run(&self, sql: &str) {
        (self.execute)(self.sql(sql)).await;
    }

    async fn open(&self, name: &str) -> Result<Open<S>, sqlx::Error> {
        let mut session = self.store.open().await.unwrap();
        session.begin().await.unwrap();
        Ok(Open { table: S::describe(session.connection(), &self.sql(name)).await?, session })
    }

    async fn create(&self, name: &str, definition: &str) -> Open<S> {
        self.run(&format!("CREATE TABLE {name} {definition}")).await;
        self.open(name).await.unwrap()
    }

    async fn check(&self) {
        self.key_selects_only_its_own_row().await;
        self.keys_of_each_type_are_exact().await;
        self.large_sets_are_divided().await;
        self.definition_is_current().await;
        self.foreign_keys_are_found().await;
        match self.database {
            Postgres => {
                self.identities_and_partitions_work().await;
                self.outdated_statistics_cause_no_scan().await;
            }
            MySql => self.mysql_limits_name_the_fix().await,
            _ => {}
        }
        if self.database != Sqlite {
            self.lanes_do_not_block_each_other().await;
        }
        assert!(self.open("@.missing").await.is_err());
    }

    async fn key_selects_only_its_own_row(&self) {
        let (collation, unique) = match self.database {
            Postgres => {
                self.run("CREATE COLLATION @.ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false)").await;
                ("@.ci", "INITIALLY DEFERRED")
            }
            MySql => ("latin1_swedish_ci", ""),
            _ => ("nocase", "ON CONFLICT REPLACE"),
        };
        let columns = format!(
            r#"("k ?""" varchar(9) COLLATE {collation} PRIMARY KEY, n int UNIQUE {unique}, c0 int NOT NULL)"#
        );
        let mut copy = self.create(r#"@."Odd.""name""#, &columns).await;
        copy.upsert(&[&["a", "1", "1"], &["é", "2", "2"], &["?", "3", "3"]]).await.unwrap();
        for set in [&[&["A", "4", "4"][..]][..], &[&["b", "1", "4"]], &[&["c", "5", "5"], &["C", "6", "6"]]] {
            assert!(S::is_conflict(&copy.upsert(set).await.unwrap_err()), "{set:?}");
        }
        assert!(!S::is_conflict(&copy.upsert(&[&["d", "7"]]).await.unwrap_err()));
        assert!(!copy.update(&[&["A", "8"]]).await);
        assert!(copy.update(&[&["a", "1"], &["é", "2"]]).await);
        copy.delete(&[&["A"], &["a "], &["é"]]).await;
        copy.upsert(&[&["a", "9"]]).await.unwrap();
        assert_eq!(copy.read(&["a"]).await, ["a", "9", "1"]);
        for key in ["A", "é", "c", "😀"] {
            assert!(copy.read(&[key]).await.is_empty(), "{key}");
        }
        S::delete_all(copy.session.connection(), &copy.table).await.unwrap();
        assert!(copy.read(&["a"]).await.is_empty());
        copy.end().await;
    }

    async fn keys_of_each_type_are_exact(&self) {
        let mut parts = vec![
            ("bigint", "9007199254740992", "9007199254740993"),
            ("char(3)", "a  ", "b"),
            ("date", "2026-01-01", "2026-01-02"),
            ("timestamp(6)", "2026-01-01T00:00:00Z", "2026-01-01T00:00:00.000001Z"),
            ("time(6)", "10:00:00", "10:00:00.000001"),
            ("float", "0.1", "0.2"),
        ];
        let decimal = ("decimal(30,2)", "12345678901234567890.01", "12345678901234567890.02");
        match self.database {
            Postgres => {
                self.run("CREATE TYPE @.e AS ENUM ('a', 'b'); CREATE DOMAIN @.d AS @.e").await;
                parts.extend([decimal, ("bytea", "a", "a\0"), ("@.d", "a", "b"), ("money", "1.5", "1.51")]);
            }
            MySql => parts.extend([
                decimal,
                ("varbinary(2)", "a", "a\0"),
                ("enum('2','1')", "1", "2"),
                ("bit(9)", "1", "110001"),
                ("year", "0", "2000"),
                ("bigint unsigned", "18446744073709551614", "18446744073709551615"),
            ]),
            _ => parts.extend([("blob", "a", "a\0"), ("", "1", "01"), ("uuid", "1", "nan")]),
        }
        let columns = String::from_iter(parts.iter().enumerate().map(|(n, it)| format!("k{n} {}, ", it.0)));
        let key = Vec::from_iter((0..parts.len()).map(|n| format!("k{n}"))).join(", ");
        let mut copy = self.create("@.typed", &format!("({columns} PRIMARY KEY ({key}))")).await;
        let texts = Vec::from_iter(parts.iter().zip(&copy.table.columns).map(|((_, a, b), column)| {
            [*a, *b].map(|it| encode(Datum::Text(it.to_owned()), column, self.database).unwrap().unwrap())
        }));
        let first = Vec::from_iter(texts.iter().map(|[first, _]| first.as_str()));
        for (n, [_, second]) in texts.iter().enumerate() {
            let mut other = first.clone();
            other[n] = second;
            copy.upsert(&[&first, &other]).await.unwrap();
            assert!(copy.update(&[&first, &other]).await, "{other:?}");
            copy.delete(&[&other]).await;
            assert!(copy.update(&[&first]).await && !copy.update(&[&other]).await, "{other:?}");
        }
        copy.end().await;
    }

    async fn large_sets_are_divided(&self) {
        let text = if self.database == MySql { "longtext" } else { "text" };
        let columns = String::from_iter((0..120).map(|n| format!(", x{n} int")));
        let mut copy = self.create("@.wide", &format!("(id int PRIMARY KEY, note {text}{columns})")).await;
        copy.table.max_bytes = 2 << 20;
        let ids = Vec::from_iter((0..300).map(|n| n.to_string()));
        for long in ["a", "b"].map(|it| it.repeat(1 << 20)) {
            let mut values = Vec::from_iter(ids.iter().map(|id| vec![id.as_str(); 122]));
            (values[1][1], values[2][1]) = (&long, &long);
            copy.upsert(&Vec::from_iter(values.iter().map(Vec::as_slice))).await.unwrap();
            for n in [0, 1, 2, 269, 270, 299] {
                assert!(copy.read(&[&ids[n]]).await == values[n], "{n}");
            }
        }
        copy.end().await;
    }

    async fn definition_is_current(&self) {
        self.run("CREATE TABLE @.altered (id int PRIMARY KEY, x int)").await;
        for (data_type, value) in [("int", "1"), ("text", "one"), ("decimal(4,2)", "1.25")] {
            self.run(&format!(
                "ALTER TABLE @.altered DROP COLUMN x; ALTER TABLE @.altered ADD x {data_type}"
            ))
            .await;
            let mut copy = self.open("@.altered").await.unwrap();
            copy.upsert(&[&["1", "0"]]).await.unwrap();
            copy.upsert(&[&["1", value], &["2", value]]).await.unwrap();
            assert_eq!([copy.read(&["1"]).await, copy.read(&["2"]).await], [["1", value], ["2", value]]);
            copy.end().await;
        }
        let columns =
            "(a int NOT NULL UNIQUE, b int NOT NULL DEFAULT 1, c int GENERATED ALWAYS AS (a + 1) STORED)";
        let copy = self.create("@.keyless", columns).await;
        let flags = copy.table.columns.iter().map(|it| [it.is_key, it.is_required, it.is_generated]);
        assert_eq!(Vec::from_iter(flags), [[false, true, false], [false; 3], [false, false, true]]);
        copy.end().await;
    }

    async fn foreign_keys_are_found(&self) {
        for (name, action) in [("restricted", "RESTRICT"), ("cascaded", "CASCADE")] {
            let name = if self.database == Sqlite { name.to_owned() } else { format!("@.{name}") };
            let columns = format!(
                "(id int PRIMARY KEY, up int, FOREIGN KEY (up) REFERENCES {name} (id) ON DELETE {action})"
            );
            let mut copy = self.create(&name, &columns).await;
            assert!(S::is_conflict(&copy.upsert(&[&["2", "1"]]).await.unwrap_err()));
            copy.upsert(&[&["1"]]).await.unwrap();
            copy.upsert(&[&["2", "1"]]).await.unwrap();
            let (db, table) = (copy.session.connection(), &copy.table);
            let found = S::dependencies(db, table).await.unwrap();
            assert_eq!((found.is_referenced, found.cascading.is_some()), (true, action == "CASCADE"));
            let deleted = S::delete(db, table, &rows(table, &[&["1"]])).await;
            assert_eq!(deleted.is_err_and(|error| S::is_conflict(&error)), action == "RESTRICT");
            copy.end().await;
        }
    }

    async fn identities_and_partitions_work(&self) {
        let definition = "(id int GENERATED ALWAYS AS IDENTITY, n int GENERATED ALWAYS AS IDENTITY, x int, \
            PRIMARY KEY (id) INCLUDE (x) DEFERRABLE) PARTITION BY RANGE (id); CREATE TABLE @.part PARTITION OF @.whole DEFAULT; \
            CREATE TRIGGER t BEFORE UPDATE ON @.part FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()";
        let mut copy = self.create("@.whole", definition).await;
        for x in ["1", "2", "2"] {
            copy.upsert(&[&["7", "8", x]]).await.unwrap();
            assert_eq!(copy.read(&["7"]).await, ["7", "8", x]);
        }
        assert!(
            copy.upsert(&[&["7", "9"]]).await.unwrap_err().to_string().contains("SET GENERATED BY DEFAULT")
        );
        copy.end().await;
    }

    /// The trigger stores how many rows and index entries the transaction has read.
    async fn outdated_statistics_cause_no_scan(&self) {
        let definition = "(id int PRIMARY KEY, x bigint) WITH (autovacuum_enabled = off); \
            INSERT INTO @.grown VALUES (0); DELETE FROM @.grown; ANALYZE @.grown; INSERT INTO @.grown SELECT generate_series(1, 5000); \
            CREATE FUNCTION @.reads() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
            new.x = pg_stat_get_xact_tuples_returned(tg_relid) + pg_stat_get_xact_tuples_returned('@.grown_pkey'::regclass); \
            RETURN new; END $$; CREATE TRIGGER t BEFORE INSERT ON @.grown FOR EACH ROW EXECUTE FUNCTION @.reads()";
        let mut copy = self.create("@.grown", definition).await;
        copy.delete(&[&["4997"], &["4998"], &["4999"]]).await;
        copy.upsert(&[&["4996", "1"], &["5000", "1"], &["0", "1"]]).await.unwrap();
        let reads: u32 = copy.read(&["0"]).await[1].parse().unwrap();
        assert!((5..100).contains(&reads), "{reads}");
        copy.end().await;
    }

    async fn mysql_limits_name_the_fix(&self) {
        self.run("CREATE TABLE @.plain (id int PRIMARY KEY) ENGINE = MyISAM").await;
        assert!(self.open("@.plain").await.err().unwrap().to_string().contains("ENGINE = InnoDB"));
        let mut copy = self
            .create("@.narrow", "(id int PRIMARY KEY, note text CHARACTER SET latin1, at timestamp NULL)")
            .await;
        copy.upsert(&[&["1"]]).await.unwrap();
        for id in ["1", "2"] {
            copy.upsert(&[&[id, "😀"]]).await.unwrap_err();
            copy.upsert(&[&[id, "", "1969-01-01T00:00:00"]]).await.unwrap_err();
        }
        copy.table.max_bytes = 100;
        let error = copy.upsert(&[&["1", &"x".repeat(100)]]).await.unwrap_err();
        assert!(error.to_string().contains("max_allowed_packet"));
        copy.end().await;
    }

    /// At the server's default isolation level. A lock on a gap or on the other's row would time out.
    async fn lanes_do_not_block_each_other(&self) {
        let mut first = self
            .create("@.shared", "(id int PRIMARY KEY, x int); INSERT INTO @.shared VALUES (1, 0), (2, 0)")
            .await;
        let mut second = self.open("@.shared").await.unwrap();
        first.upsert(&[&["1", "1"], &["5", "1"]]).await.unwrap();
        second.upsert(&[&["2", "1"], &["4", "1"], &["6", "1"]]).await.unwrap();
        first.delete(&[&["1"]]).await;
        second.delete(&[&["2"]]).await;
        first.end().await;
        second.end().await;
    }
}

/// The future that runs the suite on a store.
macro_rules! check {
    ($store:ident, $database:expr, $schema:expr) => {
        async {
            $store.migrate().await.unwrap();
            let execute = async |sql: String| {
                sqlx::raw_sql(AssertSqlSafe(sql)).execute($store.pool()).await.unwrap();
            };
            let suite = Suite { store: $store.clone(), database: $database, schema: $schema, execute };
            suite.check().await;
        }
    };
}

#[cfg(feature = "sqlite")]
#[tokio::test]
async fn statements_are_exact_on_sqlite() {
    let (store, _folder) = crate::test_store::sqlite().await;
    check!(store, Sqlite, "main".to_owned()).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn statements_are_exact_on_postgres() {
    on_server!(Postgres, |store, schema| check!(store, Postgres, schema.clone()));
}

#[cfg(feature = "mysql")]
mod mysql {
    use super::*;

    #[tokio::test]
    async fn statements_are_exact_on_mysql() {
        on_server!(MySql, |store, schema| check!(store, MySql, schema.clone()));
    }

    #[tokio::test]
    async fn statements_are_exact_on_mariadb() {
        on_server!(MariaDb, |store, schema| check!(store, MySql, schema.clone()));
    }
}
