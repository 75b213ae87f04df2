use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions as _, Row as _};

use super::*;

async fn tables() -> sqlx::sqlite::SqliteConnection {
    let mut conn = SqliteConnectOptions::new().filename(":memory:").connect().await.unwrap();
    assert!(migrate(&mut conn).await.unwrap());
    conn
}

/// No frequent statement scans or sorts the backlog.
#[tokio::test]
async fn frequent_statements_use_an_index() {
    let mut conn = tables().await;
    let statements = [
        inspect::STATUS,
        inspect::STARTS_IN_FUTURE,
        claim::DUE,
        claim::MUST_WAIT,
        claim::SIZES,
        claim::CLAIM,
        claim::RENEW,
        settle::ACK,
        settle::RELEASE,
    ];
    for sql in statements {
        let plan = format!("EXPLAIN QUERY PLAN {sql}");
        let rows = sqlx::raw_sql(AssertSqlSafe(plan)).fetch_all(&mut conn).await.unwrap();
        let plan: Vec<String> = rows.iter().map(|row| row.get("detail")).collect();
        assert!(plan.iter().any(|step| step.contains("USING")), "{sql}: {plan:?}");
        assert!(
            !plan.iter().any(|step| step.contains("SCAN aftercommit") || step.contains("TEMP B-TREE")),
            "{sql}: {plan:?}"
        );
    }
}
