//! Refuses, with one error, every default that a service's deployed consumers do not take by themselves.

use aftercommit_core::Broker;
use aftercommit_core::driver::Choice;
use aftercommit_inbox::driver::deployment::{Candidate, Syntax, review};
use aftercommit_inbox::{ConsumerError, InboxStore};

use super::{Definition, Member, Parts, ServiceError};

impl<S: InboxStore> Parts<S> {
    /// Returns whether a consumer derives its retention, or `None` if that is left to the default.
    pub(super) fn stated_pruning(&self, member: &Member<S>) -> Option<bool> {
        let own = match &member.definition {
            Definition::Built(consumer) => consumer.stated_pruning(),
            Definition::Factory(factory) => factory.stated_pruning(),
        };
        own.or(self.prunes)
    }

    /// Cancel safe.
    pub(super) async fn refuse_unstated_choices(&self, broker: &dyn Broker) -> Result<(), ServiceError> {
        let mut choices = Vec::new();
        for member in &self.consumers {
            let factory = match &member.definition {
                Definition::Built(_) => None,
                Definition::Factory(factory) => Some(factory),
            };
            let syntax = if factory.is_some() { Syntax::ConfigFile } else { Syntax::Rust };
            let default_republishing = self.stated_pruning(member).is_none().then_some(self.republishing);
            let mut had_lenient_defaults = false;
            for subscription in &member.subscriptions {
                let candidate = Candidate { subscription, syntax, default_republishing };
                let found = review(&self.store, broker, candidate).await.map_err(ServiceError::Deployment)?;
                had_lenient_defaults |= found.had_lenient_defaults;
                Choice::add_new(&mut choices, found.choices);
            }
            if let Some(factory) = factory.filter(|_| had_lenient_defaults) {
                Choice::add_new(&mut choices, factory.unstated_choices(&self.store).await?);
            }
        }
        if choices.is_empty() {
            Ok(())
        } else {
            Err(ServiceError::Deployment(ConsumerError::Unstated(choices)))
        }
    }
}
