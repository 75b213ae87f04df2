//! The defaults that a deployed consumer does not take by itself.
//!
//! It takes one only if that strands, deletes or changes no data, fails no message that succeeds today, and leaves as many instances
//! active. The rule needs no release: it also stops an instance that has merely lost a call from changing the consumer.

use std::time::Duration;

use aftercommit_core::driver::Choice;
use aftercommit_core::{Broker, BrokerError, Finding, KeyOrder, Severity, StoreError, Subscription};
use tokio::sync::OnceCell;

use super::{Deployment, Stage};
use crate::control::store::InstanceState;
use crate::dead_letters::State;
use crate::environment;
use crate::error::ConsumerError;
use crate::failures::{Scope, Trigger};
use crate::retention::{Prune, Retention};
use crate::settings::Settings;
use crate::store::InboxStore;
use crate::store::erased::AnyStore;

/// A quiet source has at most a few provisional dead letters.
const MAX_PROVISIONAL: usize = 100;

/// The language in which a consumer's settings are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// Calls of the library.
    Rust,
    /// The keys of a config file.
    ConfigFile,
}

impl Syntax {
    fn line(self, rust: &str, config_file: &str) -> String {
        format!("`{}`", if self == Self::Rust { rust } else { config_file })
    }
}

/// A subscription that is about to start.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The subscription.
    pub subscription: &'a Subscription,
    /// How its settings are written.
    pub syntax: Syntax,
    /// Set if it would prune its inbox only by default: for how long a producer can publish an event again.
    pub default_republishing: Option<Duration>,
}

/// The result of [`review`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Review {
    /// The settings that it must state.
    pub choices: Vec<Choice>,
    /// Whether it last ran when statements took every version and needed no row. Its caller then has choices to add.
    pub had_lenient_defaults: bool,
}

/// Compares the defaults of a subscription with the record of its consumer. It changes nothing, so it can precede the declaration.
///
/// # Errors
/// [`ConsumerError`] if a server fails.
///
/// # Cancel safety
/// Cancel safe.
pub async fn review<S: InboxStore>(
    store: &S,
    broker: &dyn Broker,
    candidate: Candidate<'_>,
) -> Result<Review, ConsumerError> {
    Reviewer::new(store, broker, candidate).review().await
}

/// Gives a subscription that states no order the stricter one of its record, so that omitting a call changes nothing. Returns whether
/// its messages without a key must run one at a time for that.
pub(crate) fn keep_recorded_order(
    records: &[Deployment],
    broker: &dyn Broker,
    subscription: &mut Subscription,
    settings: &Settings,
) -> bool {
    let has_default_order = !subscription.states_order() && subscription.requires_order;
    let Some(record) = started_record(records, broker, subscription).filter(|_| has_default_order) else {
        return false;
    };
    let lacks_keyless_order = record.orders_keyless && settings.ordered_keyless.is_none();
    if record.order() == KeyOrder::WithKeyless {
        *subscription = subscription.clone().ordered();
    } else if !lacks_keyless_order {
        return false;
    }
    tracing::info!(
        "{} keeps the recorded order of its messages without a key on {}; state the order by key to end that",
        subscription.name(),
        subscription.source
    );
    true
}

fn started_record<'a>(
    records: &'a [Deployment],
    broker: &dyn Broker,
    subscription: &Subscription,
) -> Option<&'a Deployment> {
    records
        .iter()
        .find(|record| record.is_of(subscription, broker.product()) && record.stage == Stage::Started)
}

pub(crate) struct Reviewer<'a> {
    store: &'a dyn AnyStore,
    broker: &'a dyn Broker,
    candidate: Candidate<'a>,
    refusals_without_order: OnceCell<Vec<Finding>>,
}

impl<'a> Reviewer<'a> {
    pub(crate) fn new(store: &'a dyn AnyStore, broker: &'a dyn Broker, candidate: Candidate<'a>) -> Self {
        Self { store, broker, candidate, refusals_without_order: OnceCell::new() }
    }

