//! Transactional mode and lease mode.

use aftercommit_core::{ConfigError, Failure, Message, RouteSummary};

use crate::handler::call::AnyHandler;
use crate::lease::Leasing;

/// How a consumer calls the application.
pub(crate) enum Mode {
    Transactional(AnyHandler),
    Leased(Leasing),
}

impl Mode {
    pub(crate) const fn is_leased(&self) -> bool {
        matches!(self, Self::Leased(_))
    }

    pub(crate) const fn is_verified(&self) -> bool {
        matches!(self, Self::Leased(Leasing { is_verified: true, .. }))
    }

    pub(crate) fn routes(&self) -> Option<Vec<RouteSummary>> {
        match self {
            Self::Transactional(AnyHandler::Single(handler)) => handler.routes(),
            Self::Transactional(AnyHandler::Batch(handler)) => handler.routes(),
            Self::Leased(leasing) => leasing.handler.routes(),
        }
    }

    /// Accepting mixed types covers a handler without a router, and none of a router's own errors.
    pub(crate) fn check_routes(&self, accepts_mixed_types: bool) -> Result<(), ConfigError> {
        if accepts_mixed_types && self.routes().is_none() {
            return Ok(());
        }
        match self {
            Self::Transactional(AnyHandler::Single(handler)) => handler.check_routes(),
            Self::Transactional(AnyHandler::Batch(handler)) => handler.check_routes(),
            Self::Leased(leasing) => leasing.handler.check_routes(),
        }
    }

    pub(crate) fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        match self {
            Self::Transactional(AnyHandler::Single(handler)) => handler.has_route(event_type, version),
            Self::Transactional(AnyHandler::Batch(handler)) => handler.has_route(event_type, version),
            Self::Leased(leasing) => leasing.handler.has_route(event_type, version),
        }
    }

    pub(crate) fn decode(&self, message: &Message) -> Result<(), Failure> {
        match self {
            Self::Transactional(AnyHandler::Single(handler)) => handler.decode(message),
            Self::Transactional(AnyHandler::Batch(handler)) => handler.decode(message),
            Self::Leased(leasing) => leasing.handler.decode(message),
        }
    }
}
