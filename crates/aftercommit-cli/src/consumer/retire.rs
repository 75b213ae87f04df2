//! `consumer retire`.

use aftercommit::admin::driver::{RetireError, RetiredSource, Retirement};
use aftercommit::admin::{Admin, Operation, Retire};
use aftercommit::core::ConsumerName;
use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command::CommandError;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::args::consumer::RetireArgs;
use crate::config::{broker_url, missing_url};
use crate::database::connect_to_broker;
use crate::table::printable;
use crate::{audit, exit, output};

const CONFIRM: &str = "let the consumer handle those messages first, or pass --discard to lose them";

pub(super) async fn run(
    args: &RetireArgs,
    consumer: &ConsumerName,
    admin: &Admin,
) -> Result<u8, CommandError> {
    let config = args.target.connection.load()?;
    let url = broker_url(args.broker.as_deref(), config.as_ref())?.ok_or_else(|| missing_url("broker"))?;
    let broker = connect_to_broker(&url).await?;
    let mut retire = Retire::new(consumer.clone());
    retire.source.clone_from(&args.source);
    retire.discards = args.discard;
    let name = printable(consumer.as_str());
    let mut retirement =
        admin.plan_retirement(&broker, &retire).await.map_err(|error| failed(&name, error))?;
    if !args.target.json {
        show(&retirement);
    }

    let is_unconfirmed = retirement.loses_messages() && !args.discard;
    let is_retired = !args.dry_run && !is_unconfirmed;
    if is_retired {
        let recording =
            audit::record(admin, &Operation::Retire(&retire), false, &CancellationToken::new()).await?;
        retirement = admin.retire(&broker, &retire, recording).await.map_err(|error| failed(&name, error))?;
    }
    let error = (is_unconfirmed && !args.dry_run).then(|| {
        CommandError::failed(format!("retiring {name} would lose messages, so nothing was deleted"), CONFIRM)
    });
    let code = error.as_ref().map_or(exit::OK, |error| exit::print_error(error, &[]));
    if args.target.json {
        let object = json!({
            "consumer": consumer.as_str(),
            "retired": is_retired,
            "losesMessages": retirement.loses_messages(),
            "sources": Value::from_iter(retirement.sources.iter().map(source_object)),
            "remainingSources": retirement.remaining,
            "unreadTopics": retirement.unread_topics,
        });
        output::out(exit::with_result(object, error.as_ref(), None, code));
    } else if is_retired && retirement.remaining.is_empty() {
        output::out(format!("retired {name}; its inbox records stay"));
    } else if is_retired {
        let sources = Vec::from_iter(retirement.sources.iter().map(|it| it.source.as_str())).join(", ");
        output::out(format!(
            "retired {} of {name}, which keeps {}",
            inert(&sources),
            inert(&retirement.remaining.join(", "))
        ));
    } else if args.dry_run && is_unconfirmed {
        output::out(format!("dry run: nothing was deleted; {CONFIRM}"));
    } else if args.dry_run {
        output::out("dry run: nothing was deleted");
    }
    Ok(code)
}

fn show(retirement: &Retirement) {
    for source in &retirement.sources {
        let name = inert(&source.source);
        let losses = source.losses();
        if losses.is_empty() {
            output::out(format!("{name}: no message would be lost"));
        } else {
            output::out(format!("{name}: these would be lost:\n  {}", losses.join("\n  ")));
        }
        if source.backlog.is_none() {
            output::out(format!(
                "{name}: the broker does not report its backlog, which may be empty; RabbitMQ needs `management` in its URL for that"
            ));
        }
        if !source.shared_with.is_empty() {
            let others = source.shared_with.join(", ");
            output::out(format!("{name}: the queue stays at the broker for {}", inert(&others)));
        }
    }
    for topic in &retirement.unread_topics {
        output::out(format!(
            "{}: no consumer of this database would be left; if the broker then keeps its events for nobody, new ones stay in the \
             outbox as unroutable",
            inert(topic)
        ));
    }
}

fn source_object(source: &RetiredSource) -> Value {
    json!({
        "source": source.source,
        "sharedWith": source.shared_with,
        "backlog": source.backlog,
        "retries": source.retries,
        "deadLetters": source.dead_letters,
        "storedMessages": source.stored_messages,
        "unpublishedEvents": source.unpublished_events,
        "missedEvents": source.missed_events,
    })
}

fn failed(name: &str, error: RetireError) -> CommandError {
    match error {
        RetireError::Unknown(reason) => CommandError::Usage(inert(&reason).to_string()),
        RetireError::Refused(reason) => CommandError::failed(
            format!("{name} cannot be retired: {}", inert(&reason)),
            "nothing was deleted",
        ),
        _ => CommandError::context_or(
            format!("failed to retire {name}"),
            "fix the cause named above, then run the command again",
        )(error),
    }
}
