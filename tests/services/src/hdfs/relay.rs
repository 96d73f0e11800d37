//! A NameNode identifies a DataNode's host by the source address of its connection, which is always 127.0.0.1 on loopback.

use std::io;
use std::net::Ipv4Addr;

use aquifer_runtime::{OnEnd, TaskGroup};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Forwards connections to a loopback port, from another loopback address. Drop it to stop it.
#[derive(Debug)]
pub(super) struct Relay {
    pub(super) source: Ipv4Addr,
    pub(super) port: u16,
    tasks: TaskGroup,
}

impl Relay {
    pub(super) async fn start(source: Ipv4Addr, target: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let relay = Self { source, port: listener.local_addr()?.port(), tasks: TaskGroup::new() };
        let tasks = relay.tasks.clone();
        spawn(&relay.tasks, async move {
            loop {
                let (client, _) = listener.accept().await?;
                spawn(&tasks, forward(client, source, target));
            }
        });
        Ok(relay)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.tasks.stopping().cancel();
    }
}

fn spawn(tasks: &TaskGroup, work: impl Future<Output = io::Result<()>> + Send + 'static) {
    let stopping = tasks.stopping().clone();
    tasks.spawn("relay", OnEnd::Continue, async move {
        stopping.run_until_cancelled(work).await.unwrap_or(Ok(()))
    });
}

async fn forward(mut client: TcpStream, source: Ipv4Addr, target: u16) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((source, 0).into())?;
    let mut server = socket.connect((Ipv4Addr::LOCALHOST, target).into()).await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
