//! `dlq dead-letter` and `dlq move`.

use aftercommit::Subscription;
use aftercommit::admin::Operation;
use aftercommit::core::{Fault, StoreError};
use aftercommit::inbox::dead_letters::State;
use aftercommit::inbox::driver::admin::Role;
use aftercommit_diagnostics::command::CommandError;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::action::select;
use super::target::Target;
use super::{RETRY_ADVICE, store_failed, unread};
use crate::args::{DeadLetterArgs, MoveArgs};
use crate::consumer::known;
use crate::database::{Access, Purpose};
use crate::inbox::error::LABEL;
use crate::{audit, exit, output};

pub(super) async fn dead_letter(args: &DeadLetterArgs, target: &Target<'_>) -> Result<u8, CommandError> {
    const MISSING: &str = "retrying message not found; `aftercommit dlq list --state retrying` lists them";
    let filter = args.letters.filter();
    let usage = |what: &str| Err(CommandError::Usage(what.to_owned()));
    if !target.is_database {
        return usage(
            "only a retry in a database can be dead-lettered; pass --database URL and --failures database",
        );
    }
    if args.letters.state != State::Retrying {
        return usage("only a retrying message can be dead-lettered; omit --state");
    }
    if filter.is_all() && !args.all {
        return usage("no retrying messages selected; pass --id, another filter or --all");
    }
    let mut total = Total::new("dead-lettered", "deadLettered", args.letters.json);
    let changed = target.with_admin(Purpose::Operator, async |admin| {
        let Some(query) = select(admin.failures(), target, filter, Some("--consumer NAME")).await? else {
            return Ok(Ok(0));
        };
        let recording = audit::record(&admin, &Operation::DeadLetter(&query), false, target.stop).await?;
        Ok(admin.dead_letter(&query, recording, |count| total.set(count)).await)
    });
    let error = changed.await?.err();
    Ok(total.finish(error, target.stop, args.letters.selects_one().then_some(MISSING)))
}

pub(super) async fn move_messages(args: &MoveArgs, stop: &CancellationToken) -> Result<u8, CommandError> {
    const MISSING: &str =
        "this consumer has no stored message from that source; check --consumer and --source";
    let (url, config) = args.connection.resolve()?;
    let store = args.store.with_config(config.as_ref());
    let consumer =
        args.consumer.as_deref().or(config.as_ref().map(|config| config.first().consumer.as_str()));
    let (consumer, source) = (consumer.unwrap_or_default(), args.source.as_str());
    let (from, to) =
        (Subscription::new(consumer, source)?, Subscription::new(consumer, args.to.as_str())?.source);
    if source == to {
        return Err(CommandError::Usage(
            "--source and --to are the same; pass the new source as --to".to_owned(),
        ));
    }
    let access =
        Access { url: &url, store: &store, label: LABEL, role: Role::Operator, failed: store_failed };
    let (database, admin) = access.open(Purpose::Operator, stop).await?;
    let code = async {
        let mut total = Total::new("moved", "moved", args.json);
        known::warn(&admin, Some(consumer), stop).await?;
        let recording = audit::record(&admin, &Operation::Move(consumer, source, &to), false, stop).await?;
        let moved = async {
            admin.move_messages(&from, &to, recording, |count| total.set(count)).await?;
            // Shows a misspelt name.
            let mut unread = admin.unread_sources(&[]).await?;
            unread.retain(|it| it.consumer == consumer);
            unread::warn(&unread);
            Ok(())
        };
        let error = moved.await.err();
        Ok(total.finish(error, stop, Some(MISSING)))
    }
    .await;
    database.close().await;
    code
}

/// Reports the number of changed messages.
struct Total {
    verb: &'static str,
    json_key: Option<&'static str>,
    count: u64,
    progress: output::Progress,
}

impl Total {
    fn new(verb: &'static str, json_key: &'static str, is_json: bool) -> Self {
        Self { verb, json_key: is_json.then_some(json_key), count: 0, progress: output::Progress::new() }
    }

    fn set(&mut self, count: u64) {
        self.count = count;
        self.progress.report(|| format!("{} {count}", self.verb));
    }

    /// Prints the result, and returns the exit code. `missing` is the error if nothing was changed.
    fn finish(self, error: Option<StoreError>, stop: &CancellationToken, missing: Option<&str>) -> u8 {
        let error = match error {
            Some(error) if error.fault() == Fault::Refused => {
                Some(CommandError::new(error, Some(RETRY_ADVICE)))
            }
            Some(error) => Some(store_failed(error)),
            None => stop.is_cancelled().then_some(CommandError::Interrupted),
        };
        let missing = missing.filter(|_| error.is_none() && self.count == 0);
        let code = error.as_ref().map_or(missing.map_or(exit::OK, |_| exit::FAILED), exit::code);
        if let Some(key) = self.json_key {
            output::out(exit::with_result(json!({ key: self.count }), error.as_ref(), missing, code));
        } else {
            output::out(format!("{} {}", self.verb, self.count));
            missing.into_iter().for_each(output::err);
        }
        error.map_or(code, |error| exit::print_error(&error, &[]))
    }
}
