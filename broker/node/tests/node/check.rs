//! `aquifer check --connect` before a node's first start, beside the running node, and after it has stopped.

use std::fs;

use tempfile::TempDir;

use crate::fixture::{Process, aquifer, configure, free_address, output, until};

struct Host {
    dir: TempDir,
    config: String,
    kafka: String,
    http: String,
}

impl Host {
    /// In options and arguments, `~` stands for the host's directory.
    fn new(protocol: &str, options: &str) -> Self {
        let (dir, kafka, http) = (TempDir::new().expect("a directory"), free_address(), free_address());
        for name in ["store", "second", "links", "wal", "metadata"] {
            fs::create_dir(dir.path().join(name)).expect("created");
        }
        let options =
            format!("listeners={protocol}://{kafka}\nhttp.listen={http}\nlink.config.dir=~/links\n{options}");
        let config = configure(dir.path(), &options.replace('~', &dir.path().to_string_lossy()));
        Self { dir, config, kafka, http }
    }

    async fn start(&self) -> Process {
        let mut node = Process::spawn(aquifer("serve").arg(&self.config));
        node.until_ready(&self.http).await;
        node
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).expect("written");
    }

    fn entries(&self, name: &str) -> usize {
        fs::read_dir(self.dir.path().join(name)).map_or(0, Iterator::count)
    }

    /// Asserts the subjects of the problems, and that the output contains `expected`.
    #[track_caller]
    fn check(&self, arguments: &str, subjects: &[&str], expected: &str) {
        let mut command =
            aquifer(&format!("check {arguments}").replace('~', &self.dir.path().to_string_lossy()));
        let output = command.arg(&self.config).env_remove("AWS_SECRET_ACCESS_KEY").output().expect("it runs");
        let problems = String::from_utf8_lossy(&output.stderr);
        let text = format!("{}{problems}", String::from_utf8_lossy(&output.stdout));
        assert_eq!(
            problems.lines().filter_map(|line| line.split(": ").next()).collect::<Vec<_>>(),
            subjects,
            "{text}"
        );
        assert_eq!(output.status.code(), Some(i32::from(!subjects.is_empty())), "{text}");
        assert!(text.contains(expected) && !text.contains("hush"), "{text}");
    }
}

#[test]
fn a_new_host_is_checked_and_left_unchanged() {
    let host = Host::new("PLAINTEXT", "audit.log=~/wal/audit.log");
    host.check("--connect", &[], "passed the write and read test");
    assert_eq!(["store", "wal", "metadata"].map(|name| host.entries(name)), [0; 3]);
    host.check("--connect --set wal.mode=x --set num.partitions=x", &["configuration"; 2], "wal.mode");
    let wrong = "--connect --set wal.dir=~/node.properties/wal --set http.listen=192.0.2.1:9644";
    host.check(wrong, &["wal.dir", "port 9644"], "not an address of this host");
    // The resolver maps this name to 127.0.1.1 without a name server.
    host.check("--connect --set listeners=PLAINTEXT://127.257:9092", &[], "warning: port 9092: ");
}

#[test]
fn missing_files_and_secrets_are_problems_only_with_connect() {
    let options = format!(
        "store.url=s3://b/p\nstore.s3.endpoint=http://{0}\nstore.s3.access.key=a\nstore.s3.ca.file=~/ca\n\
         store.secondary.url=hdfs://{0}/p\nstore.secondary.hdfs.config.dir=~/hadoop\nstore.secondary.hdfs.keytab=~/keytab\n\
         listeners=PLAINTEXT://{0},CONTROLLER://127.0.0.2:9093\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL\n\
         listener.name.controller.ssl.keystore.location=~/key\nlistener.name.controller.ssl.truststore.location=~/ca",
        free_address()
    );
    let host = Host::new("PLAINTEXT", &options);
    host.check("", &[], "warning: store.s3.access.key is set without");
    host.check("--connect", &["keys", "store", "store", "store", "store"], "(store.secondary.hdfs.keytab)");
}

#[test]
fn unavailable_services_are_reported_together_and_can_be_skipped() {
    let options = format!(
        "store.url=s3://b/p\nstore.s3.endpoint=http://{0}\nstore.s3.access.key=a\nstore.s3.secret.key=hush\n\
         sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=http://{0}/keys\n\
         sasl.oauthbearer.expected.audience=a\nsasl.oauthbearer.expected.issuer=i\n\
         ldap.url=ldaps://{0}\nldap.bind.dn=cn=a\nldap.bind.password=hush\nldap.user.base.dn=dc=a",
        free_address()
    );
    let host = Host::new("SASL_PLAINTEXT", &options);
    host.write("links/old.properties", "sasl.jaas.config=hush");
    host.check("--connect", &["store", "directory", "identity-provider", "links"], "old.properties");
    host.check("--connect --skip store,directory,identity-provider,links", &[], "skipped: links");
    host.check("--skip directory", &[], "skipped: directory");
}

