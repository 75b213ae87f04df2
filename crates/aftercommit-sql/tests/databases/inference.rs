//! Programs that leave a handler's types to inference. Each must compile without further annotations.
#![allow(dead_code, reason = "the compiler checks these functions")]

use aftercommit_core::{BoxError, EventType, Failure, Message};
use aftercommit_inbox::driver::LeaseStore;
use aftercommit_inbox::driver::function::{NoState, Signature};
use aftercommit_inbox::{
    AnyResult as _, Consumer, Deduplicator, Handled, Handler, InboxStore, Lease, Router, lease_fn, leased,
    leased_with_state, raw_batch_fn, raw_fn, typed_batch_fn, typed_fn, typed_with_fn,
};

struct Db;

#[derive(serde::Deserialize)]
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

fn closures_infer_handled_and_failure<S: LeaseStore<Connection = Db>>(store: fn() -> S) -> Vec<Consumer<S>> {
    let stored = async |_: &mut Db, _: &Message| Ok(Handled::Applied);
    let router = Router::new()
        .on("a", 1, raw_fn(stored))
        .on("b", 1, typed_fn(|_: &mut Db, _: &u32| async { Ok(Handled::Applied) }))
        .on("c", 1, typed_fn(async |_: &mut Db, _: &u32| Err(Failure::poison("no"))))
        .on("d", 1, typed_fn(async |_: &mut Db, _: &u32| Err(std::fmt::Error.into())))
        .on("e", 1, typed_fn(async |_: &mut Db, _: &u32| panic!("diverges")))
        .on("f", 1, typed_fn(async |_: &mut Db, _: &u32| std::future::pending().await))
        .on("g", 1, typed_fn(returns))
        .on(
            "h",
            1,
            typed_with_fn(|_| Ok(1), async |_: &mut Db, _: &u32, _: &u8| Ok(Handled::Applied))
                .with_state(1_u8),
        );
    let parse = async |_: &mut Db, text: &String| {
        text.parse::<u32>()?;
        Ok(Handled::Applied)
    };
    let collect = async |_: &mut Db, all: &[&u32]| Ok(all.iter().map(|_| Handled::Applied).collect());
    let number = leased(|text: String, _| async move { Ok(text.parse::<u32>()?) });
    let unit = leased_with_state(1_u8, async |_: u32, _: Lease, _: &u8| Ok(()));
    let _unused = lease_fn(|_, _| async { Ok(()) });
    vec![
        Consumer::new(store(), router),
        Consumer::new(store(), Router::default()),
        Consumer::new(store(), typed_fn(parse)),
        Consumer::batch(store(), typed_batch_fn(collect)),
        Consumer::leased(store(), lease_fn(|_, _| async { Ok(Handled::Applied) })),
        Consumer::leased(store(), lease_fn(async |_, _| Err(Failure::poison("no")))),
        Consumer::leased(store(), lease_fn(|_, _| async { panic!("diverges") })),
        Consumer::leased(store(), lease_fn(|_, _| std::future::pending())),
        Consumer::leased(store(), unit.commit_with(|_, _, _| Box::pin(async { Ok(Handled::Applied) }))),
        Consumer::leased(
            store(),
            number.commit_with(|_, number, _| {
                Box::pin(async { Err(Failure::poison(number.pow(2).to_string())) })
            }),
        ),
    ]
}

fn generic_arguments_can_be_named<S: LeaseStore<Connection = Db>>(store: fn() -> S) -> Vec<Consumer<S>> {
    let handler = typed_fn::<Placed, _, [(); 2]>(returns::<Handled, Failure>);
    vec![
        Consumer::new(store(), Router::<S>::new().on("a", 1, handler)),
        Consumer::new(
            store(),
            Router::<_>::new().on("a", 1, own_bound(async |_: &mut Db, _: &Message| Ok(Handled::Applied))),
        ),
        Consumer::leased(store(), leased::<u32, Handled, _, _>(|_, _| async { Ok(Handled::Applied) })),
    ]
}

fn own_bound<S: InboxStore, F, Args: 'static>(function: F) -> impl Handler<S>
where
    F: for<'a> Signature<'a, &'a mut S::Connection, &'a Message, (), NoState, Handled, Args>,
{
    raw_fn(function)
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
    async fn with_state(_: u32, _: Lease, _: &u8) -> anyhow::Result<()> {
        Ok(())
    }
    let router = Router::new()
        .on("a", 1, typed_fn(returns::<(), anyhow::Error>.any_result()))
        .on("b", 1, typed_fn(returns::<Handled, std::io::Error>.any_result()))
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
        Consumer::batch(
            store(),
            raw_batch_fn((async |_: &mut Db, _: &[&Message]| anyhow::Ok(())).any_result()),
        ),
        Consumer::leased(store(), leased(call.any_result())),
        Consumer::leased(
            store(),
            leased(call.any_result()).commit_with_fn(async |_: &mut Db, (): &()| Ok(Handled::Applied)),
        ),
        Consumer::leased(store(), leased_with_state(1_u8, with_state.any_result())),
        Consumer::leased(
            store(),
            lease_fn((async |_: Message, _: Lease| anyhow::Ok(Placed)).any_result())
                .commit_with_fn(returns::<(), BoxError>.any_result()),
        ),
    ]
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
