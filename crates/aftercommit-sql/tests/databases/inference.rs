//! Programs that leave a handler's types to inference. Each must compile without further annotations.
#![allow(dead_code, reason = "the compiler checks these functions")]

use aftercommit_core::{BoxError, EventType, Failure, Message};
use aftercommit_inbox::driver::LeaseStore;
use aftercommit_inbox::{
    AnyResult as _, Consumer, Decision, Deduplicator, Handled, InboxStore, Lease, LeaseRouter, Router,
    batch_fn, handler_fn, leased, raw_batch_fn, raw_fn, typed, typed_batch_fn, typed_fn, typed_with_fn,
};

struct Db;

#[derive(serde::Serialize, serde::Deserialize)]
struct Placed;

impl EventType for Placed {
    const TOPIC: &str = "orders";
    const TYPE: &str = "placed";
}

/// Not an `Error`, so it can have its own conversion.
struct Refusal;

impl From<Refusal> for Failure {
    fn from(_: Refusal) -> Self {
        Self::poison("refused")
    }
}

async fn returns<T, E>(_: &mut Db, _: &Placed) -> Result<T, E> {
    std::future::pending().await
}

fn boxed_closures_infer_handled_and_failure<S: InboxStore<Connection = Db>>(
    store: fn() -> S,
) -> Vec<Consumer<S>> {
    let parse = typed(|_: &mut Db, text: &String, _| {
        Box::pin(async move {
            text.parse::<u32>()?;
            Ok(Handled::Applied)
        })
    });
    let router = Router::new()
        .on("a", 1, parse)
        .on("b", 1, handler_fn(|_: &mut Db, _| Box::pin(async { Err(Failure::poison("no")) })))
        .on("c", 1, handler_fn(|_: &mut Db, _| Box::pin(async { Err(std::fmt::Error.into()) })))
        .on("d", 1, handler_fn(|_: &mut Db, _| Box::pin(std::future::pending())));
    let collect = batch_fn(|_: &mut Db, all| {
        Box::pin(async move { Ok(all.iter().map(|_| Handled::Applied).collect()) })
    });
    vec![
        Consumer::new(store(), router),
        Consumer::new(store(), Router::default()),
        Consumer::batch(store(), collect),
    ]
}

fn closures_need_only_an_error_type<S: LeaseStore<Connection = Db>>(store: fn() -> S) -> Vec<Consumer<S>> {
    let decoded = typed_with_fn(|_| Ok(1), async |_: &mut Db, _: &u32, _: &u8| anyhow::Ok(()));
    let router = Router::new()
        .on("a", 1, raw_fn(async |_: &mut Db, _: &Message| anyhow::Ok(Handled::Applied)))
        .on("b", 1, typed_fn(|_: &mut Db, _: &u32| async { Ok::<_, Failure>(Handled::Applied) }))
        .on("c", 1, decoded.with_state(1_u8));
    let parse = leased(|text: String, _| async move {
        text.parse::<u32>()?;
        anyhow::Ok(())
    });
    vec![
        Consumer::new(store(), router),
        Consumer::batch(
            store(),
            typed_batch_fn(async |_: &mut Db, _: &[&u32]| anyhow::Ok(vec![Handled::Applied])),
        ),
        Consumer::batch(store(), raw_batch_fn(async |_: &mut Db, _: &[&Message]| anyhow::Ok(()))),
        Consumer::leased(store(), parse),
    ]
}

fn generic_arguments_can_be_named<S: InboxStore<Connection = Db>>(store: S) -> Consumer<S> {
    let handler = typed_fn::<Placed, _, [(); 2]>(returns::<Handled, Failure>);
    Consumer::new(store, Router::<S>::new().on("a", 1, handler))
}

fn own_lease_bound<S: LeaseStore, Fut>(store: S, function: fn(u32, Lease) -> Fut) -> Consumer<S>
where
    Fut: Future<Output = Result<Handled, Failure>> + Send + 'static,
{
    Consumer::leased(store, leased(function))
}