#[tokio::test]
async fn a_source_that_rejects_the_login_is_a_problem_and_a_retired_one_is_not() {
    let users =
        "sasl.enabled.mechanisms=SCRAM-SHA-256\ncluster.first.users=SCRAM-SHA-256=[name=a,password=hush]";
    let host = Host::new("SASL_PLAINTEXT", users);
    let source = host.start().await;
    let file = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=a\nsasl.password=hush",
        host.kafka
    );
    host.write("links/old.properties", &file);
    host.check("--connect", &[], "ok: links: ");
    host.write("links/old.properties", &(file + "2"));
    host.check("--connect", &["links"], "authentication failed");
    drop(source);
    host.check("--connect", &[], "warning: links: ");
}

#[tokio::test]
async fn a_node_that_has_run_needs_its_own_store() {
    let host = Host::new("PLAINTEXT", "store.journal.secret=hush\nstore.journal.interval.ms=1000");
    // The first start fails on another cluster's store.
    let other = Host::new("PLAINTEXT", "");
    drop(other.start().await);
    let foreign = format!("--set store.url=file://{}/store", other.dir.path().display());
    Process::spawn(aquifer(&format!("serve {foreign}")).arg(&host.config)).until_refused().await;
    host.check("--connect", &[], "ok: store: ");

    let node = host.start().await;
    let status = || output(aquifer("store status --json").arg(&host.config));
    until("a restore point", async || status().contains("age_ms").then_some(())).await;
    host.check("--connect", &[], "is valid\n");
    drop(node);
    host.check("--connect --set store.journal.secret=other", &[], "warning: store: the restore point");
    host.check(&format!("--connect {foreign}"), &["store"], "another cluster");
    host.check("--connect --set store.url=file://~/stor", &["store"], "has run before");
    host.check("--connect --set store.url=file://~/second", &["store"], "has run before");
    host.check(
        "--connect --set store.url=file://~/second --set store.accept.state=1",
        &[],
        "warning: store: ",
    );
    fs::remove_file(host.dir.path().join("store/cluster")).expect("removed");
    host.check("--connect", &[], "ok: store: ");
}

#[tokio::test]
async fn the_old_store_is_needed_until_it_is_detached() {
    let host = Host::new("PLAINTEXT", "store.secondary.url=file://~/second\nstore.journal.interval.ms=1000");
    let node = host.start().await;
    let step = |step| {
        host.check("--connect", &[], "is valid\n");
        output(aquifer(step).arg(&host.config));
    };
    ["store add", "store switch", "store copy --rate 100MiB"].into_iter().for_each(step);
    host.check("--connect --set store.url=file://~/stor", &["store"], "has run before");
    step("store detach");
    host.check("--connect --set store.secondary.url=", &["store"], "has been detached");
    host.check("--connect --set store.secondary.url= --set store.url=file://~/second", &[], "is valid\n");

    // Requests to the old store fail from now on.
    let marker = host.dir.path().join("store/cluster");
    fs::remove_file(&marker).and_then(|()| std::os::unix::fs::symlink(&marker, &marker)).expect("a loop");
    host.check("--connect", &[], "warning: store: ");
    drop(node);
    host.check("--connect", &[], "warning: store: ");
}

#[tokio::test]
async fn a_source_with_an_untrusted_certificate_is_a_problem() {
    let host =
        Host::new("SSL", "ssl.keystore.type=PEM\nssl.keystore.location=~/own/host-localhost/keystore.pem");
    for ca in ["own", "other"] {
        output(aquifer("certs --host localhost --dir").arg(host.dir.path().join(ca)));
    }
    host.check("", &[], "warning: listener 'SSL': ssl.keystore.location");
    host.check("--connect", &[], "not valid for the advertised host '127.0.0.2'");
    let _source = host.start().await;
    let (kafka, dir) = (&host.kafka, host.dir.path().display());
    let file =
        format!("bootstrap.servers={kafka}\nsecurity.protocol=SSL\nssl.ca.location={dir}/other/ca.pem");
    host.write("links/old.properties", &file);
    host.check("--connect", &["links"], "is rejected");
}
