//! The list of dead letters, retries or waiting messages, and their causes.

use aftercommit_core::{FailureClass, StoreError};
use aftercommit_inbox::dead_letters::{Query, State, StoredFailures};
use aftercommit_inbox::driver::dead_letters::{Backlog, Cause, Cursor, Page, Stats};
use askama::Template;
use serde::Deserialize;

use super::consumer::AtBroker;
use super::selection::{AGES, Names, Selection, names};
use super::{Layout, PAGE_SIZE, PageResult, Tab, render};
use crate::error::{PageError, part};
use crate::format::{Age as _, Number as _, Text as _, Time as _};
use crate::reads::Reading;
use crate::request::{Params, Session, link};

const MAX_CAUSES: usize = 20;

const TABS: [State; 4] = [State::Dead, State::Retrying, State::Waiting, State::Early];

#[derive(Deserialize)]
pub(super) struct Position {
    after: Option<String>,
}

#[derive(Template)]
#[template(path = "failures.html")]
struct Failures {
    layout: Layout,
    selection: Selection,
    state: State,
    names: Names,
    tabs: Vec<Tab>,
    counts_age: Option<std::time::Duration>,
    consumers: Vec<String>,
    at_broker: Vec<AtBroker>,
    /// `None` while it is being searched for.
    page: Option<Page>,
    is_first: bool,
    stats: Reading<Stats>,
}

pub(super) async fn list(
    session: Session,
    Params(selection): Params<Selection>,
    Params(position): Params<Position>,
) -> PageResult {
    let (mut query, reads) = (selection.query()?, &session.console.reads);
    let invalid = || PageError::invalid("the position in the list is malformed");
    let after = position.after.as_deref().map(|text| Cursor::parse(text).ok_or_else(invalid)).transpose()?;
    (query.limit, query.newest_first) = (Some(PAGE_SIZE), true);
    let (failures, listed) = (session.admin().failures().clone(), query.clone());
    let list = async move { failures.list(&listed, after).await };
    // Only dead letters are indexed for every filter, and no index helps with errors that quote free text.
    let page = async {
        Ok::<_, PageError>(if query.state == State::Dead && query.error.is_none() && query.cause.is_none() {
            Some(list.await?)
        } else {
            reads.get(format!("list {query:?} {after:?}"), list).await?.current().as_deref().cloned()
        })
    };
    let (page, consumers) = tokio::join!(page, session.admin().consumers());
    let (page, consumers) = (page?, part(session.admin(), "the consumers", consumers)?.unwrap_or_default());

    query.limit = Some(MAX_CAUSES);
    let (failures, state, consumer) =
        (session.admin().failures().clone(), query.state, query.consumer.clone());
    let counts = reads.get(format!("states {consumer:?}"), count_tabs(failures.clone(), consumer));
    let stats = reads.get(format!("causes {query:?}"), async move { failures.causes(&query).await });
    let (stats, counts) = tokio::join!(stats, counts);
    // The counts also read the table of keys, which the list does not need.
    let (stats, counts) = (stats?, counts.ok());

    let tab = |(index, it): (usize, State)| Tab {
        text: names(it).title,
        count: counts.as_ref().and_then(|counts| Some(counts.value.as_ref()?[index])),
        link: Selection::of(it, &selection.consumer).link(),
        is_current: it == state,
    };
    let selected =
        consumers.iter().filter(|it| selection.consumer.is_empty() || it.name == selection.consumer);
    let mut consumer_names = Vec::from_iter(consumers.iter().map(|it| it.name.clone()));
    consumer_names
        .extend(super::given(&selection.consumer).filter(|name| consumers.iter().all(|it| it.name != *name)));
    Ok(render(&Failures {
        layout: Layout::new(&session, "failures", names(state).title)
            .pending(page.is_none() || stats.is_pending() || counts.as_ref().is_some_and(Reading::is_pending))
            .selectable(page.as_ref().is_some_and(|page| !page.letters.is_empty())),
        tabs: TABS.into_iter().enumerate().map(tab).collect(),
        counts_age: counts.and_then(|counts| counts.age),
        at_broker: selected.filter_map(AtBroker::of).collect(),
        consumers: consumer_names,
        names: names(state),
        is_first: after.is_none(),
        selection,
        state,
        page,
        stats,
    }))
}

/// Counts the messages of each of the [`TABS`], whose links keep only the consumer.
async fn count_tabs(failures: StoredFailures, consumer: Option<String>) -> Result<[u64; 4], StoreError> {
    let mut query = Query::default();
    query.consumer = consumer;
    let dead = failures.count(&query).await?.iter().map(|(_, count)| count).sum();
    let backlogs = failures.backlogs(&query).await?;
    let sum = |count: fn(&Backlog) -> u64| backlogs.iter().map(count).sum();
    Ok([dead, sum(|it| it.retrying), sum(|it| it.waiting), sum(|it| it.early)])
}

impl Failures {
    /// The error of the first listed message.
    fn example(&self) -> Option<&str> {
        self.page.as_ref()?.letters.first()?.letter.error.as_deref()
    }

    /// The current selection, narrowed to one cause.
    fn group(&self, cause: &Cause) -> Selection {
        Selection {
            consumer: cause.consumer.clone(),
            class: cause.failure_class.clone().unwrap_or_default(),
            cause: Some(cause.cause.clone().unwrap_or_default()),
            ..self.selection.clone()
        }
    }

    fn next_link(&self, after: &Cursor) -> String {
        link(&self.selection.link(), &[("after", after)])
    }

    fn unfiltered_link(&self) -> String {
        Selection::of(self.state, "").link()
    }

    /// The notices must not push other consumers' messages out of sight.
    fn has_notices_first(&self) -> bool {
        !self.selection.consumer.is_empty() || self.page.as_ref().is_some_and(|page| page.letters.is_empty())
    }

    /// Whether an empty list would say nothing about the selected consumer.
    fn is_only_at_broker(&self) -> bool {
        !self.selection.consumer.is_empty() && !self.at_broker.is_empty()
    }
}
