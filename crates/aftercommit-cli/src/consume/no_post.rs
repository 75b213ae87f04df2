//! Stands in for `post` in a build without the feature `http`.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use aftercommit::core::ConsumerName;
use aftercommit::inbox::InboxStore;
use aftercommit::{Consumer, ServiceHandle};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::{Effects, Mapping};

use crate::args::SampleArgs;
use crate::config::{Config, Posting};
use crate::database::Database;

/// Has no value.
pub(super) struct Posts(Infallible);

impl Posts {
    pub(super) fn new(_: &Posting, _: usize) -> Result<Self, CommandError> {
        Err(CommandError::NotCompiled(vec!["http"]))
    }

    pub(super) fn consumer<S: InboxStore>(
        &self,
        _: S,
        _: &ConsumerName,
        _: &Arc<Mapping>,
        _: Arc<Effects>,
        _: ServiceHandle,
    ) -> Consumer<S> {
        match self.0 {}
    }

    pub(super) async fn connect(&self) -> String {
        match self.0 {}
    }

    pub(super) async fn try_samples(
        &self,
        _: Option<&Database>,
        _: &Config,
        _: &Mapping,
        _: (&Path, &SampleArgs),
    ) -> Result<u8, CommandError> {
        match self.0 {}
    }
}
