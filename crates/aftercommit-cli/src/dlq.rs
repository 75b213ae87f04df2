//! The `dlq` commands.

mod action;
mod end;
mod format;
mod inbox;
mod inspect;
mod report;

use aftercommit::core::BrokerError;
use aftercommit::inbox::letters::{DeadLetters, LettersError};
use aftercommit::{RetryPolicy, Subscription};
use tokio_util::sync::CancellationToken;

use crate::args::{DlqCommand, LettersArgs};
use crate::database::require_queue_file;
use crate::error::CliError;
use crate::interrupt::{self, stoppable};

const ON_INTERRUPT: &str = "finishing the current dead letter";
const NOT_FOUND: &str = "dead letter not found";

pub(crate) async fn run(command: DlqCommand) -> Result<u8, CliError> {
    // Safe to abort at any point: at worst, a dead letter that was already replayed remains queued.
    let operation = async |stop: &CancellationToken| match &command {
        DlqCommand::List(args) => inspect::list(args, stop).await,
        DlqCommand::Show(args) => inspect::show(args, stop).await,
        DlqCommand::Replay(args) => action::replay(args, stop).await,
        DlqCommand::Discard(args) => action::discard(args, stop).await,
    };
    stoppable(ON_INTERRUPT, operation).await
}

async fn unless_stopped<T>(
    stop: &CancellationToken,
    operation: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    interrupt::unless_stopped(stop, "the broker", operation).await
}

async fn open(args: &LettersArgs) -> Result<DeadLetters, CliError> {
    let url = args.broker()?;
    require_queue_file(&url).await?;
    // An empty policy, because dead letters need no retry tiers.
    let subscription = Subscription::new(&args.consumer, &args.source)?.with_retry(RetryPolicy::new([])?);
    let broker =
        aftercommit::connect(&url).await.map_err(CliError::context("failed to connect to the broker"))?;
    Ok(DeadLetters::new(broker, subscription).silence(args.wait).look_at(args.look_at))
}

const NAMES_ADVICE: &str = "check that --source and --consumer match the consumer's subscription; its dead-letter queue is \
    created when the subscription is declared";
const TABLES_ADVICE: &str = "check that this is the consumer's database and schema (--schema NAME)";
const STALLED_ADVICE: &str = "nothing is lost; check for a quota on this client, another reader of these dead letters or an \
    open transaction, then run the command again (a --wait above 60s waits longer)";
const RETRY_ADVICE: &str = "nothing is lost; fix the cause, then run the command again";

fn failed(error: LettersError) -> CliError {
    let advice = match &error {
        LettersError::Broker(BrokerError::Topology { .. }) => NAMES_ADVICE,
        LettersError::Store(_) => TABLES_ADVICE,
        LettersError::Stalled { .. } => STALLED_ADVICE,
        _ => RETRY_ADVICE,
    };
    CliError::new(error, Some(advice))
}
