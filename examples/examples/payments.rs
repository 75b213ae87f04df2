//! `payment-service` in lease mode: one charge per order, through an HTTP API that loses responses.
//!
//!     cargo run -p aftercommit-examples --example payments
//!
//! It publishes each order twice. The inbox skips the copies, and the idempotency key makes the retries harmless.

use std::process::ExitCode;
use std::time::Duration;

use aftercommit::inbox::LeaseStore;
use aftercommit::{Consumer, Failure, Handled, Lease, RetryPolicy, Subscription, connect, leased};
use aftercommit_examples::{
    Args, BoxError, Database, OrderCreated, PaymentService, Sql, exit_code, log_to_stderr, new_run,
    on_database, placed, publish, ready,
};

/// Its own exchange or topic, so that it leaves no orders for the other examples.
const EVENTS: &str = "payments.events";

struct Charge {
    order_id: String,
    id: String,
}

/// Runs outside any transaction, and again after a failure or a crash.
async fn charge(
    http: ureq::Agent,
    url: String,
    order: OrderCreated,
    lease: Lease,
) -> Result<Charge, Failure> {
    let request = http.post(url).header("Idempotency-Key", lease.idempotency_key());
    let body = serde_json::to_string(&order)?;
    let id = tokio::task::spawn_blocking(move || request.send(body)?.body_mut().read_to_string()).await??;
    Ok(Charge { order_id: order.order_id, id })
}

/// Commits with the inbox record, once.
async fn record(db: &mut impl Sql, charge: &Charge) -> Result<Handled, Failure> {
    db.run("INSERT INTO payments VALUES ($1, $2)", &[&charge.order_id, &charge.id]).await?;
    Ok(Handled::Applied)
}

fn consumer<S: LeaseStore<Connection: Sql>>(store: S, url: String) -> Consumer<S> {
    let http = ureq::Agent::config_builder()
        .proxy(None)
        .timeout_global(Some(Duration::from_secs(10)))
        .build()
        .new_agent();
    let handler = leased(move |order, lease| charge(http.clone(), url.clone(), order, lease))
        .commit_with(|db: &mut S::Connection, charge, _| Box::pin(record(db, charge)));
    Consumer::leased(store, handler)
}

async fn payments(database: &Database, run: &str) -> Result<usize, BoxError> {
    let (sql, prefix) =
        ("SELECT CAST(count(*) AS text) FROM payments WHERE order_id LIKE $1", format!("order-{run}-%"));
    let count = on_database!(database, store => store.pool().acquire().await?.ask(sql, &[&prefix]).await)?;
    Ok(count.unwrap_or_default().parse()?)
}

async fn run(args: Args) -> Result<bool, BoxError> {
    let (broker, provider, run) = (connect(&args.broker).await?, PaymentService::start()?, new_run());
    let database = Database::open(args.database.as_deref()).await?;
    let table = "CREATE TABLE IF NOT EXISTS payments (order_id text, charge_id text)";
    on_database!(&database, store => store.pool().acquire().await?.run(table, &[]).await)?;

    let orders =
        Subscription::new("payment-service", "payment.orders")?.with_binding(EVENTS, "order.created");
    let orders = placed(&*broker, &orders)?.with_retry(RetryPolicy::new([Duration::from_millis(200); 3])?);
    broker.declare(&orders).await?;
    let url = provider.url().to_owned();
    let running =
        on_database!(database.clone(), store => consumer(store, url).start(broker.clone(), orders).await)?;
    ready(&running).await?;
    let messages = (0..2 * args.orders).map(|number| OrderCreated::example(&run, number / 2).message());
    publish(&*broker, EVENTS, &messages.collect::<Result<Vec<_>, _>>()?).await?;

    let all_paid = async {
        while payments(&database, &run).await? < args.orders {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok::<_, BoxError>(())
    };
    tokio::time::timeout(Duration::from_mins(5), all_paid)
        .await
        .map_err(|_| "not all orders were paid in 5 minutes")??;
    running.shut_down();
    running.ended().await?;

    let (requests, rows) = (provider.requests(), payments(&database, &run).await?);
    println!("orders        {:5}  each published twice", args.orders);
    println!("requests      {:5}  with the retries after lost responses", requests.received);
    println!("charges       {:5}", requests.charged);
    println!("database rows {rows:5}");
    Ok(requests.charged == args.orders && rows == args.orders)
}

#[tokio::main]
async fn main() -> ExitCode {
    log_to_stderr();
    exit_code(match Args::from_env() {
        Ok(args) => run(args).await,
        Err(error) => Err(error),
    })
}
