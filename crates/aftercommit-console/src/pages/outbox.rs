//! The outbox's failed, blocking, pending and scheduled events.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_admin::Admin;
use aftercommit_core::StoreError;
use aftercommit_outbox::admin::{Group, OutboxEntry, OutboxFilter, Status};
use askama::Template;
use serde::{Deserialize, Serialize};

use super::event::{destination, status};
use super::{Layout, PAGE_SIZE, PageResult, Tab, given, render};
use crate::format::{Age as _, Number as _, Text as _, Time as _};
use crate::reads::Reading;
use crate::request::{Params, Session, link};

/// How many failed events one query reads in the search for blocking ones.
const SCAN_SIZE: usize = 1000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum View {
    #[default]
    Failed,
    Blocked,
    Pending,
    Scheduled,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub(super) struct Position {
    view: View,
    /// The position of the previous page's last event, or 0.
    after: i64,
}

/// The events that a page's address selects.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Events {
    #[serde(skip_serializing_if = "String::is_empty")]
    destination: String,
    #[serde(skip_serializing_if = "String::is_empty", rename = "type")]
    event_type: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    aggregate: String,
    pub(super) id: Option<String>,
}

#[derive(Template)]
#[template(path = "outbox.html")]
struct Outbox {
    layout: Layout,
    view: View,
    events: Events,
    tabs: Vec<Tab>,
    counts_age: Option<Duration>,
    /// One more than is shown, if there are more. `None` while they are being searched for.
    entries: Option<Arc<Vec<OutboxEntry>>>,
    is_first: bool,
    stats: Reading<Vec<Group>>,
}

impl Events {
    pub(super) fn filter(&self) -> OutboxFilter {
        let mut filter = OutboxFilter::default();
        [filter.destination, filter.event_type, filter.aggregate_id] =
            [&self.destination, &self.event_type, &self.aggregate].map(|it| given(it));
        filter.id.clone_from(&self.id);
        filter
    }

    pub(super) fn link(&self) -> String {
        link("outbox", &Self { id: None, ..self.clone() })
    }

    fn is_filtered(&self) -> bool {
        *self != Self::default()
    }
}

impl View {
    /// The parameter, the title, what the list has, and what an empty one means.
    const fn texts(self) -> [&'static str; 4] {
        match self {
            Self::Failed => {
                ["failed", "Failed", "An event fails when the relay stops retrying it.", "No failed events"]
            }
            Self::Blocked => [
                "blocked",
                "Blocked",
                "With strict order, an aggregate's later events wait until its failed event is retried or discarded.",
                "No blocked aggregates",
            ],
            Self::Pending => [
                "pending",
                "Pending",
                "Pending events wait for a relay or for their next attempt.",
                "No pending events",
            ],
            Self::Scheduled => [
                "scheduled",
                "Scheduled",
                "Scheduled events are published when their time comes.",
                "No scheduled events",
            ],
        }
    }

    const fn has_failed_events(self) -> bool {
        matches!(self, Self::Failed | Self::Blocked)
    }

    const fn order(self) -> &'static str {
        match self {
            Self::Failed | Self::Blocked => "Newest first",
            Self::Pending => "Newest first, by due time",
            Self::Scheduled => "Soonest first",
        }
    }

    /// How many of a group's events the view lists.
    const fn count(self, group: &Group) -> u64 {
        match (self, group.status) {
            (Self::Failed, Status::Failed) | (Self::Pending | Self::Scheduled, Status::Pending) => {
                group.events
            }
            (Self::Blocked, Status::Failed) => group.holds_up,
            _ => 0,
        }
    }

    async fn read(
        self,
        admin: Admin,
        mut filter: OutboxFilter,
        after: i64,
    ) -> Result<Vec<OutboxEntry>, StoreError> {
        let (outbox, limit, mut before) = (admin.outbox(), PAGE_SIZE + 1, (after != 0).then_some(after));
        filter.status = Some(if self.has_failed_events() { Status::Failed } else { Status::Pending });
        match self {
            Self::Failed | Self::Pending => outbox.list_newest(&filter, before, limit).await,
            Self::Scheduled => outbox.list_scheduled(&filter, limit).await,
            Self::Blocked => {
                let mut found = Vec::new();
                loop {
                    let failed = outbox.list_newest(&filter, before, SCAN_SIZE).await?;
                    before = failed.get(SCAN_SIZE - 1).map(|last| last.position);
                    found.extend(
                        failed.into_iter().filter(|it| it.holds_up.is_some() && it.waits_for.is_none()),
                    );
                    if found.len() >= limit || before.is_none() {
                        found.truncate(limit);
                        return Ok(found);
                    }
                }
            }
        }
    }
}

pub(super) async fn list(
    session: Session,
    Params(Position { view, after }): Params<Position>,
    Params(events): Params<Events>,
) -> PageResult {
    let (reads, admin, filter) = (&session.console.reads, session.admin().clone(), events.filter());
    let (key, read) =
        (format!("events {view:?} {filter:?} {after}"), view.read(admin.clone(), filter.clone(), after));
    // No index has the filters.
    let entries = if events.is_filtered() || view == View::Blocked {
        reads.get(key, read).await?.current()
    } else {
        Some(Arc::new(read.await?))
    };
    let count = |is_scheduled: bool| {
        let (admin, filter) = (admin.clone(), filter.clone());
        reads.get(format!("groups {is_scheduled} {filter:?}"), async move {
            if is_scheduled { admin.outbox().scheduled_stats(&filter) } else { admin.outbox().stats(&filter) }
                .await
        })
    };
    let (stats, scheduled) = tokio::join!(count(false), count(true));
    // The other views do not need the table of scheduled events.
    let (stats, scheduled) = (stats?, scheduled.ok());
    let groups = |it: View| {
        if it == View::Scheduled { scheduled.as_ref()?.value.as_ref() } else { stats.value.as_ref() }
    };
    let tab = |it: View| Tab {
        text: it.texts()[1],
        count: groups(it).map(|groups| groups.iter().map(|group| it.count(group)).sum()),
        link: link(&events.link(), &[("view", it)]),
        is_current: it == view,
    };
    Ok(render(&Outbox {
        layout: Layout::new(&session, "outbox", "Outbox")
            .pending(
                entries.is_none()
                    || stats.is_pending()
                    || scheduled.as_ref().is_some_and(Reading::is_pending),
            )
            .selectable(view != View::Pending && entries.as_ref().is_some_and(|it| !it.is_empty())),
        tabs: [View::Failed, View::Blocked, View::Pending, View::Scheduled].map(tab).into(),
        counts_age: stats.age.max(scheduled.and_then(|it| it.age)),
        is_first: after == 0,
        view,
        events,
        entries,
        stats,
    }))
}

impl Outbox {
    fn action_link(&self, action: &str) -> String {
        link(&format!("event-action?action={action}"), &self.events)
    }

    fn page_link(&self, after: i64) -> String {
        link(&self.events.link(), &(("view", self.view), ("after", after)))
    }

    /// The link to the next page, if the list has more events and can be paged.
    fn next_link(&self) -> Option<String> {
        let entries =
            self.entries.as_ref().filter(|it| it.len() > PAGE_SIZE && self.view.has_failed_events())?;
        Some(self.page_link(entries[PAGE_SIZE - 1].position))
    }
}