fn functions_return_any_error<S: LeaseStore<Connection = Db>>(store: fn() -> S) -> Vec<Consumer<S>> {
    async fn call(_: u32, _: Lease) -> anyhow::Result<()> {
        Ok(())
    }
    let router = Router::new()
        .on("a", 1, typed_fn(returns::<(), anyhow::Error>))
        .on("b", 1, typed_fn(returns::<Handled, std::io::Error>))
        .event(returns::<(), BoxError>)
        .event(returns::<(), Refusal>)
        .event(async |_: &mut Db, _: &Placed, _: &Message| anyhow::Ok(()));
    let stateful = Router::new()
        .event(returns::<(), anyhow::Error>)
        .event(async |_: &mut Db, _: &Placed, _: &Message| anyhow::Ok(()))
        .event(async |_: &mut Db, _: &Placed, _: &u8| anyhow::Ok(()))
        .event(async |_: &mut Db, _: &Placed, _: &Message, _: &u8| anyhow::Ok(()))
        .with_state(std::sync::Arc::new(1_u8));
    vec![
        Consumer::new(store(), router),
        Consumer::new(store(), stateful),
        Consumer::new(store(), typed_fn(returns::<(), anyhow::Error>.any_result())),
        Consumer::leased(store(), leased(call)),
    ]
}

fn closures_capture_and_routers_merge<S: InboxStore<Connection = Db>>(name: String) -> Router<S> {
    let capturing = Router::new().event(async move |_: &mut Db, _: &Placed| {
        std::future::ready(()).await;
        anyhow::ensure!(!name.is_empty());
        Ok(())
    });
    capturing.merge(Router::new().event(returns::<(), BoxError>))
}

fn lease_functions_take_the_event_and_borrow_the_lease<S: LeaseStore<Connection = Db>>() -> LeaseRouter<S> {
    async fn call(_: &Placed, _: &Lease) -> anyhow::Result<u32> {
        Ok(1)
    }
    async fn notify(_: Placed, _: Lease, _: &u8) -> anyhow::Result<()> {
        Ok(())
    }
    LeaseRouter::new()
        .event_with_commit(call, async |_: &mut Db, _: &u32| anyhow::Ok(()))
        .event_with_commit(call, async |_: &mut Db, _: &u32, _: &Message| anyhow::Ok(()))
        .event_with_commit(call, async |_: &mut Db, _: &Placed, _: &u32| anyhow::Ok(()))
        .event_with_commit(call, async |_: &mut Db, _: &Placed, _: &u32, _: &u8| anyhow::Ok(()))
        .event_with_commit(notify, async |_: &mut Db, _: &Placed| anyhow::Ok(()))
        .before(returns::<Decision, Failure>)
        .before(async |_: &mut Db, _: &Placed, _: &Message, _: &u8| anyhow::Ok(Decision::Call))
        .with_state(1_u8)
}

async fn append_takes_any_form_without_a_trait(
    outbox: aftercommit_sql::PgOutbox,
    db: &mut sqlx::PgConnection,
    event: aftercommit_outbox::Event,
) -> anyhow::Result<()> {
    outbox.append(db, Placed).await?;
    outbox.append(db, &Placed).await?;
    outbox.append(db, &event).await?;
    outbox.append(db, &[event.clone(), event.clone()]).await?;
    outbox.append(db, vec![event.clone()]).await?;
    outbox.schedule(db, Placed, std::time::SystemTime::now()).await?;
    Ok(outbox.append(db, event).await?)
}

async fn question_mark_converts_both_ways<S: InboxStore<Connection = Db>>(
    inbox: Deduplicator<S>,
) -> Result<(), Box<dyn std::error::Error>> {
    inbox.once::<u32>("a", async |db| Ok(returns::<_, anyhow::Error>(db, &Placed).await?)).await?;
    Ok(returns::<(), Failure>(&mut Db, &Placed).await?)
}

fn ids_are_borrowed_or_converted(any: impl Into<bytes::Bytes>, order: &(String, u32)) -> Message {
    Message::default().with_id(any).with_id("a").with_id(vec![1]).with_id(&b"a"[..]).with_id(&order.0)
}
