use std::collections::BTreeMap;

use aquifer_kafka_client::{Client, ClientConfig};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::{StreamExt, stream};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, MetadataResponse, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// What a broker does with a request.
pub(crate) enum Answer {
    /// Sends this body.
    Body(Vec<u8>),
    /// Closes the connection.
    Close,
    /// Does not respond.
    Nothing,
}

/// Encodes a response.
pub(crate) fn answered(response: &impl Encodable, version: i16) -> Answer {
    let mut body = BytesMut::new();
    response.encode(&mut body, version).expect("it encodes");
    Answer::Body(body.to_vec())
}

/// One broker at `port`, which leads the only partition of topic `t`.
pub(crate) fn metadata(port: u16, version: i16) -> Answer {
    metadata_with_partitions(port, version, 1)
}

pub(crate) fn metadata_with_partitions(port: u16, version: i16, partitions: i32) -> Answer {
    let broker = MetadataResponseBroker::default()
        .with_node_id(BrokerId(1))
        .with_host(StrBytes::from_static_str("127.0.0.1"))
        .with_port(i32::from(port));
    let partition = MetadataResponsePartition::default().with_leader_id(BrokerId(1));
    let topic = MetadataResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_static_str("t"))))
        .with_partitions(
            (0..partitions).map(|index| partition.clone().with_partition_index(index)).collect(),
        );
    answered(&MetadataResponse::default().with_brokers(vec![broker]).with_topics(vec![topic]), version)
}

/// A client with these options.
fn client(address: &str, options: &[(&str, &str)]) -> Client {
    let mut texts: BTreeMap<String, String> =
        options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    texts.insert("bootstrap.servers".to_owned(), address.to_owned());
    Client::new(&ClientConfig::from_texts(&texts).expect("valid options")).expect("a sound configuration")
}

/// Runs `work` with a client of a broker that answers everything but the initial ApiVersions with `answer`, by API, version and its own port.
pub(crate) async fn with_broker<T>(
    answer: impl Fn(ApiKey, i16, u16) -> Answer,
    options: &[(&str, &str)],
    work: impl AsyncFnOnce(Client) -> T,
) -> T {
    let served = [ApiKey::Metadata as i16, ApiKey::ListOffsets as i16];
    let answer = |key: i16, version, port| answer(ApiKey::try_from(key).expect("a known API"), version, port);
    with_broker_serving(&served, answer, options, work).await
}

/// The same for a broker that serves the APIs with these keys.
pub(crate) async fn with_broker_serving<T>(
    served: &[i16],
    answer: impl Fn(i16, i16, u16) -> Answer,
    options: &[(&str, &str)],
    work: impl AsyncFnOnce(Client) -> T,
) -> T {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it is bound");
    let sockets = stream::unfold(listener, async |listener| {
        let (socket, _) = listener.accept().await.ok()?;
        Some((socket, listener))
    });
    let answer = &answer;
    let serving = sockets.for_each_concurrent(None, |socket| async move {
        // A client's disconnection ends only its own connection.
        let _ = serve(socket, served, |key, version| answer(key, version, address.port())).await;
    });
    tokio::select! {
        done = work(client(&address.to_string(), options)) => done,
        () = serving => unreachable!("the listener stays open"),
    }
}

async fn serve(
    mut socket: TcpStream,
    served: &[i16],
    answer: impl Fn(i16, i16) -> Answer,
) -> std::io::Result<()> {
    loop {
        let length = socket.read_u32().await?;
        let mut frame = vec![0; length as usize];
        socket.read_exact(&mut frame).await?;
        let mut frame = Bytes::from(frame);
        let (key, version, correlation) = (frame.get_i16(), frame.get_i16(), frame.get_i32());
        let known = ApiKey::try_from(key);
        let answer = match known {
            Ok(ApiKey::ApiVersions) if version == 0 => answered(&versions(served), version),
            _ => answer(key, version),
        };
        let body = match answer {
            Answer::Body(body) => body,
            Answer::Close => return Ok(()),
            Answer::Nothing => std::future::pending().await,
        };
        let mut reply = BytesMut::new();
        let header = ResponseHeader::default().with_correlation_id(correlation);
        // APIs that are newer than `kafka-protocol` have only flexible versions.
        let header_version = known.map_or(1, |key| key.response_header_version(version));
        header.encode(&mut reply, header_version).expect("it encodes");
        reply.put_slice(&body);
        socket.write_u32(u32::try_from(reply.len()).expect("a small answer")).await?;
        socket.write_all(&reply).await?;
    }
}

fn versions(served: &[i16]) -> ApiVersionsResponse {
    let served = served.iter().map(|key| {
        let versions = ApiKey::try_from(*key).map(|key| key.valid_versions());
        let (min, max) = versions.map_or((0, 1), |versions| (versions.min, versions.max));
        ApiVersion::default().with_api_key(*key).with_min_version(min).with_max_version(max)
    });
    ApiVersionsResponse::default().with_api_keys(served.collect())
}
