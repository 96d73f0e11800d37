use std::env;
use std::fmt;
use std::path::{Path, PathBuf};

/// Keep these in step with `install.sh`.
const MINIO: &str = "minio/minio-2025.01.20.14.49.07";
const HDFS: &str = "hdfs/3.4.3";
const KMS: &str = "kms/3.4.3";
const KAFKA: &str = "kafka/4.4.0";
const BROWSER: &str = "browser/complete-1.65.2-4.14.1";
const APPLICATIONS: &str = "applications/4.3.1";
const KAFKA2: &str = "kafka2/2.8.2";
const KAFKA3: &str = "kafka3/3.9.1";
const FLINK: &str = "flink/2.2.0";
const STREAMS: &str = "streams/4.4.0";
/// The paths of libfaketime on Debian, by architecture, and on Fedora.
const FAKETIME: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1",
    "/usr/lib64/faketime/libfaketime.so.1",
    "/usr/lib64/libfaketime.so.1",
];

/// Options that minimize the CPU time of a short-lived JVM. A JVM whose speed is measured must not use them.
pub const QUICK_JVM: [&str; 5] = [
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
];

/// What `install.sh` installs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Artifact {
    /// The MinIO server.
    Minio,
    /// MinIO's client.
    Mc,
    /// Ceph's S3 gateway, with the monitor and the OSD.
    Ceph,
    /// The `garage` program.
    Garage,
    /// The `weed` program.
    Seaweedfs,
    /// The `nginx` program.
    Nginx,
    /// The `haproxy` program.
    Haproxy,
    /// The jars of HDFS.
    Hdfs,
    /// The jars that Hadoop's KMS needs in addition to those of HDFS.
    Kms,
    /// The jars of Apache Kafka and its tools.
    Kafka,
    /// The jars of Kafka 2.8 and ZooKeeper.
    Kafka2,
    /// The jars of Kafka 3.9.
    Kafka3,
    /// The jars of Apache Flink and its Kafka connector.
    Flink,
    /// The jars of Kafka Streams.
    Streams,
    /// The jars of Kafka Connect and MirrorMaker.
    Applications,
    /// A Python with confluent-kafka.
    Python,
    /// A Python with PyIceberg, confluent-kafka, and encoders for Avro and Protobuf.
    Pyiceberg,
    /// Spark with Iceberg's runtime.
    Spark,
    /// The `kcat` program.
    Kcat,
    /// libfaketime, which shifts the clock of a process.
    Faketime,
    /// The User Mode Linux kernel.
    UserModeLinux,
    /// A Python with Ansible and ansible-lint.
    Ansible,
    /// A Python with the oldest ansible-core that the collection supports.
    OldestAnsible,
    /// The Debian root that systemd-nspawn boots, and systemd-nspawn itself.
    Hosts,
    /// A Python with kafka-python and aiokafka.
    Clients,
    /// The directory of the client matrix's releases and compiled drivers.
    Matrix,
    /// OpenLDAP's server and tools.
    Slapd,
    /// Samba's Active Directory domain controller.
    Samba,
    /// A Kerberos KDC and its tools.
    Kerberos,
    /// The directory of clients that log in by several mechanisms.
    Logins,
    /// Prometheus' `promtool`.
    Promtool,
    /// Prometheus itself.
    Prometheus,
    /// Chromium, and Node.js with what drives it.
    Browser,
    /// A sysroot with glibc 2.28.
    Glibc,
    /// The Debian root with rpm, dnf and firewalld.
    RpmHosts,
    /// `nfpm`, which makes packages.
    Nfpm,
    /// The directory with Helm, the Kubernetes API server and the packages of the container image.
    Containers,
    /// The `aquifer` binary of a released commit from which upgrades are tested.
    Released(&'static str),
}

