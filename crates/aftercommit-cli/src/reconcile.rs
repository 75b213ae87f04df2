//! `inbox reconcile`: compares two services' databases by a business key. They share no transaction, so only such a
//! comparison reveals a lost message.

mod compare;
mod keys;
mod outbox;
mod report;

use aftercommit_diagnostics::command::CommandError;
use tokio_util::sync::CancellationToken;

use crate::args::ReconcileArgs;
use crate::interrupt::stoppable;
use crate::output;
use compare::{Findings, compare};
use keys::KeyQuery;

pub(crate) async fn run(mut args: ReconcileArgs) -> Result<u8, CommandError> {
    let urls = args.resolve()?;
    // Safe to abort at any point, because it only reads.
    stoppable("stopping", async |stop: &CancellationToken| {
        let done = stop.run_until_cancelled(reconcile(&args, urls)).await;
        done.unwrap_or(Err(CommandError::Interrupted))
    })
    .await
}

async fn reconcile(args: &ReconcileArgs, [first, second]: [String; 2]) -> Result<u8, CommandError> {
    let mut findings = Findings::new(args.limit);
    let mut left = KeyQuery::open(&first, "--keys", &args.keys).await?;
    let mut right = KeyQuery::open(&second, "--with-keys", &args.with_keys).await?;
    {
        let (mut left, mut right) = (left.keys(), right.keys());
        let read = [left.count(), right.count()];
        let progress = async {
            loop {
                tokio::time::sleep(output::PROGRESS_INTERVAL).await;
                let [first, second] = read.each_ref().map(|count| count.get());
                output::err(format!(
                    "read {first} keys from the first database and {second} from the second so far"
                ));
            }
        };
        tokio::select! {
            done = compare(&mut left, &mut right, &mut findings) => done?,
            () = progress => {}
        }
    }
    left.close().await;
    right.close().await;
    let reasons = outbox::inspect(&first, &args.store, &findings).await;
    Ok(report::print(&findings, &reasons, args))
}
