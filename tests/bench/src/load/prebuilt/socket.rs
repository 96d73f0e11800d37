//! A blocking connection that carries Kafka frames, with or without TLS.

use std::error::Error;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::BenchError;

const IO_TIMEOUT: Duration = Duration::from_secs(60);
/// A response describes one partition.
const MAX_RESPONSE_BYTES: u32 = 1 << 20;

trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

pub(super) struct Socket {
    stream: Box<dyn Stream>,
    broker: String,
}

impl Socket {
    /// Uses TLS if `authority`, the PEM file of the broker's CA, is given.
    pub(super) fn connect(host: &str, port: u16, authority: Option<&Path>) -> Result<Self, BenchError> {
        let broker = format!("{host}:{port}");
        let tcp = tcp(host, port).map_err(BenchError::io(format!("connect to {broker}")))?;
        let Some(authority) = authority else { return Ok(Self { stream: Box::new(tcp), broker }) };
        let tls = tls(host, authority)
            .map_err(|error| BenchError::Client(format!("could not set up TLS for {broker}: {error}")))?;
        Ok(Self { stream: Box::new(StreamOwned::new(tls, tcp)), broker })
    }

    /// Sends a frame that begins with its size.
    pub(super) fn send(&mut self, frame: &[u8]) -> Result<(), BenchError> {
        let sent = self.stream.write_all(frame).and_then(|()| self.stream.flush());
        sent.map_err(|error| BenchError::io(format!("send a request to {}", self.broker))(error))
    }

    /// Returns the next frame without its size.
    pub(super) fn receive(&mut self) -> Result<Bytes, BenchError> {
        read_frame(&mut self.stream)
            .map_err(|error| BenchError::io(format!("read a response from {}", self.broker))(error))
    }
}

fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host, port))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    Ok(stream)
}

fn tls(host: &str, authority: &Path) -> Result<ClientConnection, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority)?)?;
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(ClientConnection::new(Arc::new(config), ServerName::try_from(host.to_owned())?)?)
}

fn read_frame(stream: &mut impl Read) -> io::Result<Bytes> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let size = u32::from_be_bytes(size);
    if size > MAX_RESPONSE_BYTES {
        return Err(io::Error::other(format!("the response has {size} bytes")));
    }
    let mut frame = vec![0; size as usize];
    stream.read_exact(&mut frame)?;
    Ok(frame.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_and_oversized_frames_are_rejected() {
        assert_eq!(read_frame(&mut &[0, 0, 0, 2, 7, 8, 9][..]).unwrap(), [7, 8][..]);
        assert!(read_frame(&mut &[0, 0, 0, 2, 7][..]).is_err());
        let error = read_frame(&mut &[1, 0, 0, 0][..]).unwrap_err();
        assert!(error.to_string().contains("16777216 bytes"), "{error}");
    }
}