impl fmt::Display for Artifact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Artifact::Minio => "MinIO",
            Artifact::Mc => "MinIO's client",
            Artifact::Ceph => "Ceph",
            Artifact::Garage => "Garage",
            Artifact::Seaweedfs => "SeaweedFS",
            Artifact::Nginx => "nginx",
            Artifact::Haproxy => "HAProxy",
            Artifact::Hdfs => "HDFS",
            Artifact::Kms => "Hadoop's KMS",
            Artifact::Pyiceberg => "PyIceberg",
            Artifact::Spark => "Spark",
            Artifact::Kafka => "Apache Kafka",
            Artifact::Kafka2 => "Apache Kafka 2.8",
            Artifact::Kafka3 => "Apache Kafka 3.9",
            Artifact::Flink => "Apache Flink",
            Artifact::Streams => "Kafka Streams",
            Artifact::Applications => "Kafka Connect and MirrorMaker",
            Artifact::Python => "Python with confluent-kafka",
            Artifact::Kcat => "kcat",
            Artifact::Faketime => "libfaketime",
            Artifact::UserModeLinux => "User Mode Linux",
            Artifact::Ansible => "Ansible",
            Artifact::OldestAnsible => "the oldest supported Ansible",
            Artifact::Hosts => "a Debian root for systemd-nspawn",
            Artifact::Clients => "Python with kafka-python and aiokafka",
            Artifact::Matrix => "the client matrix",
            Artifact::Slapd => "OpenLDAP",
            Artifact::Samba => "Samba's domain controller",
            Artifact::Kerberos => "a Kerberos KDC",
            Artifact::Logins => "franz-go, kafkajs and gssapi for Python",
            Artifact::Promtool => "Prometheus' promtool",
            Artifact::Prometheus => "Prometheus",
            Artifact::Browser => "Chromium with playwright-core",
            Artifact::Nfpm => "nfpm",
            Artifact::Containers => "the container and Kubernetes tools",
            Artifact::Glibc => "glibc 2.28",
            Artifact::RpmHosts => "a root with dnf for systemd-nspawn",
            Artifact::Released(_) => "the released aquifer binary",
        })
    }
}

