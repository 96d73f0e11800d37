//! A proxy that makes one KMS without Kerberos look like two hosts of a KMS with Kerberos.

use std::io;
use std::sync::Arc;

use aquifer_runtime::{OnEnd, TaskGroup};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::proxy::{forward, read_request};

/// Demands a delegation token, and replaces only the login for it. Hadoop's KMS issues, expires and rejects the tokens.
#[derive(Debug)]
pub struct KmsFront {
    port: u16,
    state: Arc<Mutex<State>>,
    tasks: TaskGroup,
}

#[derive(Debug, Default)]
struct State {
    last_host: Option<String>,
    silent_host: Option<String>,
    unanswered: usize,
    rejected_tokens: usize,
}

impl KmsFront {
    pub(super) async fn start(kms_port: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("loopback has ports");
        let port = listener.local_addr().expect("the listener is bound").port();
        let front = Self { port, state: Arc::default(), tasks: TaskGroup::new() };
        let (state, tasks) = (Arc::clone(&front.state), front.tasks.clone());
        front.tasks.spawn("KMS front", OnEnd::Continue, async move {
            while let Some(accepted) = tasks.stopping().run_until_cancelled(listener.accept()).await {
                tasks.spawn("KMS request", OnEnd::Continue, serve(accepted?.0, kms_port, Arc::clone(&state)));
            }
            Ok::<(), io::Error>(())
        });
        front
    }

    /// The key provider with both hosts. They are two names of one address, because the hosts of a provider share their port.
    pub fn provider(&self) -> String {
        format!("kms://http@localhost;127.0.0.1:{}/kms", self.port)
    }

    /// The host of the most recent request stops responding, and the other host responds.
    pub fn silence_last_host(&self) {
        let mut state = self.state.lock();
        state.silent_host = state.last_host.clone();
    }

    /// The number of requests to a silent host.
    pub fn unanswered(&self) -> usize {
        self.state.lock().unanswered
    }

    /// The number of requests whose token the KMS has rejected.
    pub fn rejected_tokens(&self) -> usize {
        self.state.lock().rejected_tokens
    }
}

impl Drop for KmsFront {
    fn drop(&mut self) {
        self.tasks.stopping().cancel();
    }
}

async fn serve(mut client: TcpStream, kms_port: u16, state: Arc<Mutex<State>>) -> io::Result<()> {
    let (head, body) = read_request(&mut client).await?;
    let host = head.lines().find_map(|line| line.strip_prefix("host: ")).map(str::to_owned);
    if host == state.lock().silent_host {
        state.lock().unanswered += 1;
        return tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop);
    }
    state.lock().last_host = host;
    let response = if head.contains("GETDELEGATIONTOKEN") {
        forward(kms_port, &head.replacen('?', "?user.name=broker&", 1), &body).await?
    } else if head.contains("delegation=") {
        forward(kms_port, &head, &body).await?
    } else {
        b"HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nContent-Length: 0\r\n\r\n".to_vec()
    };
    state.lock().rejected_tokens += usize::from(response.starts_with(b"HTTP/1.1 403"));
    client.write_all(&response).await
}
