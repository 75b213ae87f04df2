//! A message that crashes every process that handles it.

use std::process::Stdio;

use aftercommit_core::{BoxError, Message};
use aftercommit_end_to_end::crash_process::{ABORTING_ID, CRASH_LIMIT, command, subscription};
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::until::TIMEOUT;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;
use tokio::time::timeout;

use crate::setup::{Setup, class, message_with_id, messages_with_ids};
use crate::support::TestResult;

pub(crate) async fn with_id(product: Product) -> TestResult {
    is_dead_lettered_alone(product, message_with_id(ABORTING_ID)).await
}

pub(crate) async fn without_id(product: Product) -> TestResult {
    is_dead_lettered_alone(product, Message::new(ABORTING_ID)).await
}

/// Restarts the consumer whenever it dies. The message is dead-lettered at its start limit, and the nineteen delivered
/// with it are applied.
async fn is_dead_lettered_alone(product: Product, aborting: Message) -> TestResult {
    let setup = Setup::new(product, "abort", subscription).await?;
    let others: Vec<_> = (0..19).map(|number| format!("m{number:02}")).collect();
    let (before, after) = others.split_at(7);
    setup.publish(messages_with_ids(before)).await;
    setup.publish(vec![aborting]).await;
    setup.publish(messages_with_ids(after)).await;

    let mut crashes = 0;
    loop {
        let mut consumer = start(&setup)?;
        if is_dead_lettered_by(&mut consumer).await? {
            setup.database.expect_one_effect_each(&others, TIMEOUT).await;
            consumer.kill().await?;
            break;
        }
        setup.expire_leases().await?;
        crashes += 1;
        assert!(crashes <= CRASH_LIMIT + 1, "the message is never dead-lettered");
    }
    assert_eq!(crashes, CRASH_LIMIT + 1, "the first start is not counted");
    let dead_letters = setup.dead_letters(1).await?;
    let dead_letter =
        dead_letters.values().next().map(|dead_letter| (dead_letter.body.as_deref(), class(dead_letter)));
    assert_eq!(dead_letter, Some((Some(ABORTING_ID.as_bytes()), "crash")));
    setup.database.expect_one_effect_each(&others, TIMEOUT).await;
    Ok(())
}

fn start(setup: &Setup) -> Result<Child, BoxError> {
    // The session timeout bounds how long a dead or unresponsive consumer keeps its partitions.
    let url = match setup.product {
        Product::Kafka => format!("{}?session_timeout=12000", setup.url),
        Product::RocketMq => format!("{}&invisible_time=10000", setup.url),
        Product::SqlQueue | Product::RabbitMq | Product::Classic | Product::Pulsar => setup.url.clone(),
    };
    let mut command =
        command(env!("CARGO_BIN_EXE_crash_process"), "aborting-consumer", &setup.database, &url);
    Ok(command.arg(setup.name()).stdout(Stdio::piped()).spawn()?)
}

/// Returns `true` if the consumer dead-lettered the message, `false` if it crashed.
async fn is_dead_lettered_by(consumer: &mut Child) -> Result<bool, BoxError> {
    use std::os::unix::process::ExitStatusExt as _;

    let mut lines = BufReader::new(consumer.stdout.take().expect("a pipe")).lines();
    if let Some(line) = timeout(TIMEOUT, lines.next_line()).await?? {
        assert_eq!(line, "dead-lettered crash");
        return Ok(true);
    }
    let status = consumer.wait().await?;
    assert_eq!(status.signal(), Some(6), "expected SIGABRT, got {status}");
    Ok(false)
}
