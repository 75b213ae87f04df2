//! Runs a test's body on several databases.

#[cfg(feature = "mysql")]
use test_servers::services::mysql::Flavor;

/// It gets the URL of an empty database, or `None` to use an SQLite file of its own.
type Body = fn(Option<String>);

/// Declares a module with the name of a body, and in it one test for each database in this build, or for each that is listed.
macro_rules! on_databases {
    ($($body:ident),+) => {$(
        crate::each_database::on_databases!($body:
            on_sqlite,
            #[cfg(feature = "postgres")] on_postgres,
            #[cfg(feature = "mysql")] on_mysql,
            #[cfg(feature = "mysql")] on_mariadb
        );
    )+};
    ($body:ident: $($(#[$gate:meta])* $test:ident),+) => {
        mod $body {
            $($(#[$gate])*
            #[test]
            fn $test() {
                crate::each_database::$test(super::$body);
            })+
        }
    };
}
pub(crate) use on_databases;

pub(crate) fn on_sqlite(body: Body) {
    body(None);
}

#[cfg(feature = "postgres")]
pub(crate) fn on_postgres(body: Body) {
    let database = crate::database::Database::new();
    body(Some(database.url()));
}

#[cfg(feature = "mysql")]
pub(crate) fn on_mysql(body: Body) {
    let database = crate::mysql::Database::new(Flavor::MySql);
    body(Some(database.url()));
}

#[cfg(feature = "mysql")]
pub(crate) fn on_mariadb(body: Body) {
    let database = crate::mysql::Database::new(Flavor::MariaDb);
    body(Some(database.url()));
}
