//! The administrative requests that the gRPC API lacks.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use aftercommit_core::driver::facts::Loss;
use aftercommit_core::driver::progress;
use aftercommit_core::history::Partition;
use serde_json::{Value, json};

use super::remoting::{Response, request};
use super::{Names, Subscribed, mqadmin, op, quoted};
use crate::config::Config;
use crate::error::ClientError;

const TOPIC_NOT_EXIST: i32 = 17;
const QUERY_NOT_FOUND: i32 = 22;

/// A client for the name servers and brokers.
///
/// # Errors
/// Every method fails if a server is unavailable or refuses the request.
///
/// # Cancel safety
/// A cancelled change may be partly applied. Repeating it is harmless.
#[derive(Clone, Debug)]
pub struct Admin(Arc<Config>);

/// A master broker of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Master {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) cluster: String,
    pub(super) queues: u64,
}

/// The masters of a subscription's topics, marked `true`, followed by all masters of their clusters.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Layout(pub(super) Vec<(Master, bool)>);

/// A group's position in one queue.
#[derive(Debug)]
pub(super) struct Position {
    broker: String,
    address: String,
    queue: String,
    /// The oldest stored message.
    pub(super) first: u64,
    /// The next message to deliver, unless the group has never read the queue.
    pub(super) committed: Option<u64>,
}

impl Position {
    fn partition(&self, topic: &str) -> String {
        format!("{}/{topic}/{}", self.broker, self.queue)
    }

    /// The number of messages that the broker deleted before the group read them.
    pub(super) fn deleted_unread(&self) -> u64 {
        self.committed.map_or(0, |committed| self.first.saturating_sub(committed))
    }

    /// Those messages, if there are any.
    pub(super) fn loss(&self, topic: &str) -> Option<Loss> {
        let offsets = self.committed?.cast_signed()..self.first.cast_signed();
        (!offsets.is_empty())
            .then(|| Loss::new(format!("queue {} of {topic} on {}", self.queue, self.broker), offsets))
    }
}

impl Admin {
    /// Returns `None` if the configuration has no name server.
    #[must_use]
    pub fn new(config: &Arc<Config>) -> Option<Self> {
        (!config.name_servers.is_empty()).then(|| Self(Arc::clone(config)))
    }

    pub(super) async fn call(
        &self,
        address: &str,
        code: i32,
        fields: &[(&str, &str)],
    ) -> Result<Response, ClientError> {
        request(&self.0, address, code, fields, "").await
    }

    pub(super) async fn json(
        &self,
        address: &str,
        code: i32,
        fields: &[(&str, &str)],
    ) -> Result<Value, ClientError> {
        let body = self.call(address, code, fields).await?.body;
        serde_json::from_slice(&body)
            .map_err(|error| ClientError::status(address, -1, &format!("invalid JSON: {error}")))
    }

    async fn offset(&self, address: &str, code: i32, fields: &[(&str, &str)]) -> Result<u64, ClientError> {
        let header = self.call(address, code, fields).await?.header;
        let offset = header["extFields"]["offset"].as_str().and_then(|offset| offset.parse::<i64>().ok());
        // A queue without messages reports -1.
        let offset = offset.map(|offset| offset.max(0).unsigned_abs());
        offset.ok_or_else(|| ClientError::status(address, -1, "the response has no offset"))
    }

    /// The masters of a topic, or none if it does not exist. Every broker also has a topic named after its cluster.
    pub(super) async fn masters(&self, topic: &str) -> Result<Vec<Master>, ClientError> {
        let mut route = Ok(Value::Null);
        for address in &self.0.name_servers {
            route = self
                .json(address, op::GET_ROUTE, &[("topic", topic), ("acceptStandardJsonOnly", "true")])
                .await;
            if !matches!(route, Err(ClientError::Transport { .. })) {
                break;
            }
        }
        let route = match route {
            Err(error) if error.code() == Some(TOPIC_NOT_EXIST) => return Ok(Vec::new()),
            route => route?,
        };
        let all = |name: &str| route[name].as_array().into_iter().flatten();
        let master = |broker: &Value| {
            let queues = all("queueDatas").find(|queues| queues["brokerName"] == broker["brokerName"])?;
            Some(Master {
                name: broker["brokerName"].as_str()?.to_owned(),
                address: broker["brokerAddrs"]["0"].as_str()?.to_owned(),
                cluster: broker["cluster"].as_str().unwrap_or(&self.0.cluster).to_owned(),
                queues: queues["readQueueNums"].as_u64()?,
            })
        };
        let mut masters: Vec<_> = all("brokerDatas").filter_map(master).collect();
        masters.sort();
        Ok(masters)
    }

