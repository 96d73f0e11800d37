use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::class_archive::ClassArchive;
use super::relay::Relay;
use crate::artifact::Artifact;
use crate::kdc::Kdc;
use crate::process::Process;
use crate::{QUICK_JVM, ServiceError, evidence, free_ports};

pub(super) const NAMENODE: &str = "org.apache.hadoop.hdfs.server.namenode.NameNode";
const DATANODE: &str = "org.apache.hadoop.hdfs.server.datanode.DataNode";
const JVM: [&str; 2] = [
    "-Djava.net.preferIPv4Stack=true",
    // For WebHDFS, whose JAXB is older than modules.
    "--add-opens=java.base/java.lang=ALL-UNNAMED",
];

/// What the processes of a cluster share: jars, configuration, a directory.
#[derive(Debug)]
pub(super) struct Site {
    lib: PathBuf,
    directory: TempDir,
    pub(super) classes: ClassArchive,
    /// Where the JVM's Kerberos is configured, if it has one.
    kerberos: Option<PathBuf>,
    /// The address at which clients reach the NameNode and the DataNodes.
    pub(super) address: Ipv4Addr,
    /// Whether the JVMs optimize their code as on a server, instead of starting quickly.
    pub(super) is_measured: bool,
    /// For each DataNode that has an address of its own, its way to the NameNode.
    pub(super) relays: Vec<Relay>,
}

impl Site {
    pub(super) fn new(kdc: Option<&Kdc>) -> Result<Self, ServiceError> {
        let lib = Artifact::Hdfs.path();
        let directory = tempfile::tempdir().map_err(ServiceError::io("create a directory for HDFS"))?;
        let classes = ClassArchive::new(&lib, directory.path().join("classes"))
            .map_err(ServiceError::io("prepare the JVMs of HDFS"))?;
        Ok(Self {
            lib,
            directory,
            classes,
            kerberos: kdc.map(|kdc| kdc.config().to_owned()),
            address: kdc.map_or(Ipv4Addr::LOCALHOST, |kdc| kdc.address),
            is_measured: false,
            relays: Vec::new(),
        })
    }

