//! Request codes of the remoting protocol.

pub(super) const QUERY_CONSUMER_OFFSET: i32 = 14;
pub(super) const UPDATE_CONSUMER_OFFSET: i32 = 15;
pub(super) const CREATE_TOPIC: i32 = 17;
pub(super) const GET_BROKER_CONFIG: i32 = 26;
pub(super) const GET_BROKER_RUNTIME_INFO: i32 = 28;
pub(super) const GET_MAX_OFFSET: i32 = 30;
pub(super) const GET_MIN_OFFSET: i32 = 31;
pub(super) const GET_EARLIEST_STORE_TIME: i32 = 32;
pub(super) const LOCK_QUEUES: i32 = 41;
pub(super) const UNLOCK_QUEUES: i32 = 42;
pub(super) const GET_ROUTE: i32 = 105;
pub(super) const CREATE_GROUP: i32 = 200;
pub(super) const GET_ALL_GROUPS: i32 = 201;
pub(super) const GET_CONSUMER_CONNECTIONS: i32 = 203;
pub(super) const DELETE_GROUP: i32 = 207;
pub(super) const DELETE_TOPIC_IN_BROKER: i32 = 215;
pub(super) const DELETE_TOPIC_IN_NAME_SERVER: i32 = 216;
pub(super) const RESET_OFFSET: i32 = 222;
pub(super) const QUERY_TOPICS_BY_CONSUMER: i32 = 343;
pub(super) const GET_TOPIC_CONFIG: i32 = 351;
pub(super) const POLLING_INFO: i32 = 200_055;