    pub(crate) async fn layout(&self, names: &Names) -> Result<Layout, ClientError> {
        let mut masters = Vec::new();
        for subscribed in names.used() {
            masters.extend(self.masters(&subscribed.topic).await?.into_iter().map(|master| (master, true)));
        }
        let clusters: BTreeSet<_> = masters.iter().map(|(master, _)| master.cluster.clone()).collect();
        for cluster in clusters {
            masters.extend(self.masters(&cluster).await?.into_iter().map(|master| (master, false)));
        }
        Ok(Layout(masters))
    }

    /// Overwrites the settings of an existing topic.
    pub(super) async fn create_topic(
        &self,
        on: &Master,
        topic: &Subscribed,
        kind: &str,
    ) -> Result<(), ClientError> {
        let queues = topic.queues.to_string();
        let attributes = format!("+message.type={kind}");
        let fields = [
            ("topic", &*topic.topic),
            ("defaultTopic", "TBW102"),
            ("readQueueNums", &queues),
            ("writeQueueNums", &queues),
            // Read and write.
            ("perm", "6"),
            ("topicFilterType", "SINGLE_TAG"),
            ("order", "false"),
            ("attributes", &attributes),
        ];
        self.call(&on.address, op::CREATE_TOPIC, &fields).await.map(drop)
    }

    pub(super) async fn is_compacted(&self, on: &Master, topic: &str) -> Result<bool, ClientError> {
        let settings = self.json(&on.address, op::GET_TOPIC_CONFIG, &[("topic", topic)]).await?;
        Ok(settings["attributes"]["cleanup.policy"] == "COMPACTION")
    }

    /// Lists all groups, because asking for one creates it.
    pub(super) async fn groups(&self, on: &Master) -> Result<Value, ClientError> {
        let mut response = self.json(&on.address, op::GET_ALL_GROUPS, &[]).await?;
        Ok(response.get_mut("subscriptionGroupTable").map(Value::take).unwrap_or_default())
    }

    /// Creates a group, or replaces its settings.
    pub(super) async fn set_group(&self, on: &Master, settings: &Value) -> Result<(), ClientError> {
        request(&self.0, &on.address, op::CREATE_GROUP, &[], &settings.to_string()).await.map(drop)
    }

