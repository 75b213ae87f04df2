//! What a relay reads of the inbox's tables.

use aftercommit_core::StoreError;
use aftercommit_core::driver::facts::LossKind;
use aftercommit_inbox::driver::control::Instance;
use aftercommit_inbox::driver::deployment::Stage;
use aftercommit_outbox::driver::routes::RecordedConsumer;

use crate::deployments;
use crate::executor::{Database, Row};

pub(crate) async fn read(db: &dyn Database) -> Result<Vec<RecordedConsumer>, StoreError> {
    let is_own = "o.consumer_name = d.consumer_name AND o.source = d.source";
    let sql = format!(
        "SELECT consumer_name, broker, source, settings, \
         EXISTS (SELECT 1 FROM {{instances}} AS o WHERE {is_own} AND o.seen_at >= {}), \
         EXISTS (SELECT 1 FROM {{losses}} AS o WHERE {is_own} AND o.kind = '{}') \
         FROM {{deployments}} AS d ORDER BY 1, 2, 3",
        db.dialect().clock.ago(Instance::UNRESPONSIVE_AFTER),
        LossKind::Source.as_str(),
    );
    Ok(db.select("reading the recorded consumers", &sql).await?.iter().filter_map(decode).collect())
}

/// Skips a record that another program has damaged.
fn decode(row: &Row) -> Option<RecordedConsumer> {
    let record = Some(deployments::decode(row)).filter(|record| record.stage != Stage::Reported)?;
    let mut consumer = RecordedConsumer::new(record.subscription().ok()?, record.broker_identity());
    consumer.removed_bindings = record.wiring.removed_bindings();
    consumer.is_running = row.is_true(4);
    consumer.has_lost_source = row.is_true(5);
    Some(consumer)
}
