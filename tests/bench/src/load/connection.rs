//! A connection for the requests that the load client does not send itself.

use std::fmt::Display;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, HeaderVersion as _, Request, StrBytes};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::Address;
use crate::BenchError;

const LIMIT: Duration = Duration::from_secs(60);
const GROUP_RESOURCE: i8 = 32;
/// Kafka applies a config after it has answered the request.
const CONFIG_DELAY: Duration = Duration::from_millis(500);

/// A plaintext connection to the first broker.
#[derive(Debug)]
pub(super) struct Connection(TcpStream);

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn failed(error: impl Display) -> BenchError {
    BenchError::Client(format!("a request failed: {error}"))
}

impl Connection {
    pub(super) async fn open(address: &Address) -> Result<Self, BenchError> {
        let broker = address.bootstrap.split(',').next().unwrap_or_default();
        let stream = TcpStream::connect(broker).await;
        let stream = stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream));
        stream.map(Self).map_err(BenchError::io(format!("connect to {broker}")))
    }

    pub(super) async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, BenchError> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_client_id(Some(text("aquifer-bench")));
        let mut frame = BytesMut::new();
        frame.put_u32(0);
        header.encode(&mut frame, R::header_version(version)).map_err(failed)?;
        request.encode(&mut frame, version).map_err(failed)?;
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        let exchange = async {
            self.0.write_all(&frame).await?;
            let mut response = vec![0; self.0.read_u32().await? as usize];
            self.0.read_exact(&mut response).await.map(|_| Bytes::from(response))
        };
        let mut response = timeout(LIMIT, exchange).await.map_err(failed)?.map_err(failed)?;
        ResponseHeader::decode(&mut response, R::Response::header_version(version)).map_err(failed)?;
        R::Response::decode(&mut response, version).map_err(failed)
    }
}

/// Sets configs of a group, which need not exist.
pub(crate) async fn configure_group(
    address: &Address,
    group: &str,
    configs: &[(&str, &str)],
) -> Result<(), BenchError> {
    let configs = configs
        .iter()
        .map(|(name, value)| AlterableConfig::default().with_name(text(name)).with_value(Some(text(value))));
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(text(group))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = Connection::open(address).await?.call(1, &request).await?;
    if let Some(refused) = response.responses.iter().find(|response| response.error_code != 0) {
        return Err(BenchError::Client(format!("configure group {group}: {refused:?}")));
    }
    sleep(CONFIG_DELAY).await;
    Ok(())
}
