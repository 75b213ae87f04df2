//! Tells a deleted topic from one whose brokers are unavailable. The name server has no route for either.

use std::collections::HashMap;

use aftercommit_core::SourceState;
use parking_lot::Mutex;

use super::Admin;
use super::admin::Master;
use crate::error::ClientError;

/// The brokers on which each topic was last seen.
#[derive(Debug, Default)]
pub(crate) struct KnownMasters(Mutex<HashMap<String, Vec<Master>>>);

impl KnownMasters {
    /// A topic has no identity. It is missing only if its former brokers are registered without it. Cancel safe.
    pub(crate) async fn state(
        &self,
        admin: &Admin,
        cluster: &str,
        topic: &str,
    ) -> Result<SourceState, ClientError> {
        let former = self.0.lock().get(topic).cloned().unwrap_or_default();
        // First, because a broker registers all of its topics at once.
        let cluster = former.first().map_or(cluster, |master| &master.cluster);
        let registered = admin.masters(cluster).await;
        let masters = admin.masters(topic).await?;
        if !masters.is_empty() {
            self.0.lock().insert(topic.to_owned(), masters);
            return Ok(SourceState::Present);
        }
        // A service that refuses that request must not keep a consumer of an existing topic from starting.
        let registered = registered?;
        let is_registered = |master: &Master| registered.iter().any(|it| it.name == master.name);
        let is_missing = !registered.is_empty() && former.iter().all(is_registered);
        Ok(if is_missing { SourceState::Missing } else { SourceState::Unknown })
    }
}
