//! Describes the nodes of a cluster, and writes their configuration.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use aquifer_services::free_ports;

use super::Cluster;
use crate::node::{PROPERTIES, QUICK, properties_text};

const DEFAULT_CONTROLLERS: usize = 3;

/// The `process.roles` of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Broker and controller.
    Both,
    /// Broker only.
    Broker,
    /// Controller only.
    Controller,
    /// A single node without an internal listener.
    Standalone,
}

/// The properties in which the nodes of a cluster differ.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// The `node.id`.
    pub id: u16,
    /// The `process.roles`.
    pub role: Role,
    /// The address of all listeners.
    pub ip: Ipv4Addr,
    /// The port of the `PLAINTEXT` listener.
    pub port: u16,
    /// The port of [`ClusterBuilder::second_listener`].
    pub second_port: u16,
    /// The port of the `CONTROLLER` listener.
    pub internal_port: u16,
    /// The HTTP port.
    pub http_port: u16,
    /// The directory of the configuration and the log, and by default of the metadata and the WAL.
    pub dir: PathBuf,
    settings: Vec<(String, String)>,
}

impl NodeSpec {
    /// Sets an option for this node only.
    pub fn set(&mut self, name: &str, value: impl ToString) {
        self.settings.push((name.to_owned(), value.to_string()));
    }

    /// Whether the node serves Kafka clients.
    #[must_use]
    pub fn is_broker(&self) -> bool {
        self.role != Role::Controller
    }

    /// The path of the configuration file.
    #[must_use]
    pub fn properties(&self) -> PathBuf {
        self.dir.join(PROPERTIES)
    }

    fn address(&self, port: u16) -> String {
        SocketAddr::from((self.ip, port)).to_string()
    }
}

/// The configuration of a cluster. By default, the nodes listen on free loopback ports and share a directory as their store.
#[derive(Clone, Debug)]
pub struct ClusterBuilder {
    dir: PathBuf,
    nodes: Vec<NodeSpec>,
    settings: Vec<(String, String)>,
    second_listener: Option<&'static str>,
}

impl ClusterBuilder {
    /// A cluster below `dir`, with the small sizes and short intervals that [`crate::Node`] uses.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self::with_product_defaults(dir).settings(QUICK)
    }

    /// A cluster below `dir` that sets only addresses, roles and directories.
    #[must_use]
    pub fn with_product_defaults(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), nodes: Vec::new(), settings: Vec::new(), second_listener: None }
    }

    /// Sets options for all nodes. A later value overrides an earlier one.
    #[must_use]
    pub fn settings(mut self, settings: &[(&str, &str)]) -> Self {
        self.settings.extend(settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
        self
    }

    /// Gives each broker another listener for clients.
    #[must_use]
    pub fn second_listener(mut self, name: &'static str) -> Self {
        self.second_listener = Some(name);
        self
    }

    /// Adds brokers. The first three nodes of the cluster are also controllers.
    #[must_use]
    pub fn nodes(mut self, ids: &[u16]) -> Self {
        for &id in ids {
            self.add(id, if self.nodes.len() < DEFAULT_CONTROLLERS { Role::Both } else { Role::Broker });
        }
        self
    }

    /// Adds one node, which the caller can modify.
    pub fn add(&mut self, id: u16, role: Role) -> &mut NodeSpec {
        let [port, second_port, internal_port, http_port] = free_ports();
        let dir =
            if role == Role::Standalone { self.dir.clone() } else { self.dir.join(format!("node-{id}")) };
        let (ip, settings, index) = (Ipv4Addr::LOCALHOST, Vec::new(), self.nodes.len());
        self.nodes.push(NodeSpec {
            id,
            role,
            ip,
            port,
            second_port,
            internal_port,
            http_port,
            dir,
            settings,
        });
        &mut self.nodes[index]
    }

    /// The nodes that have been added.
    #[must_use]
    pub fn specs(&self) -> &[NodeSpec] {
        &self.nodes
    }

    /// Enables mutual TLS between the nodes that have been added.
    ///
    /// # Errors
    /// If `binary` cannot create the certificates.
    pub fn internal_tls(mut self, binary: &Path) -> io::Result<Self> {
        let ids: Vec<String> = self.nodes.iter().map(|node| node.id.to_string()).collect();
        let dir = self.dir.join("certificates");
        let output =
            Command::new(binary).args(["certs", "--nodes", &ids.join(","), "--dir"]).arg(&dir).output()?;
        if !output.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
        }
        for node in &mut self.nodes {
            for store in ["keystore", "truststore"] {
                let path = dir.join(format!("node-{}/{store}.pem", node.id));
                node.set(&format!("listener.name.controller.ssl.{store}.location"), path.display());
            }
        }
        Ok(self.settings(&[("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL")]))
    }

    /// Writes the configuration file of a node. `overrides` take precedence over all other settings.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, node: &NodeSpec, overrides: &[(String, String)]) -> io::Result<()> {
        let derived = self.derived_settings(node);
        let derived = derived.iter().map(|(name, value)| (*name, value.as_str()));
        let explicit = self.settings.iter().chain(&node.settings).chain(overrides);
        let explicit = explicit.map(|(name, value)| (name.as_str(), value.as_str()));
        fs::create_dir_all(&node.dir)?;
        fs::write(node.properties(), properties_text(derived.chain(explicit)))
    }

    fn derived_settings(&self, node: &NodeSpec) -> Vec<(&'static str, String)> {
        let listener = |name: &str, port| format!("{name}://{}", node.address(port));
        let mut listeners = Vec::new();
        if node.is_broker() {
            listeners.push(listener("PLAINTEXT", node.port));
            listeners.extend(self.second_listener.map(|name| listener(name, node.second_port)));
        }
        let mut settings = vec![("node.id", node.id.to_string())];
        let roles = match node.role {
            Role::Both => Some("broker,controller"),
            Role::Broker => Some("broker"),
            Role::Controller => Some("controller"),
            Role::Standalone => None,
        };
        if let Some(roles) = roles {
            let controllers = self.nodes.iter().filter(|node| node.role != Role::Broker);
            let controllers: Vec<_> = controllers.map(|node| node.address(node.internal_port)).collect();
            listeners.push(listener("CONTROLLER", node.internal_port));
            settings.push(("process.roles", roles.to_owned()));
            settings.push(("controller.quorum.bootstrap.servers", controllers.join(",")));
        }
        settings.extend([
            ("listeners", listeners.join(",")),
            ("http.listen", node.address(node.http_port)),
            ("metadata.dir", node.dir.join("metadata").display().to_string()),
            ("wal.dir", node.dir.join("wal").display().to_string()),
            ("store.url", format!("file://{}", self.dir.join("store").display())),
        ]);
        settings
    }

    /// Writes the configuration of all nodes, and starts none of them.
    #[must_use]
    pub fn build(self) -> Cluster {
        Cluster::new(self)
    }

    /// Starts all nodes, and waits until their WALs are mirrored.
    pub async fn start(self) -> Cluster {
        let mut cluster = self.build();
        cluster.start_all().await;
        cluster
    }
}
