//! `consume --try` for a file that posts: prints each sample's request, and with `--send` sends it.

use std::path::Path;
use std::time::{Duration, Instant};

use aftercommit::core::driver::dead_letter::readable;
use aftercommit::core::{ConsumerName, MessageId};
use aftercommit::http::Endpoint;
use aftercommit::inbox::InboxStore as _;
use aftercommit::inbox::driver::Session as _;
use aftercommit::inbox::driver::lease::{NoResponse, RECORD_WAIT};
use aftercommit::inbox::lease::Throttled;
use aftercommit::{FailureClass, Message, ServiceError};
use aftercommit_diagnostics::command::{CommandError, dry_run_failed};
use aftercommit_statements::Mapping;

use super::dry_run::{Tried, try_samples};
use super::post::Posts;
use crate::args::SampleArgs;
use crate::config::Config;
use crate::database::{Database, with_store};
use crate::output;
use crate::table::MAX_CELL;

const LOOKUP_INTERVAL: Duration = Duration::from_millis(100);

/// Stands for an id that only the broker can supply, such as a position.
const UNKNOWN_ID: &str = "ID-FROM-THE-BROKER";

const NO_RECORD: &str = "dead-lettered: the application reported success, but committed no inbox record; it must insert that \
    into inbox_messages of this database, in the transaction of its work";
const LATE_RECORD: &str =
    "warning: the application responded before it committed; respond only after the commit";

impl Posts {
    /// `database` is needed only to verify what is sent.
    pub(super) async fn try_samples(
        &self,
        database: Option<&Database>,
        config: &Config,
        mapping: &Mapping,
        (file, args): (&Path, &SampleArgs),
    ) -> Result<u8, CommandError> {
        let consumer = &config.first().consumer;
        if let Some(database) = database {
            // Without the tables, the application's effect could not be verified.
            with_store!(database, |store| store.check().await)
                .map_err(|error| crate::startup::failed(ServiceError::Consumer(error.into())))?;
        }
        let endpoints = self.endpoints(mapping);
        let apply = async |tried: Tried<'_>| {
            let Some(endpoint) = endpoints.of_route(tried.route) else { return Ok(Ok(())) };
            let id = match tried.id {
                // A sample's own id could make a real message a duplicate.
                _ if args.send => MessageId::new(format!("try-{}", uuid::Uuid::new_v4())),
                Some(id) => Ok(id.clone()),
                None => MessageId::new(UNKNOWN_ID),
            };
            let id = id.map_err(|error| CommandError::new(error, None))?;
            output::out(format!("  POST {endpoint}"));
            for (name, value) in endpoint.preview(tried.message, consumer, id.as_str()) {
                output::out(format!("    {name}: {}", readable(&value, MAX_CELL)));
            }
            if !args.send {
                return Ok(Ok(()));
            }
            send(database, endpoint, tried.message, consumer, &id).await
        };
        let tally = try_samples(config, mapping, (file, args), apply).await?;
        Ok(tally.report(if args.send {
            "the application's changes remain"
        } else {
            "nothing was sent, which --send does"
        }))
    }
}

/// The inner error says what would become of the message.
async fn send(
    database: Option<&Database>,
    endpoint: &Endpoint,
    message: &Message,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Result<Result<(), String>, CommandError> {
    let has_record = async || {
        let Some(database) = database else { return Ok(false) };
        let found =
            with_store!(database, |store| async { store.open().await?.has_records(consumer, &[id]).await }
                .await);
        found.map(|found| found == [true]).map_err(dry_run_failed)
    };
    if let Err(failure) = endpoint.post(message, consumer, id.as_str()).await {
        let result = match failure.class() {
            FailureClass::Infrastructure => "waiting",
            _ if failure.find::<NoResponse>().is_none() && has_record().await? => {
                "dead-lettered, because its inbox record was committed although the request failed"
            }
            _ if failure.find::<Throttled>().is_some() => "retried without spending an attempt",
            FailureClass::Poison => "dead-lettered",
            _ => "retried",
        };
        return Ok(Err(format!("{result}: {}", failure.chain())));
    }
    if database.is_none() {
        output::out("  the application reported success");
        return Ok(Ok(()));
    }
    let responded_at = Instant::now();
    let mut is_late = false;
    while !has_record().await? {
        if responded_at.elapsed() >= RECORD_WAIT {
            return Ok(Err(NO_RECORD.to_owned()));
        }
        if !std::mem::replace(&mut is_late, true) {
            output::err(format!("waiting up to {RECORD_WAIT:?} for the inbox record"));
        }
        tokio::time::sleep(LOOKUP_INTERVAL).await;
    }
    if is_late {
        output::warn(LATE_RECORD);
    }
    output::out("  the application has committed the inbox record");
    Ok(Ok(()))
}