    pub(crate) async fn review(&self) -> Result<Review, ConsumerError> {
        let subscription = self.candidate.subscription;
        let mut records = self.store.consumer_control().deployments().await?;
        records.retain(|record| {
            record.consumer == subscription.consumer.as_str() && record.stage == Stage::Started
        });
        let own = started_record(&records, self.broker, subscription);
        let had_lenient_defaults = match own {
            Some(record) => !record.has_strict_defaults,
            None => !records.is_empty() && records.iter().all(|record| !record.has_strict_defaults),
        };
        let mut choices = Vec::new();
        if let Some(record) = own {
            choices.extend(self.failures(record));
            choices.extend(self.order(record).await?);
            if had_lenient_defaults {
                choices.extend(self.source_settings().await?);
            }
        }
        choices.extend(self.retention(&records).await?);
        Ok(Review { choices, had_lenient_defaults })
    }

    fn failures(&self, record: &Deployment) -> Option<Choice> {
        let Candidate { subscription, syntax, .. } = self.candidate;
        let would_move = !record.stores_failures && !subscription.has_failures_at_broker();
        (would_move && !subscription.states_failures()).then(|| Choice {
            effect: format!(
                "{} has kept its failures at the broker, where its dead letters would be left behind",
                subscription.name()
            ),
            keep: syntax.line(".failures_at_broker()", r#"failures = "broker""#),
            accept: format!(
                "add {} and then run `aftercommit dlq import`",
                syntax.line(".failures_in_database()", r#"failures = "database""#)
            ),
        })
    }

    async fn order(&self, record: &Deployment) -> Result<Option<Choice>, ConsumerError> {
        let Candidate { subscription, syntax, .. } = self.candidate;
        if subscription.states_order() || subscription.requires_order == record.is_ordered {
            return Ok(None);
        }
        let name = subscription.name();
        let source = &subscription.source;
        let unordered = syntax.line(".unordered()", "unordered = true");
        if record.is_ordered {
            return Ok(Some(Choice {
                effect: format!(
                    "{name} has kept each key's order on {source}, which failures at the broker would end"
                ),
                keep: syntax.line(".failures_in_database()", r#"failures = "database""#),
                accept: format!("add {unordered}"),
            }));
        }
        let ordered = syntax.line(".ordered_by_key()", r#"ordered = "by_key""#);
        if let Some(finding) = self.lack_of_ordered_mode().await? {
            return Ok(Some(Choice {
                effect: format!("{name} has read {source} without an order, and {}", finding.what),
                keep: unordered,
                accept: format!("add {ordered} after this: {}", finding.fix()),
            }));
        }
        let Some(obstacle) = self.obstacle_to_order().await? else { return Ok(None) };
        // An instance that has started at the same time may have taken the default, and would count as an obstacle.
        let records = self.store.consumer_control().deployments().await?;
        let is_ordered_now =
            started_record(&records, self.broker, subscription).is_some_and(|it| it.is_ordered);
        Ok((!is_ordered_now).then(|| Choice {
            effect: format!(
                "{name} has read {source} without an order, and with each key's order {obstacle}"
            ),
            keep: unordered,
            accept: format!("add {ordered}"),
        }))
    }

    /// Returns a finding that refuses the source only because of the order.
    async fn lack_of_ordered_mode(&self) -> Result<Option<Finding>, BrokerError> {
        let subscription = self.candidate.subscription;
        let with_order = self.refusals(subscription).await?;
        if with_order.is_empty() {
            return Ok(None);
        }
        let without_order = self.refusals_without_order().await?;
        Ok(with_order.into_iter().find(|finding| !without_order.contains(finding)))
    }

    async fn refusals_without_order(&self) -> Result<&Vec<Finding>, BrokerError> {
        let unordered = self.candidate.subscription.clone().unordered();
        self.refusals_without_order.get_or_try_init(|| self.refusals(&unordered)).await
    }

    /// The start would report these too, but only after the other choices are made.
    async fn refusals(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        let mut findings = match self.broker.check(subscription).await {
            Err(error) if error.is_retryable() => return Err(error),
            // The start reports any other error.
            findings => findings.unwrap_or_default(),
        };
        findings.retain(|finding| finding.severity == Severity::Refuse);
        Ok(findings)
    }

    async fn obstacle_to_order(&self) -> Result<Option<&'static str>, StoreError> {
        let Subscription { consumer, source, .. } = self.candidate.subscription;
        if !self.broker.is_always_ordered() {
            let progress = self.store.progress(consumer).await?;
            let own = progress.iter().find(|it| it.source == *source && it.broker == self.broker.product());
            let ran_alone = own.is_some_and(|it| it.reports == 1);
            if !ran_alone {
                return Ok(Some("only one instance at a time would read it"));
            }
        }
        let instances = self.store.consumer_control().instances(Some(consumer)).await?;
        if instances.iter().any(|it| it.source == *source && it.state != InstanceState::Unresponsive) {
            return Ok(Some("this instance would differ from those that are running"));
        }
        Ok(self
            .has_passed_dead_letters()
            .await?
            .then_some("its dead letters would begin to block their keys"))
    }

    /// Whether it has dead letters that later messages may have overtaken. None overtakes a provisional one.
    async fn has_passed_dead_letters(&self) -> Result<bool, StoreError> {
        let subscription = self.candidate.subscription;
        let failures = self.store.failure_store();
        let totals = failures.totals(&subscription.consumer).await?;
        let Some((_, dead)) = totals.rows.iter().find(|(state, _)| *state == State::Dead) else {
            return Ok(false);
        };
        let scope = Scope::of(subscription);
        let pending = failures.pending_replays(&scope, &[Trigger::Traffic], 0, MAX_PROVISIONAL).await?;
        let provisional = pending.iter().filter(|row| row.state == State::Dead).count();
        Ok(*dead > provisional as u64)
    }

    async fn source_settings(&self) -> Result<Vec<Choice>, BrokerError> {
        let syntax = self.candidate.syntax;
        let choices = self.refusals_without_order().await?.iter().filter_map(|finding| {
            let name = finding.setting?;
            Some(Choice {
                effect: format!("{} would be refused, because {}", finding.place, finding.what),
                keep: syntax.line(
                    &format!(".allow_unsafe_setting({name:?})"),
                    &format!("allow_unsafe_settings = [{name:?}]"),
                ),
                accept: format!("remove {name} from the source"),
            })
        });
        Ok(choices.collect())
    }

    async fn retention(&self, records: &[Deployment]) -> Result<Option<Choice>, ConsumerError> {
        let Candidate { subscription, syntax, default_republishing } = self.candidate;
        let Some(republishing) = default_republishing else { return Ok(None) };
        let consumer = &subscription.consumer;
        let is_recorded_as_pruning = records.iter().any(|record| record.prunes || record.retention.is_some());
        if is_recorded_as_pruning || self.store.is_empty_for(consumer).await? {
            return Ok(None);
        }
        if self.store.progress(consumer).await?.iter().any(|source| source.retention.is_some()) {
            return Ok(None);
        }
        let age = match Retention::for_republished_sources(self.broker, &[subscription], republishing).await {
            Ok(Some(retention)) => retention.age,
            Ok(None) => return Ok(None),
            Err(error) if error.is_retryable() => return Err(error.into()),
            // The source is declared next, and may then keep nothing.
            Err(_) => republishing,
        };
        Ok(self.has_records_older_than(age).await?.then(|| Choice {
            effect: format!(
                "{} has kept its inbox records for ever, and the older ones would be deleted",
                subscription.name()
            ),
            keep: syntax.line(".prune(false)", "prune = false"),
            accept: format!("add {}", syntax.line(".prune(true)", "prune = true")),
        }))
    }

    async fn has_records_older_than(&self, age: Duration) -> Result<bool, StoreError> {
        let consumer = &self.candidate.subscription.consumer;
        let before = age.try_into().ok().and_then(|age| environment::now_utc().checked_sub(age));
        let Some(before) = before else { return Ok(false) };
        tracing::info!(%consumer, "looking for inbox records that the default retention would delete");
        let prune = Prune { dry_run: true, ..Prune::new(consumer.clone(), before) };
        let mut cursor = None;
        while self.store.prune_records(&prune, &mut cursor).await? == 0 {
            if cursor.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
