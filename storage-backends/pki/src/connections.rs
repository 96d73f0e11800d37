//! Ends the open connections whose certificates are no longer trusted. TLS itself verifies a certificate only in the handshake.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::algorithms::{ALGORITHMS, RSA_SHA1};
use crate::truststore::Role;
use crate::{RejectedCertificate, Truststore};

/// The open connections of a port. It is inactive unless the port's truststore has revocation lists.
#[derive(Debug, Default)]
pub struct Connections(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    truststore: Option<Arc<Truststore>>,
    open: Vec<Arc<Peer>>,
}

#[derive(Debug)]
struct Peer {
    chain: Vec<CertificateDer<'static>>,
    role: Role,
    /// The time of the handshake. Later checks use it too, so that an expiry alone ends no connection.
    since: UnixTime,
    switch: Weak<Switch>,
}

/// Fails the reads and writes of a [`Revocable`] socket.
#[derive(Debug, Default)]
pub struct Switch {
    rejection: OnceLock<RejectedCertificate>,
    /// For the tasks that wait to read and to write.
    wakers: [AtomicWaker; 2],
}

/// A socket that a revocation can end.
#[derive(Debug)]
pub struct Revocable<S> {
    socket: S,
    switch: Option<Arc<Switch>>,
}

impl Connections {
    /// Wraps a new socket. The switch is passed to [`add`](Self::add) after the handshake.
    pub fn wrap<S>(&self, socket: S) -> (Revocable<S>, Weak<Switch>) {
        let switch = self.0.lock().truststore.is_some().then(Arc::default);
        let weak = switch.as_ref().map(Arc::downgrade).unwrap_or_default();
        (Revocable { socket, switch }, weak)
    }

    /// Watches a connection, and verifies its peer against the current truststore. The handshake may have resumed a session, or may have
    /// begun before a reload.
    ///
    /// # Errors
    /// The peer is no longer trusted.
    pub fn add(
        &self,
        switch: Weak<Switch>,
        chain: Option<&[CertificateDer<'_>]>,
        role: Role,
    ) -> Result<(), RejectedCertificate> {
        let Some(chain) = chain.filter(|chain| !chain.is_empty() && switch.strong_count() > 0) else {
            return Ok(());
        };
        let chain = chain.iter().map(|certificate| certificate.clone().into_owned()).collect();
        let peer = Arc::new(Peer { chain, role, since: UnixTime::now(), switch });
        let truststore = {
            let mut state = self.0.lock();
            if state.open.len() == state.open.capacity() {
                state.open.retain(|peer| peer.switch.strong_count() > 0);
                let open = state.open.len();
                state.open.reserve(open);
            }
            state.open.push(Arc::clone(&peer));
            state.truststore.clone()
        };
        truststore.map_or(Ok(()), |truststore| peer.verify(&truststore))
    }

    /// Ends the connections that a new truststore would not accept, and returns the reasons. Blocks.
    pub fn follow(&self, truststore: Arc<Truststore>) -> Vec<RejectedCertificate> {
        let open = {
            let mut state = self.0.lock();
            state.truststore = Some(Arc::clone(&truststore));
            state.open.clone()
        };
        let end = |peer: &Arc<Peer>| {
            let (switch, rejection) = (peer.switch.upgrade()?, peer.verify(&truststore).err()?);
            switch.rejection.set(rejection.clone()).ok()?;
            switch.wakers.iter().for_each(AtomicWaker::wake);
            Some(rejection)
        };
        open.iter().filter_map(end).collect()
    }
}

impl Peer {
    fn verify(&self, truststore: &Truststore) -> Result<(), RejectedCertificate> {
        // The handshake has decided about the algorithms.
        let algorithms = [ALGORITHMS.all, &[RSA_SHA1]].concat();
        let chain = (&self.chain[0], &self.chain[1..]);
        let verified = truststore.verify_since(chain, self.role, &algorithms, self.since, UnixTime::now());
        verified.map_err(|reason| RejectedCertificate::new(&self.chain[0], reason))
    }
}

impl<S: Unpin> Revocable<S> {
    /// The socket, unless its peer was rejected. `side` selects the waker.
    fn socket(self: Pin<&mut Self>, side: usize, context: &Context<'_>) -> io::Result<Pin<&mut S>> {
        let Self { socket, switch } = self.get_mut();
        if let Some(switch) = switch {
            switch.wakers[side].register(context.waker());
            if let Some(rejection) = switch.rejection.get() {
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, rejection.clone()));
            }
        }
        Ok(Pin::new(socket))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.socket(0, context)?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.socket(1, context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket(1, context)?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket(1, context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
