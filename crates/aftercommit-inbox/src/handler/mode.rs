//! Transactional mode and lease mode.

use std::sync::Arc;

use aftercommit_core::{Failure, Message};

use crate::handler::call::AnyHandler;
use crate::lease::Leasing;
use crate::store::InboxStore;

/// How a consumer calls the application.
pub(crate) enum Mode<S: InboxStore> {
    Transactional(Arc<AnyHandler<S>>),
    Leased(Arc<Leasing<S>>),
}

impl<S: InboxStore> Mode<S> {
    pub(crate) const fn is_leased(&self) -> bool {
        matches!(self, Self::Leased(_))
    }

    pub(crate) fn decode(&self, message: &Message) -> Result<(), Failure> {
        match self {
            Self::Transactional(handler) => handler.decode(message),
            Self::Leased(leasing) => leasing.decode(message),
        }
    }
}

impl<S: InboxStore> Clone for Mode<S> {
    fn clone(&self) -> Self {
        match self {
            Self::Transactional(handler) => Self::Transactional(Arc::clone(handler)),
            Self::Leased(leasing) => Self::Leased(Arc::clone(leasing)),
        }
    }
}
