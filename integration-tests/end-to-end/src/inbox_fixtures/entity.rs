//! The table of effects as a SeaORM entity.
#![allow(unreachable_pub, reason = "SeaORM's macros need public items")]

use aftercommit_conformance::driver::inbox::Effect;
use aftercommit_sql::SeaOrmConnection;
use sea_orm::entity::prelude::*;
use sea_orm::{NotSet, Set, TransactionSession as _, TransactionTrait as _};

#[derive(Clone, Debug, PartialEq, Eq, DeriveEntityModel)]
#[sea_orm(table_name = "effects")]
pub struct Model {
    #[sea_orm(primary_key)]
    pub number: i64,
    pub consumer: String,
    pub id: Vec<u8>,
    pub note: String,
}

#[expect(clippy::empty_enums, reason = "SeaORM needs an enum, even without relations")]
#[derive(Clone, Copy, Debug, EnumIter, DeriveRelation)]
pub enum Relation {}

impl ActiveModelBehavior for ActiveModel {}

/// Inserts the effect twice, in a savepoint that is committed and in one that is dropped.
pub(super) async fn record(db: &mut sqlx::PgConnection, effect: &Effect) -> Result<(), DbErr> {
    let Effect { consumer, id, note } = effect.clone();
    let row = ActiveModel { number: NotSet, consumer: Set(consumer), id: Set(id), note: Set(note) };
    let db = SeaOrmConnection::new(db);
    let kept = db.begin().await?;
    row.clone().insert(&kept).await?;
    kept.commit().await?;
    row.insert(&db.begin().await?).await.map(drop)
}
