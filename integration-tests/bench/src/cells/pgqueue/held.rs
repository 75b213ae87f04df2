//! The PostgreSQL broker after 200,000 messages beside an open snapshot, against a new database without one.
//!
//! Those messages pass through the queue after the snapshot is taken, so vacuum can remove none of their row versions. Each run
//! then drains 30,000 more in batches of 100. `--messages` scales both numbers.

use sqlx::{Connection as _, raw_sql};

use crate::error::Result;
use crate::options::Options;
use crate::pgqueue::{PgQueue, SMALL_BATCH, rate_when_new};
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::target::Target;

pub(crate) async fn beside_snapshot(target: &Target, options: &Options) -> Result<Row> {
    let earlier = options.messages.saturating_mul(100) / 3;
    let messages = options.messages.saturating_mul(5);
    let title = format!("batch handler after {earlier} messages beside an open snapshot ÷ without one");
    let held = PgQueue::create(target).await?;
    let mut holder = held.database.target.connect().await?;
    raw_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").execute(&mut holder).await?;
    eprintln!("consuming {earlier} messages beside the snapshot");
    held.fill_and_drain(SMALL_BATCH, earlier).await?;

    let rate = async |is_held: bool| {
        if is_held {
            held.fill_and_drain(SMALL_BATCH, messages).await
        } else {
            rate_when_new(target, SMALL_BATCH, messages, 0).await
        }
    };
    let rates = compare_rates(options.rounds, &title, [true, false], rate).await?;
    // This fails if the server has ended the transaction, which would make the result meaningless.
    raw_sql("COMMIT").execute(&mut holder).await?;
    holder.close().await?;
    held.database.remove().await?;
    Ok(Row::of_rates(&title, &rates, Some(0.5), Some(0.9)))
}