    pub(super) async fn settings(&self, of: &Master) -> Result<HashMap<String, String>, ClientError> {
        let body = self.call(&of.address, op::GET_BROKER_CONFIG, &[]).await?.body;
        let text = String::from_utf8_lossy(&body);
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        Ok(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// The longest `fileReservedTime` of the topic's masters, or the age of its oldest message if that is greater. A broker deletes
    /// only whole commit log files and never the current one, so a quiet broker keeps messages indefinitely.
    pub(crate) async fn retention(&self, of: &Subscribed) -> Result<Option<Duration>, ClientError> {
        let mut longest = None;
        for master in self.masters(&of.topic).await? {
            let hours = self.settings(&master).await?.get("fileReservedTime").map(|it| it.parse::<u32>());
            let Some(Ok(hours)) = hours else { return Ok(None) };
            longest = longest.max(Some(Duration::from_hours(hours.into())));
            for queue in 0..master.queues {
                longest = longest.max(Some(self.oldest_age(&master, &of.topic, queue).await?));
            }
        }
        Ok(longest)
    }

    /// Zero for an empty queue.
    async fn oldest_age(&self, on: &Master, topic: &str, queue: u64) -> Result<Duration, ClientError> {
        let fields = [("topic", topic), ("queueId", &queue.to_string())];
        let header = self.call(&on.address, op::GET_EARLIEST_STORE_TIME, &fields).await?.header;
        let millis = header["extFields"]["timestamp"].as_str().and_then(|millis| millis.parse::<i64>().ok());
        let millis =
            millis.ok_or_else(|| ClientError::status(&on.address, -1, "the response has no time"))?;
        // An empty queue reports -1.
        let stored = u64::try_from(millis).map(|millis| UNIX_EPOCH + Duration::from_millis(millis));
        Ok(stored.ok().and_then(|stored| stored.elapsed().ok()).unwrap_or_default())
    }

    pub(super) async fn positions(&self, of: &Subscribed) -> Result<Vec<Position>, ClientError> {
        let mut positions = Vec::new();
        for Master { name, address, queues, .. } in self.masters(&of.topic).await? {
            for queue in (0..queues).map(|queue| queue.to_string()) {
                let fields = [("topic", &*of.topic), ("queueId", &queue)];
                let first = self.offset(&address, op::GET_MIN_OFFSET, &fields).await?;
                let committed = self.committed(&address, &of.topic, &queue, &of.group).await?;
                positions.push(Position {
                    broker: name.clone(),
                    address: address.clone(),
                    queue,
                    first,
                    committed,
                });
            }
        }
        Ok(positions)
    }

    /// The messages that each queue keeps.
    pub(super) async fn partitions(&self, of: &Subscribed) -> Result<Vec<Partition>, ClientError> {
        let mut partitions = Vec::new();
        for at in self.positions(of).await? {
            let fields = [("topic", &*of.topic), ("queueId", &at.queue)];
            let end = self.offset(&at.address, op::GET_MAX_OFFSET, &fields).await?;
            let kept = at.first.into()..end.into();
            partitions.push(Partition::new(at.partition(&of.topic), kept, at.committed.map(u128::from)));
        }
        Ok(partitions)
    }

    /// Unlike a commit, a reset also discards what the broker remembers about the group's earlier polls.
    pub(super) async fn seek(&self, of: &Subscribed, to: &[Partition]) -> Result<(), ClientError> {
        for at in self.positions(of).await? {
            let Some(partition) = to.iter().find(|it| it.name == at.partition(&of.topic)) else { continue };
            let offset = partition.next.to_string();
            let fields = [
                ("topic", &*of.topic),
                ("group", &of.group),
                ("queueId", &at.queue),
                ("offset", &offset),
                // Required, although the offset overrides them.
                ("timestamp", "-1"),
                ("isForce", "true"),
            ];
            self.call(&at.address, op::RESET_OFFSET, &fields).await?;
        }
        Ok(())
    }

    pub(super) async fn committed(
        &self,
        address: &str,
        topic: &str,
        queue: &str,
        group: &str,
    ) -> Result<Option<u64>, ClientError> {
        let fields =
            [("topic", topic), ("queueId", queue), ("consumerGroup", group), ("setZeroIfNotFound", "false")];
        match self.offset(address, op::QUERY_CONSUMER_OFFSET, &fields).await {
            Err(error) if error.code() == Some(QUERY_NOT_FOUND) => Ok(None),
            offset => offset.map(Some),
        }
    }

    /// The group's progress in each queue of one broker.
    pub(super) async fn progress(
        &self,
        on: &Master,
        of: &Subscribed,
    ) -> Result<Vec<progress::Position>, ClientError> {
        let mut positions = Vec::new();
        for queue in (0..on.queues).map(|queue| queue.to_string()) {
            let committed = self.committed(&on.address, &of.topic, &queue, &of.group).await?;
            positions.push(self.queue_progress(on, &of.topic, &queue, committed.unwrap_or(0)).await?);
        }
        Ok(positions)
    }

    /// The same for a group's redelivery topic, which the name server may not know yet.
    pub(super) async fn redeliveries(
        &self,
        on: &Master,
        topic: &str,
        group: &str,
    ) -> Result<Vec<progress::Position>, ClientError> {
        let mut positions = Vec::new();
        // The broker stores a position in each queue when it creates the topic.
        for queue in (0..on.queues).map(|queue| queue.to_string()) {
            let Some(committed) = self.committed(&on.address, topic, &queue, group).await? else { break };
            positions.push(self.queue_progress(on, topic, &queue, committed).await?);
        }
        Ok(positions)
    }

    async fn queue_progress(
        &self,
        on: &Master,
        topic: &str,
        queue: &str,
        committed: u64,
    ) -> Result<progress::Position, ClientError> {
        let fields = [("topic", topic), ("queueId", queue)];
        let first = self.offset(&on.address, op::GET_MIN_OFFSET, &fields).await?;
        let end = self.offset(&on.address, op::GET_MAX_OFFSET, &fields).await?;
        Ok(progress::Position::new(format!("{}/{topic}/{queue}", on.name), committed.max(first), end))
    }

    /// Starts the group at offset 0 of a queue that does not exist yet, unless it has a position there.
    pub(super) async fn reserve_position(
        &self,
        on: &Master,
        of: &Subscribed,
        queue: u64,
    ) -> Result<(), ClientError> {
        let (broker, address, queue) = (on.name.clone(), on.address.clone(), queue.to_string());
        match self.committed(&address, &of.topic, &queue, &of.group).await? {
            Some(_) => Ok(()),
            None => {
                self.start_at_first(of, &Position { broker, address, queue, first: 0, committed: None }).await
            }
        }
    }

    /// Moves the group to the oldest stored message of a queue.
    pub(super) async fn start_at_first(&self, of: &Subscribed, at: &Position) -> Result<(), ClientError> {
        self.commit(of, at, &at.first.to_string()).await
    }

    /// No request deletes a position in one topic, but the broker treats a negative one as none.
    pub(super) async fn clear_position(&self, of: &Subscribed, at: &Position) -> Result<(), ClientError> {
        self.commit(of, at, "-1").await
    }

    async fn commit(&self, of: &Subscribed, at: &Position, offset: &str) -> Result<(), ClientError> {
        let fields = [
            ("topic", &*of.topic),
            ("queueId", &at.queue),
            ("consumerGroup", &of.group),
            ("commitOffset", offset),
        ];
        self.call(&at.address, op::UPDATE_CONSUMER_OFFSET, &fields).await.map(drop)
    }

    /// Takes or renews the group's lock on the topic, which lasts a minute. Returns `false` if another owner has it.
    pub(crate) async fn lock(&self, of: &Subscribed, owner: &str) -> Result<bool, ClientError> {
        for master in self.masters(&of.topic).await? {
            let response = self.change_lock(op::LOCK_QUEUES, &master, of, owner).await?;
            if serde_json::from_slice::<Value>(&response.body).unwrap_or_default()["lockOKMQSet"][0].is_null()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(crate) async fn unlock(&self, of: &Subscribed, owner: &str) -> Result<(), ClientError> {
        for master in self.masters(&of.topic).await? {
            self.change_lock(op::UNLOCK_QUEUES, &master, of, owner).await?;
        }
        Ok(())
    }

    async fn change_lock(
        &self,
        code: i32,
        on: &Master,
        of: &Subscribed,
        owner: &str,
    ) -> Result<Response, ClientError> {
        let queue = json!({"topic": of.topic, "brokerName": on.name, "queueId": 0});
        let body = json!({"consumerGroup": of.group, "clientId": owner, "mqSet": [queue]});
        request(&self.0, &on.address, code, &[], &body.to_string()).await
    }

    /// The number of messages after the group's offsets. Only for an orderly group does this include messages in
    /// flight.
    pub async fn lag(&self, of: &Subscribed) -> Result<u64, ClientError> {
        let mut lag = 0;
        for master in self.masters(&of.topic).await? {
            lag += self.progress(&master, of).await?.iter().map(progress::Position::lag).sum::<u64>();
        }
        Ok(lag)
    }

    /// The version of a broker of the cluster, if there is one.
    pub async fn version(&self) -> Result<Option<String>, ClientError> {
        let Some(master) = self.masters(&self.0.cluster).await?.pop() else { return Ok(None) };
        let info = self.json(&master.address, op::GET_BROKER_RUNTIME_INFO, &[]).await?;
        Ok(info["table"]["brokerVersionDesc"]
            .as_str()
            .map(|text| text.trim_start_matches('V').replace('_', ".")))
    }

    /// Deletes a subscription's topics and groups, with all messages. Missing ones are not an error.
    pub async fn delete(&self, names: &Names) -> Result<(), ClientError> {
        let masters = self.masters(&self.0.cluster).await?;
        for Subscribed { topic, group, .. } in names.all() {
            self.delete_topic(&masters, topic).await?;
            self.delete_group(&masters, group).await?;
        }
        Ok(())
    }

    pub(super) async fn delete_topic(&self, masters: &[Master], topic: &str) -> Result<(), ClientError> {
        for master in masters {
            self.call(&master.address, op::DELETE_TOPIC_IN_BROKER, &[("topic", topic)]).await?;
        }
        for address in &self.0.name_servers {
            self.call(address, op::DELETE_TOPIC_IN_NAME_SERVER, &[("topic", topic)]).await?;
        }
        Ok(())
    }

    /// Also deletes the group's positions in every topic.
    pub(super) async fn delete_group(&self, masters: &[Master], group: &str) -> Result<(), ClientError> {
        for master in masters {
            self.call(&master.address, op::DELETE_GROUP, &[("groupName", group), ("cleanOffset", "true")])
                .await?;
        }
        Ok(())
    }

    /// The `mqadmin` commands that delete a topic and its group.
    #[must_use]
    pub fn delete_commands(&self, of: &Subscribed) -> [String; 2] {
        [
            format!("{} -t {}", mqadmin(&self.0, "deleteTopic"), quoted(&of.topic)),
            format!("{} -g {}", mqadmin(&self.0, "deleteSubGroup"), quoted(&of.group)),
        ]
    }
}
