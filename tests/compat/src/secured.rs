use std::fs;
use std::path::Path;

use aquifer_harness::Node;
use aquifer_services::{PrivateCa, free_port};

/// A node with a listener for logins without TLS, and one with it, whose CA is `ca.pem`.
#[derive(Debug)]
pub struct Secured {
    /// The node, which also has a listener without logins.
    pub node: Node,
    brokers: [String; 2],
    settings: Vec<(&'static str, String)>,
}

impl Secured {
    /// Prepares a node without starting it. Its certificates are stored in `dir`.
    ///
    /// # Panics
    /// If the directory is not writable.
    #[must_use]
    pub fn prepare(dir: &Path, mechanisms: &str) -> Self {
        let node = Node::prepare(dir, &[]);
        let brokers = [(); 2].map(|()| format!("localhost:{}", free_port()));
        let [plain, tls] = &brokers;
        let listeners = format!("PLAINTEXT://127.0.0.1:{},LOGIN://{plain},TLS://{tls}", node.port());
        let PrivateCa { ca, certificate, key } = PrivateCa::naming(&["127.0.0.1", "localhost"]);
        fs::write(dir.join("ca.pem"), ca).expect("the directory is writable");
        fs::write(dir.join("server.pem"), key + &certificate).expect("the directory is writable");
        let protocols = "PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT,TLS:SASL_SSL";
        let settings = vec![
            ("listeners", listeners.clone()),
            ("advertised.listeners", listeners),
            ("listener.security.protocol.map", protocols.to_owned()),
            ("ssl.keystore.location", dir.join("server.pem").display().to_string()),
            ("ssl.keystore.type", "PEM".to_owned()),
            ("sasl.enabled.mechanisms", mechanisms.to_owned()),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned()),
        ];
        Self { node, brokers, settings }
    }

    /// Adds settings, which count from the node's next start on.
    pub fn configure(&self, more: &[(&str, &str)]) {
        let settings = self.settings.iter().map(|(name, value)| (*name, value.as_str()));
        self.node.configure(&settings.chain(more.iter().copied()).collect::<Vec<_>>());
    }

    /// The addresses of both listeners, the one with TLS last.
    #[must_use]
    pub fn brokers(&self) -> [&str; 2] {
        self.brokers.each_ref().map(String::as_str)
    }
}
