//! A run's RocketMQ topic. Its depth comes from the operator of the server that xtask starts.

use std::sync::Arc;

use aftercommit_core::Broker as _;
use aftercommit_rocketmq::driver::{Admin, Client, Names, Route, proto};
use aftercommit_rocketmq::{Config, RocketMq};
use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use test_servers::services::rocketmq::{Depth, operator};
use tokio::sync::OnceCell;
use tokio::task::block_in_place;

use super::Queue;
use crate::app::subscription;
use crate::error::{Error, Result};
use crate::payload::{body, id};
use crate::plain::ID;
use crate::plain::rocketmq::{BATCH, receipt, register};
use crate::target::Target;

pub(super) struct Topic {
    url: String,
    config: Arc<Config>,
    names: Names,
    client: Client,
    /// Read on the first publish, because the topic does not exist before `declare`.
    route: OnceCell<Route>,
}

impl Topic {
    pub(super) fn open(target: &Target, name: &str) -> Result<Self> {
        let config = Arc::new(Config::new(&target.url)?);
        let (names, client) = (Names::new(&config, &subscription(name)?)?, Client::new(Arc::clone(&config))?);
        Ok(Self { url: target.url.clone(), config, names, client, route: OnceCell::new() })
    }
}

#[async_trait]
impl Queue for Topic {
    async fn declare(&self) -> Result<()> {
        let broker = RocketMq::connect(Config::clone(&self.config)).await?;
        Ok(broker.declare(&subscription(&self.names.source.name)?).await?)
    }

    async fn publish(&self, number: u32) -> Result<()> {
        let topic = &self.names.source.topic;
        let route = self.route.get_or_try_init(|| self.client.route(topic)).await?;
        let message = proto::Message {
            topic: proto::resource(topic),
            user_properties: [(ID.to_owned(), id(number))].into(),
            system_properties: Some(proto::SystemProperties { message_id: id(number), ..Default::default() }),
            body: body().into(),
        };
        let broker = route.brokers.first().ok_or_else(|| Error::new("the topic has no broker"))?;
        Ok(self.client.send(broker, message).await.map(drop)?)
    }

    async fn check_acknowledged(&self) -> Result<()> {
        match block_in_place(|| operator()?.depth(&self.names.source.topic, &self.names.source.group))? {
            Depth { ready: 0, unsettled: 0, .. } => Ok(()),
            left => Err(Error::new(format!(
                "all messages were counted as acknowledged, but the broker has {left:?}"
            ))),
        }
    }

    /// Acknowledges what it reads, or the broker would redeliver it all during later runs.
    async fn ids(&self) -> Result<BoxStream<'_, Result<String>>> {
        let registered = register(&self.url, &self.names.source.topic).await?;
        let batches = stream::try_unfold(registered, async |(member, session)| {
            let messages = session.receive(BATCH).await?;
            if !messages.is_empty() {
                member.ack(messages.iter().map(receipt).collect::<Result<_>>()?).await?;
            }
            let ids: Vec<_> =
                messages.into_iter().filter_map(|mut it| it.user_properties.remove(ID)).map(Ok).collect();
            Ok::<_, Error>(Some((stream::iter(ids), (member, session))))
        });
        Ok(batches.try_flatten().boxed())
    }

    async fn remove(self: Box<Self>, _dead_letters: Option<String>) -> Result<()> {
        let admin = Admin::new(&self.config)
            .ok_or_else(|| Error::new("AFTERCOMMIT_ROCKETMQ_URL has no nameserver"))?;
        Ok(admin.delete(&self.names).await?)
    }
}
