mod class_archive;
mod ha;
mod kms;
mod kms_front;
mod measured;
mod relay;
mod site;

use std::fs;
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use crate::kdc::{Kdc, Protection, host};
use crate::process::Process;
use crate::{ServiceError, free_ports, http, ready};
use kms::Kms;
use relay::Relay;
use site::{NAMENODE, Site, property};

pub use ha::HaHdfs;
pub use kms_front::KmsFront;

/// The startup timeout, with a wide margin for a busy machine.
const READY: Duration = Duration::from_secs(180);
/// A failed start of an external service is not a result of the test, so the start is attempted this many times.
const STARTS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Test,
    TestWithKms,
    TestOnSeparateHosts,
    Benchmark,
}

/// An HDFS cluster on loopback, or at the address of its KDC: a NameNode and some DataNodes.
#[derive(Debug)]
pub struct Hdfs {
    namenode: Process,
    datanodes: Vec<Process>,
    kms: Option<Kms>,
    site: Site,
    rpc_port: u16,
    http_port: u16,
}

impl Hdfs {
    /// The KMS does not decrypt keys for this user.
    pub const USER_DENIED_BY_KMS: &str = kms::DENIED_USER;

    /// Starts a NameNode and `datanodes` DataNodes and waits until all of them are live. New files have as
    /// many copies as there are DataNodes, at most three. A killed DataNode stays "live" to the NameNode for
    /// ten minutes, as on a site with default settings.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start(datanodes: usize) -> Result<Self, ServiceError> {
        Self::start_with(datanodes, None, Purpose::Test, &[]).await
    }

    /// As [`Hdfs::start`], with each DataNode at a loopback address of its own. The first one shares the address of the clients, so
    /// the NameNode assigns all their blocks to it.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_on_separate_hosts(datanodes: usize) -> Result<Self, ServiceError> {
        let settings = [
            ("dfs.namenode.datanode.registration.ip-hostname-check", "false"),
            ("dfs.namenode.redundancy.considerLoad", "false"),
        ];
        Self::start_with(datanodes, None, Purpose::TestOnSeparateHosts, &settings).await
    }

    /// As [`Hdfs::start`], with DataNodes that require a block token and a data transfer key.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_with_encrypted_transfers(datanodes: usize) -> Result<Self, ServiceError> {
        let settings = [
            ("dfs.block.access.token.enable", "true"),
            ("dfs.encrypt.data.transfer", "true"),
            ("dfs.encrypt.data.transfer.cipher.suites", "AES/CTR/NoPadding"),
        ];
        Self::start_with(datanodes, None, Purpose::Test, &settings).await
    }

    /// As [`Hdfs::start`], with a KMS and an encryption zone at the path `zone`. `core-site.xml` names the KMS, and
    /// `settings` are added to `hdfs-site.xml`.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_with_encryption_zone(
        datanodes: usize,
        zone: &str,
        settings: &[(&str, &str)],
    ) -> Result<Self, ServiceError> {
        const KEY: &str = "zone-key";
        let hdfs = Self::start_with(datanodes, None, Purpose::TestWithKms, settings).await?;
        let steps: [(&str, &[&str]); 3] = [
            ("org.apache.hadoop.crypto.key.KeyShell", &["create", KEY, "-size", "256"]),
            ("org.apache.hadoop.fs.FsShell", &["-mkdir", "-p", zone]),
            ("org.apache.hadoop.hdfs.tools.CryptoAdmin", &["-createZone", "-keyName", KEY, "-path", zone]),
        ];
        for (class, arguments) in steps {
            let mut command = hdfs.site.java("-Xmx96m", class);
            command.args(arguments);
            hdfs.site.run(class, command)?;
        }
        Ok(hdfs)
    }

    /// Like [`Hdfs::start`], with Kerberos authentication through `kdc` and the given protection of calls and
    /// data.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_with_kerberos(
        datanodes: usize,
        kdc: &Kdc,
        protection: Protection,
    ) -> Result<Self, ServiceError> {
        Self::start_with(datanodes, Some((kdc, protection)), Purpose::Test, &[]).await
    }

    /// As [`Hdfs::start`] or [`Hdfs::start_with_kerberos`], with `settings` added to `hdfs-site.xml`.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_with_settings(
        datanodes: usize,
        kerberos: Option<(&Kdc, Protection)>,
        settings: &[(&str, &str)],
    ) -> Result<Self, ServiceError> {
        Self::start_with(datanodes, kerberos, Purpose::Test, settings).await
    }

    async fn start_with(
        datanodes: usize,
        kerberos: Option<(&Kdc, Protection)>,
        purpose: Purpose,
        settings: &[(&str, &str)],
    ) -> Result<Self, ServiceError> {
        let mut starts = 1;
        loop {
            match Self::start_once(datanodes, kerberos, purpose, settings).await {
                Err(ServiceError::Ended { .. } | ServiceError::NotReady { .. }) if starts < STARTS => {
                    starts += 1;
                }
                result => return result,
            }
        }
    }

    async fn start_once(
        datanodes: usize,
        kerberos: Option<(&Kdc, Protection)>,
        purpose: Purpose,
        settings: &[(&str, &str)],
    ) -> Result<Self, ServiceError> {
        let mut site = Site::new(kerberos.map(|(kdc, _)| kdc))?;
        site.is_measured = purpose == Purpose::Benchmark;
        let with_kms = purpose == Purpose::TestWithKms;
        let [rpc_port, http_port, kms_port] = free_ports();
        let address = format!("{}:{rpc_port}", host(site.address));
        let mut core = vec![property("fs.defaultFS", format!("hdfs://{address}"))];
        let mut hdfs = vec![
            property("dfs.namenode.rpc-address", address),
            property("dfs.namenode.http-address", format!("localhost:{http_port}")),
            property("dfs.namenode.name.dir", site.path("namenode").display()),
            property("dfs.replication", datanodes.min(3)),
            property("dfs.permissions.enabled", false),
        ];
        if let Some((kdc, protection)) = kerberos {
            kdc.secure(protection, &mut core, &mut hdfs);
        }
        if with_kms {
            core.push(property("hadoop.security.key.provider.path", kms::provider(kms_port)));
        }
        hdfs.extend(settings.iter().map(|&(name, value)| property(name, value)));
        site.configure(core, hdfs)?;
        if purpose == Purpose::TestOnSeparateHosts {
            for number in (1..).take(datanodes) {
                let relay = Relay::start(Ipv4Addr::new(127, 0, 0, number), rpc_port).await;
                site.relays.push(relay.map_err(ServiceError::io("start a relay to the NameNode"))?);
            }
        }
        let kms = with_kms.then(|| Kms::start(&site, kms_port)).transpose()?;
        let mut format = site.java("-Xmx128m", NAMENODE);
        format.args(["-format", "-nonInteractive"]);
        site.run("the NameNode's format", format)?;
        let namenode = start_namenode(&site)?;
        let datanodes = (0..datanodes).map(|i| site.start_datanode(i)).collect::<Result<Vec<_>, _>>()?;
        let mut hdfs = Self { namenode, datanodes, kms, site, rpc_port, http_port };
        if let Some(kms) = &mut hdfs.kms {
            kms.ready().await?;
        }
        hdfs.ready().await?;
        if purpose == Purpose::Test {
            hdfs.site.classes.create().map_err(ServiceError::io("archive the classes of HDFS"))?;
        }
        Ok(hdfs)
    }

    /// `HOST:PORT` of the NameNode.
    pub fn address(&self) -> String {
        format!("{}:{}", host(self.site.address), self.rpc_port)
    }

    /// The directory with `core-site.xml` and `hdfs-site.xml`, for `HADOOP_CONF_DIR`.
    pub fn config_dir(&self) -> PathBuf {
        self.site.config_dir()
    }

    /// The directory in which the DataNode with this index stores its blocks.
    pub fn datanode_dir(&self, index: usize) -> PathBuf {
        self.site.path(&format!("datanode-{index}"))
    }

    /// Damages the replicas of exactly this size on the DataNode with this index. A second call repairs them.
    ///
    /// # Errors
    /// If a block file cannot be changed.
    pub fn corrupt_replicas(&self, index: usize, bytes: usize) -> io::Result<()> {
        let mut directories = vec![self.datanode_dir(index)];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory)? {
                let path = entry?.path();
                if path.is_dir() {
                    directories.push(path);
                } else if path.metadata().is_ok_and(|file| file.len() == bytes as u64) {
                    let inverted = !fs::read(&path)?[0];
                    fs::File::options().write(true).open(path)?.write_all(&[inverted])?;
                }
            }
        }
        Ok(())
    }

    /// The address of the KMS as `hadoop.security.key.provider.path` has it, if there is a KMS.
    pub fn key_provider(&self) -> Option<String> {
        self.kms.as_ref().map(|kms| kms::provider(kms.port))
    }

    /// Starts a proxy for the KMS.
    ///
    /// # Panics
    /// If there is no KMS.
    pub async fn kms_front(&self) -> KmsFront {
        KmsFront::start(self.kms.as_ref().expect("a KMS").port).await
    }

    /// Kills the KMS, if there is one.
    pub fn kill_kms(&mut self) {
        if let Some(kms) = &mut self.kms {
            kms.process.kill();
        }
    }

    /// Kills the DataNode with this index as a power cut would.
    pub fn kill_datanode(&mut self, index: usize) {
        self.datanodes[index].kill();
    }

    /// Suspends the DataNode with this index. Its connections stay open but silent.
    ///
    /// # Errors
    /// If it has ended.
    pub fn freeze_datanode(&self, index: usize) -> Result<(), ServiceError> {
        self.datanodes[index].freeze()
    }

    /// Resumes a DataNode after [`Self::freeze_datanode`].
    ///
    /// # Errors
    /// If it has ended.
    pub fn thaw_datanode(&self, index: usize) -> Result<(), ServiceError> {
        self.datanodes[index].thaw()
    }

    /// Creates a directory and sets its space quota, which counts all replicas.
    ///
    /// # Errors
    /// If the NameNode refuses.
    pub fn limit_space(&self, directory: &str, bytes: u64) -> Result<(), ServiceError> {
        let mut create = self.site.java("-Xmx96m", "org.apache.hadoop.fs.FsShell");
        create.args(["-mkdir", "-p", directory]);
        self.site.run("the directory's creation", create)?;
        let mut limit = self.site.java("-Xmx96m", "org.apache.hadoop.hdfs.tools.DFSAdmin");
        limit.args(["-setSpaceQuota", &bytes.to_string(), directory]);
        self.site.run("the directory's quota", limit)
    }

    /// Enters or leaves safe mode, in which the NameNode rejects all changes.
    ///
    /// # Errors
    /// If the NameNode refuses.
    pub fn set_safe_mode(&self, on: bool) -> Result<(), ServiceError> {
        let mut set = self.site.java("-Xmx96m", "org.apache.hadoop.hdfs.tools.DFSAdmin");
        set.args(["-safemode", if on { "enter" } else { "leave" }]);
        self.site.run("the change of safe mode", set)
    }

    /// The replication factor of a file.
    pub async fn replication(&self, path: &str) -> Option<u32> {
        self.status(path, "replication").await?.parse().ok()
    }

    /// A field of the status that WebHDFS reports for a path.
    pub async fn status(&self, path: &str, field: &str) -> Option<String> {
        let status = http::get(self.http_port, &format!("/webhdfs/v1{path}?op=GETFILESTATUS")).await.ok()?;
        let (_, rest) = status.body.split_once(&format!("\"{field}\":"))?;
        Some(rest.split([',', '}']).next()?.trim_matches('"').to_owned())
    }

    /// Runs a PUT operation of WebHDFS with its parameters, such as `MKDIRS&permission=700`, as the superuser.
    ///
    /// # Panics
    /// If the operation fails.
    pub async fn change(&self, path: &str, operation: &str) {
        let user = self.status("/", "owner").await.expect("the NameNode responds");
        let target = format!("/webhdfs/v1{path}?user.name={user}&op={operation}");
        let response = http::request(([127, 0, 0, 1], self.http_port).into(), "PUT", &target, &[], "").await;
        let response = response.expect("the NameNode responds");
        assert_eq!(response.status, 200, "{target}: {}", response.body);
    }

    /// The bytes that each DataNode has sent to readers, according to its log.
    pub fn sent_bytes(&self) -> Vec<usize> {
        self.logged_bytes(", op: HDFS_READ")
    }

    /// The bytes of the blocks that each DataNode has received, according to its log.
    pub fn received_bytes(&self) -> Vec<usize> {
        self.logged_bytes(", op: HDFS_WRITE")
    }

    fn logged_bytes(&self, operation: &str) -> Vec<usize> {
        let bytes = |line: &str| line.split_once(operation)?.0.rsplit(' ').next()?.parse::<usize>().ok();
        let logs =
            self.datanodes.iter().map(|datanode| fs::read_to_string(datanode.log()).unwrap_or_default());
        logs.map(|log| log.lines().filter_map(bytes).sum()).collect()
    }

    /// How often the DataNodes have synced a block at a client's request. Their metrics lag by some seconds.
    pub async fn syncs(&self) -> Option<u32> {
        let number_after = |text: &str, label: &str| {
            text.rsplit_once(label)?.1.split([',', '\n']).next()?.parse::<u32>().ok()
        };
        let mut total = 0;
        for datanode in &self.datanodes {
            let log = fs::read_to_string(datanode.log()).ok()?;
            let port = number_after(&log, "Listening HTTP traffic on /127.0.0.1:")?.try_into().ok()?;
            let metrics =
                http::get(port, "/jmx?qry=Hadoop:service=DataNode,name=DataNodeActivity*").await.ok()?;
            total += number_after(&metrics.body, "\"FsyncCount\" : ")?;
        }
        Some(total)
    }

    /// The number of threads that serve write pipelines, on all DataNodes.
    pub fn receiving_threads(&self) -> usize {
        let processes =
            self.datanodes.iter().flat_map(|datanode| fs::read_dir(format!("/proc/{}/task", datanode.id())));
        let names =
            processes.flatten().flatten().flat_map(|thread| fs::read_to_string(thread.path().join("comm")));
        names.filter(|name| name.starts_with("PacketResponder")).count()
    }

    /// Whether there is such a file or directory.
    pub async fn has(&self, path: &str) -> bool {
        let status = http::get(self.http_port, &format!("/webhdfs/v1{path}?op=GETFILESTATUS")).await;
        status.is_ok_and(|response| response.status == 200)
    }

    /// The paths of all files below a directory; `None` if a directory cannot be listed.
    pub async fn files(&self, directory: &str) -> Option<Vec<String>> {
        let (mut files, mut directories) = (Vec::new(), vec![directory.to_owned()]);
        while let Some(directory) = directories.pop() {
            let listing = http::get(self.http_port, &format!("/webhdfs/v1{directory}?op=LISTSTATUS")).await;
            let listing = listing.ok().filter(|response| response.status == 200)?.body;
            // The fields of an entry are sorted by name, so its type follows its name.
            for entry in listing.split("\"pathSuffix\":\"").skip(1) {
                let path = format!("{directory}/{}", entry.split('"').next()?);
                match entry.contains("\"type\":\"DIRECTORY\"") {
                    true => directories.push(path),
                    false => files.push(path),
                }
            }
        }
        Some(files)
    }

    /// Starts a DataNode again.
    ///
    /// # Errors
    /// If its process cannot be started.
    pub fn start_datanode(&mut self, index: usize) -> Result<(), ServiceError> {
        self.datanodes[index] = self.site.start_datanode(index)?;
        Ok(())
    }

    /// Restarts a DataNode without free space, until [`Hdfs::start_datanode`] starts it again.
    ///
    /// # Errors
    /// If its process cannot be started.
    pub fn fill_datanode(&mut self, index: usize) -> Result<(), ServiceError> {
        self.kill_datanode(index);
        self.datanodes[index] =
            self.site.start_datanode_with(index, &[("dfs.datanode.du.reserved", "1e")])?;
        Ok(())
    }

    /// How many of the DataNodes that the NameNode counts as live have free space, and how many are full.
    pub async fn free_and_full_datanodes(&self) -> Option<(usize, usize)> {
        let info = http::get(self.http_port, "/jmx?get=Hadoop:service=NameNode,name=NameNodeInfo::LiveNodes")
            .await
            .ok()?;
        // The attribute is a string that contains JSON.
        let (live, full) = (
            info.body.matches(r#"\"remaining\":"#).count(),
            info.body.matches(r#"\"remaining\":0,"#).count(),
        );
        Some((live - full, full))
    }

    /// How many dead DataNodes the NameNode has removed. It assigns blocks to such a DataNode for some seconds after listing it as dead.
    pub async fn removed_datanodes(&self) -> Option<u64> {
        let path = "/jmx?get=Hadoop:service=NameNode,name=FSNamesystem::ExpiredHeartbeats";
        let info = http::get(self.http_port, path).await.ok()?;
        let (_, rest) = info.body.split_once(r#""ExpiredHeartbeats" :"#)?;
        rest.split_whitespace().next()?.parse().ok()
    }

    /// Kills the NameNode as a power cut would.
    pub fn kill_namenode(&mut self) {
        self.namenode.kill();
    }

    /// Starts the NameNode again.
    ///
    /// # Errors
    /// If its process cannot be started.
    pub fn start_namenode(&mut self) -> Result<(), ServiceError> {
        self.namenode = start_namenode(&self.site)?;
        Ok(())
    }

    /// Waits until the NameNode has left safe mode and counts all DataNodes as live.
    ///
    /// # Errors
    /// If that takes too long.
    pub async fn ready(&mut self) -> Result<(), ServiceError> {
        let (port, wanted) = (self.http_port, self.datanodes.len());
        ready::wait(&mut self.namenode, READY, async || serves(port, wanted).await).await
    }
}

fn start_namenode(site: &Site) -> Result<Process, ServiceError> {
    site.start("namenode", &site.java("-Xmx128m", NAMENODE))
}

/// Whether the NameNode with this HTTP port has left safe mode and counts this many live DataNodes.
async fn serves(http_port: u16, datanodes: usize) -> bool {
    let state = http::get(http_port, "/jmx?qry=Hadoop:service=NameNode,name=FSNamesystemState").await;
    state.is_ok_and(|http::Response { status, body, .. }| {
        status == 200
            && body.contains("\"FSState\" : \"Operational\"")
            && body.contains(&format!("\"NumLiveDataNodes\" : {datanodes},"))
    })
}
