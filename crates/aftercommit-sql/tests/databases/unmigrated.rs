//! A transaction without claims works before `migrate`, as a dry run needs.

use aftercommit_conformance::driver::store::{Act, StoreSandbox};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session as _;

use crate::postgres::shared_sandbox;
use crate::sandbox::sqlite;

async fn roll_back_twice<S: InboxStore>(sandbox: impl StoreSandbox<S>) {
    let store = sandbox.store(3).await.unwrap();
    let mut session = store.open().await.unwrap();
    for _ in 0..2 {
        session.begin().await.unwrap();
        sandbox.act(session.connection(), Act::Effect("dry run")).await.unwrap();
        session.rollback().await.unwrap();
    }
    drop(session);
    assert_eq!(sandbox.effects().await.unwrap(), [""; 0]);
    store.check().await.expect_err("the tables were created");
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn postgres_begins_and_rolls_back_without_tables() {
    roll_back_twice(shared_sandbox().await).await;
}

#[tokio::test]
async fn sqlite_begins_and_rolls_back_without_tables() {
    roll_back_twice(sqlite::Sandbox::new(&std::env::temp_dir()).await.unwrap()).await;
}
