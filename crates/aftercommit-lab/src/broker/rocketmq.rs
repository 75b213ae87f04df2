//! Inspects and deletes a run's RocketMQ topics through the name server, without subscribing.

use std::sync::Arc;

use aftercommit::rocketmq::Config;
use aftercommit::rocketmq::driver::{Admin, ClientError, Names};
use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;

use super::{BrokerAdmin, QueueState};
use crate::context::RunContext;
use crate::error::doing;
use crate::resource::Resource;

pub(super) struct RocketMq {
    admin: Admin,
    names: Names,
    version: Option<String>,
}

impl RocketMq {
    pub(super) async fn open(ctx: &RunContext) -> Result<Self, CommandError> {
        let config = Arc::new(Config::new(&ctx.broker).map_err(doing("parsing the RocketMQ URL"))?);
        let admin = Admin::new(&config).ok_or_else(|| {
            let reason = "each run creates its own topics; add nameserver=HOST:9876 to the RocketMQ URL";
            CommandError::Usage(reason.to_owned())
        })?;
        let names = ctx.subscription().and_then(|subscription| Names::new(&config, &subscription));
        let names = names.map_err(doing("configuring the subscription"))?;
        let version = admin.version().await.map_err(failed("reading the version of RocketMQ"))?;
        Ok(Self { admin, names, version })
    }
}

fn failed(what: &'static str) -> impl FnOnce(ClientError) -> CommandError {
    move |error| doing(what)(error.into_broker_error("serve an administrative request"))
}

#[async_trait]
impl BrokerAdmin for RocketMq {
    async fn version(&self) -> String {
        self.version.clone().unwrap_or_else(|| "unknown".to_owned())
    }

    /// The lag of an orderly group includes the messages in flight.
    async fn inspect(&self) -> Result<QueueState, CommandError> {
        let lag = self.admin.lag(&self.names.source).await;
        Ok(QueueState {
            ready: lag.map_err(failed("reading the lag of the run's RocketMQ group"))?,
            held: false,
        })
    }

    async fn remove(&self) -> Result<(), CommandError> {
        self.admin
            .delete(&self.names)
            .await
            .map_err(failed("removing the run's topics and groups from RocketMQ"))
    }

    fn resources(&self) -> Vec<Resource> {
        let resources = self.names.all().into_iter().flat_map(|subscribed| {
            let [topic, group] = self.admin.delete_commands(subscribed);
            [
                Resource { what: format!("the topic {} on RocketMQ", subscribed.topic), command: topic },
                Resource { what: format!("the group {} on RocketMQ", subscribed.group), command: group },
            ]
        });
        resources.collect()
    }
}
