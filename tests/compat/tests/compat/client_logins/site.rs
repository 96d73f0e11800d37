//! A broker with a KDC and an identity provider. Every user may read the topic `visible`, and no user may describe `hidden`.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use aquifer_compat::{LIMIT, Node, Script, Target, aquifer};
use aquifer_services::{Kdc, free_port};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

pub(crate) const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule required";
pub(crate) const SECURITY: &str = "org.apache.kafka.common.security";

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) succeeded: bool,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Finished {
    #[track_caller]
    pub(crate) fn success(self) -> Self {
        assert!(self.succeeded, "{self:?}");
        self
    }

    #[track_caller]
    pub(crate) fn fails_with(&self, expected: &str) {
        assert!(!self.succeeded && self.stderr.contains(expected), "expected '{expected}': {self:?}");
    }
}

/// `aquifer` with space-separated arguments, in `home`, without the settings of the user who runs the tests.
pub(crate) fn command(home: &Path, arguments: &str) -> Command {
    let mut command = Command::new(aquifer());
    command.args(arguments.split(' ')).env_clear().env("HOME", home).current_dir(home);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

pub(crate) async fn run(command: &mut Command, input: &str) -> Finished {
    let mut child = command.spawn().expect("it starts");
    child.stdin.take().expect("it is piped").write_all(input.as_bytes()).await.expect("it reads its input");
    let output = timeout(LIMIT, child.wait_with_output()).await.expect("it ends in time").expect("it ran");
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    Finished { succeeded: output.status.success(), stdout, stderr }
}

pub(crate) struct Site {
    pub(crate) node: Node,
    pub(crate) kdc: Kdc,
    /// The address of the SASL listener.
    pub(crate) broker: String,
    pub(crate) provider_port: u16,
    _provider: Script,
    keytab: PathBuf,
    pub(crate) dir: TempDir,
}

impl Site {
    pub(crate) async fn start(target: Target, mechanisms: &str) -> Self {
        let kdc = Kdc::start().await.expect("the KDC starts");
        let keytab = kdc.add_service("kafka").expect("the KDC accepts a service");
        let (dir, provider_port) = (tempfile::tempdir().expect("a temporary directory"), free_port());
        let home = dir.path().display().to_string();
        let mut provider = Script::start("identity_provider.py", &[&home, &provider_port.to_string()]).await;
        provider.expect("ready", LIMIT).await;
        let mut node = Node::prepare_as(target, dir.path(), &[]);
        let config = kdc.config().display().to_string();
        node.set_environment("KRB5_CONFIG", &config);
        let allowed = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file://{home}/keys.json");
        node.set_environment("JAVA_TOOL_OPTIONS", &format!("-Djava.security.krb5.conf={config} {allowed}"));
        let broker = format!("localhost:{}", free_port());
        let mut site = Self { node, kdc, broker, provider_port, _provider: provider, keytab, dir };
        site.configure(mechanisms, &[]);
        site.node.start_again().await;
        site.administer("topic create visible --partitions 1", "").await;
        site.administer("topic create hidden --partitions 1", "").await;
        for user in ["alice", "ann", "bob", "carol"] {
            site.administer(
                &format!("acl create --principal User:{user} --operation read --topic visible"),
                "",
            )
            .await;
        }
        site
    }

    /// Writes the configuration for the next start.
    pub(crate) fn configure(&self, mechanisms: &str, more: &[(&str, &str)]) {
        let clients = format!("PLAINTEXT://{},LOGIN://{}", self.node.bootstrap(), self.broker);
        let key = format!("keyTab=\"{}\" principal=\"kafka/localhost@AQUIFER.TEST\"", self.keytab.display());
        let mut settings = vec![
            ("listeners", clients.clone()),
            ("advertised.listeners", clients.clone()),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT".to_owned(),
            ),
            ("sasl.enabled.mechanisms", mechanisms.to_owned()),
            (
                "listener.name.login.gssapi.sasl.jaas.config",
                format!("{KERBEROS_MODULE} useKeyTab=true storeKey=true {key};"),
            ),
            ("sasl.kerberos.service.name", "kafka".to_owned()),
            ("sasl.oauthbearer.jwks.endpoint.url", format!("file://{}/keys.json", self.dir.path().display())),
            ("sasl.oauthbearer.expected.issuer", "https://idp.test".to_owned()),
            ("sasl.oauthbearer.expected.audience", "kafka".to_owned()),
            ("connections.max.reauth.ms", "3000".to_owned()),
            ("delegation.token.secret.key", "a secret for the test's tokens".to_owned()),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned()),
            ("super.users", "User:ANONYMOUS".to_owned()),
        ];
        if self.node.target().is_kafka() {
            let validator = format!("{SECURITY}.oauthbearer.OAuthBearerValidatorCallbackHandler");
            settings.extend([
                ("listeners", format!("{clients},CONTROLLER://127.0.0.1:{}", self.node.http_port())),
                ("listener.name.login.oauthbearer.sasl.server.callback.handler.class", validator),
                (
                    "listener.name.login.oauthbearer.sasl.jaas.config",
                    format!("{SECURITY}.oauthbearer.OAuthBearerLoginModule required;"),
                ),
                (
                    "listener.name.login.scram-sha-256.sasl.jaas.config",
                    format!("{SECURITY}.scram.ScramLoginModule required;"),
                ),
            ]);
        }
        let settings = settings.iter().map(|(name, value)| (*name, value.as_str()));
        self.node.configure(&settings.chain(more.iter().copied()).collect::<Vec<_>>());
    }

    /// Runs a command as a super user.
    pub(crate) async fn administer(&self, arguments: &str, input: &str) {
        run(command(self.dir.path(), arguments).args(["-b", &self.node.bootstrap()]), input).await.success();
    }

    pub(crate) fn provider_url(&self, path: &str) -> String {
        format!("http://localhost:{}/{path}", self.provider_port)
    }
}