    /// A path in its directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn config_dir(&self) -> PathBuf {
        self.path("conf")
    }

    /// Writes the configuration files: what every cluster has, and `core` and `hdfs`.
    pub(super) fn configure(
        &self,
        core: Vec<(String, String)>,
        hdfs: Vec<(String, String)>,
    ) -> Result<(), ServiceError> {
        self.write_files(core, hdfs).map_err(ServiceError::io("configure HDFS"))
    }

    fn write_files(
        &self,
        mut core: Vec<(String, String)>,
        mut hdfs: Vec<(String, String)>,
    ) -> std::io::Result<()> {
        let conf = self.config_dir();
        // The jars have no web pages, and the HTTP servers insist on the directories.
        for page in ["hdfs", "datanode", "journal", "static"] {
            fs::create_dir_all(conf.join("webapps").join(page))?;
        }
        fs::write(
            conf.join("log4j.properties"),
            "log4j.rootLogger=INFO,c\n\
             log4j.logger.org.apache.hadoop.hdfs.server.datanode.DataNode.clienttrace=DEBUG\n\
             log4j.appender.c=org.apache.log4j.ConsoleAppender\n\
             log4j.appender.c.target=System.err\n\
             log4j.appender.c.layout=org.apache.log4j.PatternLayout\n\
             log4j.appender.c.layout.ConversionPattern=%d{HH:mm:ss,SSS} %p %c{1}: %m%n\n",
        )?;
        if self.is_measured {
            fs::write(conf.join("hadoop-metrics2.properties"), "*.period=1\n")?;
        }
        core.push(property("hadoop.tmp.dir", self.path("tmp").display()));
        hdfs.extend([
            property("dfs.namenode.safemode.extension", 0),
            property("dfs.heartbeat.interval", 1),
            property("dfs.datanode.du.reserved", 0),
        ]);
        for (name, properties) in [("core-site.xml", core), ("hdfs-site.xml", hdfs)] {
            fs::write(conf.join(name), xml(&properties))?;
            evidence::copy(&conf.join(name));
        }
        Ok(())
    }

    /// A JVM with this cluster's classes and configuration.
    pub(super) fn java(&self, heap: &str, class: &str) -> Command {
        let mut command = self.jvm(heap, None);
        command.arg(class);
        command
    }

    /// As [`Site::java`], but without the main class, and optionally with another directory of jars.
    pub(super) fn jvm(&self, heap: &str, more_jars: Option<&Path>) -> Command {
        let mut command = Command::new("java");
        match self.is_measured {
            true => command.args(["-XX:+UseSerialGC", "-Xmx512m"]),
            false => command.args(QUICK_JVM).arg(heap).arg(self.classes.jvm_option()),
        };
        command.args(JVM);
        if let Some(config) = &self.kerberos {
            command.arg(format!("-Djava.security.krb5.conf={}", config.display()));
        }
        command.arg("-cp");
        let more_jars = more_jars.map(|jars| format!(":{}/*", jars.display())).unwrap_or_default();
        command.arg(format!("{}/*:{}{more_jars}", self.lib.display(), self.config_dir().display()));
        command
    }

    /// Runs a command, which must succeed.
    pub(super) fn run(&self, name: &str, mut command: Command) -> Result<(), ServiceError> {
        let output = command.output().map_err(ServiceError::io("start java"))?;
        if output.status.success() {
            return Ok(());
        }
        let log = String::from_utf8_lossy(&output.stderr).into_owned();
        Err(ServiceError::Ended { name: name.to_owned(), log })
    }

    /// Starts a daemon whose log bears its name.
    pub(super) fn start(&self, name: &str, command: &Command) -> Result<Process, ServiceError> {
        Process::start(name, command, &self.path(&format!("{name}.log")))
    }

    pub(super) fn start_datanode(&self, index: usize) -> Result<Process, ServiceError> {
        self.start_datanode_with(index, &[])
    }

    pub(super) fn start_datanode_with(
        &self,
        index: usize,
        settings: &[(&str, &str)],
    ) -> Result<Process, ServiceError> {
        let name = format!("datanode-{index}");
        let blocks = self.path(&name);
        fs::create_dir_all(&blocks).map_err(ServiceError::io("create a DataNode's directory"))?;
        let [data, http, ipc] = free_ports();
        let mut command = self.java("-Xmx96m", DATANODE);
        let mut address = self.address;
        if let Some(relay) = self.relays.get(index) {
            address = relay.source;
            command.arg(format!("-Ddfs.namenode.rpc-address=localhost:{}", relay.port));
            command.arg(format!("-Ddfs.datanode.hostname={address}"));
        }
        command
            .arg(setting("dfs.datanode.data.dir", &blocks))
            .arg(format!("-Ddfs.datanode.address={address}:{data}"))
            .arg(format!("-Ddfs.datanode.http.address=127.0.0.1:{http}"))
            .arg(format!("-Ddfs.datanode.ipc.address=127.0.0.1:{ipc}"))
            .args(settings.iter().map(|(name, value)| format!("-D{name}={value}")));
        self.start(&name, &command)
    }
}

pub(super) fn setting(name: &str, path: &Path) -> String {
    format!("-D{name}={}", path.display())
}

pub(super) fn property(name: impl Into<String>, value: impl ToString) -> (String, String) {
    (name.into(), value.to_string())
}

pub(super) fn xml(properties: &[(String, String)]) -> String {
    let properties: String = properties
        .iter()
        .map(|(name, value)| format!("<property><name>{name}</name><value>{value}</value></property>\n"))
        .collect();
    format!("<configuration>\n{properties}</configuration>\n")
}
