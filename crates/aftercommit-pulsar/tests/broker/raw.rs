//! A client that sends single protocol commands, to stop between the chunks of a message.

use bytes::BytesMut;
use futures_util::StreamExt as _;
use pulsar::Payload;
use pulsar::message::{Codec, Message};
use pulsar::proto::base_command::Type;
use pulsar::proto::command_subscribe::SubType;
use pulsar::proto::{
    BaseCommand, CommandAck, CommandCloseConsumer, CommandConnect, CommandFlow, CommandProducer, CommandSend,
    CommandSubscribe, MessageMetadata,
};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_util::codec::{Encoder as _, FramedRead};

use crate::support::{SUBSCRIPTION, Topic, with_timeout};

/// Publishes the bytes of `body` at these indexes, each as a chunk. The body is also the key.
pub(crate) async fn publish_chunks(topic: &Topic, chunks: &[(&str, usize)]) {
    let mut connection = Connection::open(topic).await;
    let producer = Some(CommandProducer { topic: topic.name.clone(), ..Default::default() });
    connection.send(BaseCommand { producer, ..command(Type::Producer) }, None).await;
    connection.receive(Type::ProducerSuccess).await;
    for &(body, index) in chunks {
        let length = Some(body.len().try_into().unwrap());
        let metadata = MessageMetadata {
            uuid: Some(body.to_owned()),
            partition_key: Some(body.to_owned()),
            num_chunks_from_msg: length,
            total_chunk_msg_size: length,
            chunk_id: Some(index.try_into().unwrap()),
            ..Default::default()
        };
        let payload = Payload { metadata, data: body[index..=index].into() };
        let send = Some(CommandSend { is_chunk: Some(true), ..Default::default() });
        connection.send(BaseCommand { send, ..command(Type::Send) }, Some(payload)).await;
        connection.receive(Type::SendReceipt).await;
    }
}

/// Receives `count` entries on a Shared subscription, acknowledges all but the first, and leaves.
pub(crate) async fn abandon_first_of(topic: &Topic, count: u32) {
    let mut connection = Connection::open(topic).await;
    let subscribe = Some(CommandSubscribe {
        topic: topic.name.clone(),
        subscription: SUBSCRIPTION.to_owned(),
        sub_type: SubType::Shared.into(),
        ..Default::default()
    });
    connection.send(BaseCommand { subscribe, ..command(Type::Subscribe) }, None).await;
    connection.receive(Type::Success).await;
    let flow = Some(CommandFlow { consumer_id: 0, message_permits: count });
    connection.send(BaseCommand { flow, ..command(Type::Flow) }, None).await;
    connection.receive(Type::Message).await;
    for _ in 1..count {
        let message_id = vec![connection.receive(Type::Message).await.message.unwrap().message_id];
        let ack = Some(CommandAck { message_id, ..Default::default() });
        connection.send(BaseCommand { ack, ..command(Type::Ack) }, None).await;
    }
    let close_consumer = Some(CommandCloseConsumer::default());
    connection.send(BaseCommand { close_consumer, ..command(Type::CloseConsumer) }, None).await;
    connection.receive(Type::Success).await;
}

fn command(kind: Type) -> BaseCommand {
    BaseCommand { r#type: kind.into(), ..Default::default() }
}

struct Connection(FramedRead<TcpStream, Codec>);

impl Connection {
    async fn open(topic: &Topic) -> Self {
        let url = url::Url::parse(&topic.server.url()).unwrap();
        let mut connection = Self(FramedRead::new(TcpStream::connect(url.authority()).await.unwrap(), Codec));
        let connect = Some(CommandConnect { protocol_version: Some(12), ..Default::default() });
        connection.send(BaseCommand { connect, ..command(Type::Connect) }, None).await;
        connection.receive(Type::Connected).await;
        connection
    }

    async fn send(&mut self, command: BaseCommand, payload: Option<Payload>) {
        let mut frame = BytesMut::new();
        Codec.encode(Message { command, payload }, &mut frame).unwrap();
        self.0.get_mut().write_all(&frame).await.unwrap();
    }

    async fn receive(&mut self, kind: Type) -> BaseCommand {
        loop {
            let command = with_timeout(self.0.next()).await.unwrap().unwrap().command;
            if command.r#type() != Type::Ping {
                assert_eq!(command.r#type(), kind, "{:?}", command.error);
                return command;
            }
        }
    }
}
