//! The files of `aquifer quickstart --secure`. The first start creates them, and later starts reuse them.
//!
//! ```text
//!   DIR/security/ca.pem  ca.key       a CA of its own
//!   DIR/security/keystore.pem         the listener's certificate, recreated at each start for the current address
//!   DIR/security/internal/            with several nodes: another CA, and the certificates of their internal ports
//!   DIR/security/password             of the user admin
//!   DIR/security/client.properties    settings for Java and Kafka's tools
//!   DIR/security/librdkafka.conf      the same for librdkafka and kcat
//! ```

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use aquifer_cli::quoted;
use aquifer_runtime::Random;

use crate::certs::{self, CertsError};
use crate::quickstart::advice::{ClientTarget, commands};

/// The subdirectory for these files.
const DIR: &str = "security";
/// The directory of the internal ports' certificates, below [`DIR`].
const INTERNAL: &str = "internal";
/// The name of the super user.
const ADMIN: &str = "admin";

/// Why a node cannot be secured.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecurityError {
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Certificates(#[from] CertsError),
}

/// The certificates and credentials of a secured quickstart.
pub(crate) struct QuickstartSecurity {
    dir: PathBuf,
    password: String,
}

/// Whether an earlier start was secured.
pub(crate) fn was_secured(dir: &Path) -> bool {
    dir.join(DIR).exists()
}

impl QuickstartSecurity {
    /// Reuses or creates the files for a listener on `host`.
    pub(crate) fn open(dir: &Path, host: &str) -> Result<Self, SecurityError> {
        let dir = dir.join(DIR);
        fs::create_dir_all(&dir).map_err(failed(&dir))?;
        let path = dir.join("password");
        let password = match fs::read_to_string(&path) {
            Ok(password) => password.trim().to_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let random = Random::from_os();
                let password = format!("{:016x}{:016x}", random.next_u64(), random.next_u64());
                write(&path, &password)?;
                password
            }
            Err(source) => return Err(SecurityError::File { path, source }),
        };
        let mut names = vec![host.trim_matches(['[', ']']).to_owned()];
        names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
        names.dedup();
        write(&dir.join("keystore.pem"), &certs::host_keystore(&dir, &names)?)?;
        Ok(Self { dir, password })
    }

    /// The node's options, for a listener on `listen`.
    pub(crate) fn options(&self, listen: &str) -> [(&'static str, String); 9] {
        [
            ("listeners", format!("SASL_SSL://{listen}")),
            ("ssl.keystore.location", self.path("keystore.pem")),
            ("ssl.keystore.type", "PEM".to_owned()),
            // The console is a client too.
            ("ssl.truststore.location", self.path("ca.pem")),
            ("ssl.truststore.type", "PEM".to_owned()),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512".to_owned()),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned()),
            ("super.users", format!("User:{ADMIN}")),
            (
                "cluster.first.users",
                ["SCRAM-SHA-256", "SCRAM-SHA-512"]
                    .map(|mechanism| format!("{mechanism}=[name={ADMIN},password={}]", self.password))
                    .join(","),
            ),
        ]
    }

    /// Creates the missing certificates for the internal ports of the nodes 1 to `nodes`.
    pub(crate) fn certify_nodes(&self, nodes: u32) -> Result<(), SecurityError> {
        let is_missing = |id: &u32| !Path::new(&self.internal_path(*id, "keystore.pem")).exists();
        let dir = self.dir.join(INTERNAL);
        fs::create_dir_all(&dir).map_err(failed(&dir))?;
        Ok(certs::make(&dir, &(1..=nodes).filter(is_missing).collect::<Vec<_>>())?)
    }

    /// The options of one of several nodes. Without TLS on the internal port, any local user could join the cluster.
    pub(crate) fn node_options(
        &self,
        id: u32,
        kafka: SocketAddr,
        internal: SocketAddr,
    ) -> Vec<(&'static str, String)> {
        let mut options = self.options(&format!("{kafka},CONTROLLER://{internal}")).to_vec();
        options.extend([
            ("listener.security.protocol.map", "SASL_SSL:SASL_SSL,CONTROLLER:SSL".to_owned()),
            ("listener.name.controller.ssl.keystore.location", self.internal_path(id, "keystore.pem")),
            ("listener.name.controller.ssl.truststore.location", self.internal_path(id, "truststore.pem")),
        ]);
        options
    }

    fn internal_path(&self, id: u32, name: &str) -> String {
        self.path(&format!("{INTERNAL}/node-{id}/{name}"))
    }

    /// Writes the client configurations for `bootstrap`, and describes them. `stopped` names the nodes that Ctrl-C stops.
    pub(crate) fn write_client_configs(
        &self,
        bootstrap: &str,
        stopped: &str,
    ) -> Result<String, SecurityError> {
        let java = format!(
            "bootstrap.servers={bootstrap}\n\
             security.protocol=SASL_SSL\n\
             sasl.mechanism=SCRAM-SHA-256\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{ADMIN}\" password=\"{}\";\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={}\n",
            self.password,
            aquifer_options::properties::escape(&self.path("ca.pem")),
        );
        let librdkafka = format!(
            "bootstrap.servers={bootstrap}\n\
             security.protocol=SASL_SSL\n\
             sasl.mechanism=SCRAM-SHA-256\n\
             sasl.username={ADMIN}\n\
             sasl.password={}\n\
             ssl.ca.location={}\n",
            self.password,
            self.path("ca.pem"),
        );
        let (properties, conf) = (self.dir.join("client.properties"), self.dir.join("librdkafka.conf"));
        write(&properties, &java)?;
        write(&conf, &librdkafka)?;
        let [properties, conf] = [properties, conf].map(|path| quoted(&path.display().to_string()));
        let indented = |text: &str| text.lines().map(|line| format!("    {line}\n")).collect::<String>();
        Ok(format!(
            "\n  Clients must use TLS and SCRAM. The user {ADMIN} is a super user. Sign in to the console as {ADMIN} with this password:\n\n    \
             {}\n\n  \
             Settings for Java clients, and for Kafka's tools with --command-config {properties}\n\n{}\n  \
             Settings for librdkafka, and for kcat with -F {conf}\n\n{}\n  \
             Try these commands in another terminal:\n\n\
             {}\n  \
             With other clients:\n\n    \
             echo hello | kcat -F {conf} -P -t greetings\n    \
             kcat -F {conf} -C -t greetings -e\n    \
             kafka-acls.sh --bootstrap-server {bootstrap} --command-config {properties} --list\n\n  \
             Ctrl-C stops {stopped}; the records, the certificates and the password are kept.\n",
            self.password,
            indented(&java),
            indented(&librdkafka),
            commands(&ClientTarget::File(&properties)),
        ))
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }
}

/// Atomically writes a file that only its owner can read.
fn write(path: &Path, text: &str) -> Result<(), SecurityError> {
    let staged = path.with_extension("new");
    let write = || {
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&staged)?;
        file.write_all(text.as_bytes())?;
        fs::rename(&staged, path)
    };
    write().map_err(failed(path))
}

fn failed(path: &Path) -> impl Fn(io::Error) -> SecurityError {
    let path = path.to_owned();
    move |source| SecurityError::File { path: path.clone(), source }
}