impl Artifact {
    /// Its name for `install.sh`.
    fn part(self) -> &'static str {
        match self {
            Artifact::Minio => "minio",
            Artifact::Mc => "mc",
            Artifact::Ceph => "ceph",
            Artifact::Garage => "garage",
            Artifact::Seaweedfs => "seaweedfs",
            Artifact::Nginx | Artifact::Haproxy => "proxies",
            Artifact::Hdfs => "hdfs",
            Artifact::Kms => "kms",
            Artifact::Kafka => "kafka",
            Artifact::Kafka2 => "kafka2",
            Artifact::Kafka3 => "kafka3",
            Artifact::Flink => "flink",
            Artifact::Streams => "streams",
            Artifact::Applications => "applications",
            Artifact::Python => "python",
            Artifact::Pyiceberg => "pyiceberg",
            Artifact::Spark => "spark",
            Artifact::Kcat => "kcat",
            Artifact::Faketime => "faketime",
            Artifact::UserModeLinux => "uml",
            Artifact::Ansible | Artifact::OldestAnsible => "ansible",
            Artifact::Hosts => "hosts",
            Artifact::Clients => "clients",
            Artifact::Matrix => "matrix",
            Artifact::Slapd => "slapd",
            Artifact::Samba => "samba",
            Artifact::Kerberos => "kerberos",
            Artifact::Logins => "logins",
            Artifact::Promtool | Artifact::Prometheus => "prometheus",
            Artifact::Browser => "browser",
            Artifact::Nfpm => "nfpm",
            Artifact::Containers => "containers",
            Artifact::Glibc => "glibc",
            Artifact::RpmHosts => "rpmhosts",
            Artifact::Released(_) => "released",
        }
    }

    /// The program, or the directory of its jars.
    ///
    /// # Panics
    /// If it is not installed.
    pub fn path(self) -> PathBuf {
        let cache = cache();
        let found = match self {
            Artifact::Minio => file(cache.join(MINIO)),
            Artifact::Mc => file(cache.join("minio/mc")),
            Artifact::Ceph => on_path("ceph-mon").and(on_path("ceph-osd")).and(on_path("radosgw")),
            Artifact::Garage => file(cache.join("tools/bin/garage")),
            Artifact::Seaweedfs => file(cache.join("tools/bin/weed")),
            Artifact::Nginx => file(sbin("nginx")),
            Artifact::Haproxy => file(sbin("haproxy")),
            Artifact::Hdfs => jars(&cache.join(HDFS)),
            Artifact::Kms => jars(&cache.join(KMS)),
            Artifact::Kafka => jars(&cache.join(KAFKA)),
            Artifact::Kafka2 => jars(&cache.join(KAFKA2)),
            Artifact::Kafka3 => jars(&cache.join(KAFKA3)),
            Artifact::Flink => jars(&cache.join(FLINK)),
            Artifact::Streams => jars(&cache.join(STREAMS)),
            Artifact::Applications => jars(&cache.join(APPLICATIONS)),
            Artifact::Python => file(cache.join("python/bin/python")),
            Artifact::Pyiceberg => file(cache.join("pyiceberg/bin/python")),
            Artifact::Spark => file(cache.join("spark/iceberg.jar")),
            Artifact::Kcat => on_path("kcat"),
            Artifact::Faketime => FAKETIME.iter().find_map(|path| file(path.into())),
            Artifact::UserModeLinux => on_path("linux.uml"),
            Artifact::Ansible => file(cache.join("ansible/bin/python")),
            Artifact::OldestAnsible => file(cache.join("oldest-ansible/bin/python")),
            Artifact::Hosts => on_path("systemd-nspawn")
                .and_then(|_| file(cache.join("hosts/complete")))
                .map(|complete| complete.with_file_name("root")),
            Artifact::Clients => file(cache.join("clients/bin/python")),
            Artifact::Matrix => file(cache.join("matrix/complete")).map(|_| cache.join("matrix")),
            Artifact::Slapd => on_path("ldapmodify").and(file(sbin("slapd"))),
            Artifact::Samba => on_path("samba-tool").and(file(sbin("samba"))),
            Artifact::Kerberos => {
                let administrator = |program: &str| on_path(program).or_else(|| file(sbin(program)));
                on_path("kinit").and(administrator("kadmin.local")).and(administrator("krb5kdc"))
            }
            Artifact::Logins => file(cache.join("logins/franz_go")).map(|_| cache.join("logins")),
            Artifact::Promtool => file(cache.join("prometheus/promtool")),
            Artifact::Prometheus => file(cache.join("prometheus/prometheus")),
            Artifact::Browser => on_path("chromium")
                .and(on_path("node"))
                .and(file(cache.join(BROWSER)))
                .map(|complete| complete.with_file_name("node_modules")),
            Artifact::Nfpm => on_path("bsdtar").and(file(cache.join("nfpm/nfpm"))),
            Artifact::Containers => {
                on_path("crun").and(file(cache.join("containers/complete"))).map(|_| cache.join("containers"))
            }
            Artifact::Glibc => file(cache.join("glibc/complete"))
                .map(|_| cache.join(format!("glibc/{}-conda-linux-gnu/sysroot", std::env::consts::ARCH))),
            Artifact::RpmHosts => file(cache.join("rpmhosts/complete")).map(|_| cache.join("rpmhosts/root")),
            Artifact::Released(commit) => file(cache.join(format!("released/{commit}/aquifer"))),
        };
        found.unwrap_or_else(|| {
            panic!("{self} is not installed: run tests/services/install.sh {}", self.part())
        })
    }
}

/// The interpreter that has confluent-kafka.
///
/// # Panics
/// If it is not installed.
pub fn python() -> PathBuf {
    Artifact::Python.path()
}

/// The `kcat` program.
///
/// # Panics
/// If it is not installed.
pub fn kcat() -> PathBuf {
    Artifact::Kcat.path()
}

/// Cargo's build directory.
pub fn target_directory() -> PathBuf {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    workspace.join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

fn cache() -> PathBuf {
    match env::var_os("AQUIFER_TEST_CACHE") {
        Some(directory) => directory.into(),
        None => PathBuf::from(env::var_os("HOME").unwrap_or_default()).join(".cache/aquifer-tests"),
    }
}

/// The path of an administrative program, which may not be on the user's `PATH`.
fn sbin(program: &str) -> PathBuf {
    Path::new("/usr/sbin").join(program)
}

fn file(path: PathBuf) -> Option<PathBuf> {
    path.is_file().then_some(path)
}

/// The directory of the jars, only if their installation is complete.
fn jars(directory: &Path) -> Option<PathBuf> {
    directory.join("complete").is_file().then(|| directory.join("lib"))
}

pub(crate) fn on_path(program: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|directory| directory.join(program)).find_map(file)
}
