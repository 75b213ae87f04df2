//! The application's converters and callbacks.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Converter, Delivery, Message};
use bytes::Bytes;
use futures_util::FutureExt as _;

use crate::panic::{catch, panic_text};

/// The application's functions that see every message.
#[derive(Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) converters: Vec<Arc<dyn Converter>>,
    pub(crate) key: Option<Arc<dyn Fn(&Message) -> Option<Bytes> + Send + Sync>>,
    pub(crate) ignored: Option<Arc<dyn Fn(&Message) -> bool + Send + Sync>>,
    /// Set in [test mode](crate::test_mode).
    pub(crate) test: Option<crate::test_mode::Observer>,
    pub(crate) ignored_by_handler: Option<Arc<dyn Fn(&Message) -> bool + Send + Sync>>,
    pub(crate) key_version: Option<String>,
    pub(crate) on_committed: Option<Arc<dyn Fn(&Message) + Send + Sync>>,
}

impl Hooks {
    /// The error is the reason of an outage. Cancel safe.
    pub(crate) async fn load(&self, deliveries: &[Delivery]) -> Result<(), String> {
        for converter in &self.converters {
            let messages = Vec::from_iter(deliveries.iter().map(|delivery| &*delivery.message));
            let loaded = AssertUnwindSafe(converter.load(&messages)).catch_unwind().await;
            loaded
                .map_err(|panic| format!("the converter panicked: {}", panic_text(&*panic)))?
                .map_err(|error| chain(&*error))?;
        }
        Ok(())
    }

    /// The message is already committed, so a panic must not prevent its acknowledgement.
    pub(crate) fn is_ignored(&self, message: &Message) -> bool {
        self.ignored.iter().chain(&self.ignored_by_handler).any(|it| catch(|| it(message)).unwrap_or(true))
    }

    pub(crate) fn committed(&self, message: &Message) {
        if let Some(callback) = &self.on_committed
            && let Err(panic) = catch(|| callback(message))
        {
            tracing::error!(panic = %inert(&panic), "on_committed callback panicked");
        }
    }
}

impl std::fmt::Debug for Hooks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hooks").field("converters", &self.converters.len()).finish_non_exhaustive()
    }
}
