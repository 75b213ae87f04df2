//! A transaction without claims works before `migrate`, as a dry run needs.

use aftercommit_conformance::store::{Act, StoreStage};
use aftercommit_inbox::{InboxStore, Session as _};

use crate::stage::{postgres, sqlite};

async fn roll_back_twice<S: InboxStore>(stage: impl StoreStage<S>) {
    let store = stage.store(3).await.unwrap();
    let mut session = store.open().await.unwrap();
    for _ in 0..2 {
        session.begin().await.unwrap();
        stage.act(session.connection(), Act::Effect("dry run")).await.unwrap();
        session.rollback().await.unwrap();
    }
    drop(session);
    assert_eq!(stage.effects().await.unwrap(), [""; 0]);
    store.check().await.expect_err("the tables were created");
    stage.strike().await.unwrap();
}

#[tokio::test]
async fn postgres_begins_and_rolls_back_without_tables() {
    roll_back_twice(postgres::Stage::new(&xtask::services::postgres::url().unwrap()).await.unwrap()).await;
}

#[tokio::test]
async fn sqlite_begins_and_rolls_back_without_tables() {
    roll_back_twice(sqlite::Stage::new(&std::env::temp_dir()).await.unwrap()).await;
}
