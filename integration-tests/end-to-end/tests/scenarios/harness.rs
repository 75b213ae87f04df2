//! `TestService` on the database servers, with the runtime, the pools and the cleanup of `#[sqlx::test]`.

#[macro_use]
#[path = "../../../../crates/aftercommit/tests/service/harness/cases.rs"]
mod cases;

macro_rules! on_server {
    ($server:ident, $driver:ty, $inbox:ty) => {
        impl cases::Store for $inbox {}

        mod $server {
            use std::time::Duration;

            use sqlx::pool::PoolOptions;
            use sqlx::{AssertSqlSafe, raw_sql};

            use super::cases::{self, Checked};

            /// `free` is how many of the parent pool's connections parallel tests have left.
            async fn run(free: u32, case: impl AsyncFnOnce($inbox) -> Checked) -> Checked {
                let parent = PoolOptions::<$driver>::new()
                    .max_connections(5)
                    .after_release(|_, _| Box::pin(async { Ok(false) }))
                    .connect_lazy(&test_servers::services::$server::url()?)?;
                let mut taken = Vec::new();
                for _ in free..5 {
                    taken.push(parent.acquire().await?);
                }
                let name = test_support::sql::name();
                raw_sql(AssertSqlSafe(format!("CREATE DATABASE {name}"))).execute(&parent).await?;
                let pool = PoolOptions::new()
                    .max_connections(5)
                    .idle_timeout(Duration::from_secs(1))
                    .parent(parent.clone())
                    .connect_with((*parent.connect_options()).clone().database(&name))
                    .await?;
                let result = case(<$inbox>::new(pool.clone())).await;
                tokio::time::timeout(Duration::from_secs(10), pool.close()).await?;
                // The parent gets its connections back only when no task has the pool any more.
                drop(pool);
                raw_sql(AssertSqlSafe(format!("DROP DATABASE {name}"))).execute(&parent).await?;
                result
            }

            cases!(async |case| run(5, case).await);

            mod one_connection {
                use super::{cases, run};

                cases!(async |case| run(1, case).await);
            }
        }
    };
}

on_server!(postgres, sqlx::Postgres, aftercommit_sql::PgInbox);
on_server!(mysql, sqlx::MySql, aftercommit_sql::MySqlInbox);
