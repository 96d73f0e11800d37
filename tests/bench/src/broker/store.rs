//! The object store that is started for a system.

use std::path::PathBuf;
use std::time::Duration;

use aquifer_objects::{S3Options, Secret, Store, StoreOptions};
use aquifer_runtime::{Clock, Random};
use aquifer_services::{Fault, Hdfs, Minio, Proxy};
use tokio::runtime::Runtime;

use super::System;
use crate::BenchError;

const BUCKET: &str = "aquifer";
/// The latency of a store on other hosts.
const STORE_DELAY: Duration = Duration::from_millis(10);
/// The requests per second of a whole store on hard disks.
const HDD_RATE: u32 = 200;
const DATANODES: usize = 3;

#[derive(Debug)]
pub(crate) enum StoreService {
    /// The proxy has its own runtime, because the benchmark's runtime does not run during a load.
    Minio {
        proxy: Option<(Proxy, Runtime)>,
        minio: Minio,
    },
    Hdfs(Hdfs),
}

impl StoreService {
    /// `None` for a system that needs no service.
    pub(super) fn start(system: System, runtime: &Runtime) -> Result<Option<Self>, BenchError> {
        let (is_delayed, rate) = match system {
            System::AquiferMinio
            | System::AquiferMinioNoCache
            | System::AquiferMirrorMinio
            | System::AquiferMirrorMinioNoCache => (false, None),
            System::AquiferMinioDelayed | System::AquiferMirrorMinioDelayed => (true, None),
            System::AquiferMirrorHdd | System::AquiferMirrorHddNoCache => (true, Some(HDD_RATE)),
            System::AquiferMirrorHdfs | System::AquiferMirrorHdfsNoCache => {
                return Ok(Some(Self::Hdfs(runtime.block_on(Hdfs::start_for_benchmark(DATANODES))?)));
            }
            _ => return Ok(None),
        };
        let minio = runtime.block_on(Minio::start())?;
        minio.create_bucket(BUCKET);
        let proxy = is_delayed.then(|| delaying_proxy(&minio, rate)).transpose()?;
        Ok(Some(Self::Minio { proxy, minio }))
    }

    fn url(&self) -> String {
        match self {
            Self::Minio { .. } => format!("s3://{BUCKET}/bench"),
            Self::Hdfs(hdfs) => format!("hdfs://{}/bench", hdfs.address()),
        }
    }

    fn endpoint(&self) -> Option<String> {
        let Self::Minio { proxy, minio } = self else { return None };
        Some(proxy.as_ref().map_or_else(|| minio.endpoint(), |(proxy, _)| proxy.endpoint()))
    }

    /// The options of a node, as `NAME=VALUE`.
    pub(super) fn settings(&self) -> Vec<String> {
        let mut settings = vec![format!("store.url={}", self.url())];
        if let Some(endpoint) = self.endpoint() {
            settings.push(format!("store.s3.endpoint={endpoint}"));
            settings
                .extend(["access", "secret"].map(|key| format!("store.s3.{key}.key={}", Minio::ACCESS_KEY)));
        }
        settings
    }

    pub(crate) fn process_ids(&self) -> Vec<u32> {
        match self {
            Self::Minio { minio, .. } => vec![minio.id()],
            Self::Hdfs(hdfs) => hdfs.process_ids(),
        }
    }

    /// The directories that contain the objects.
    pub(super) fn directories(&self) -> Vec<PathBuf> {
        match self {
            Self::Minio { minio, .. } => vec![minio.drive()],
            Self::Hdfs(hdfs) => (0..DATANODES).map(|index| hdfs.datanode_dir(index)).collect(),
        }
    }

    /// The product's own client of this store.
    pub(crate) async fn client(&self) -> Result<Store, BenchError> {
        let s3 = S3Options {
            endpoint: self.endpoint(),
            access_key: Some(Minio::ACCESS_KEY.to_owned()),
            secret_key: Some(Secret::new(Minio::ACCESS_KEY)),
            ..S3Options::default()
        };
        let options = StoreOptions { s3, ..StoreOptions::default() };
        let url = self.url();
        let opened = aquifer_objects::open(&url, &options, Clock::system(), Random::seeded(1)).await;
        opened.map_err(|error| BenchError::Client(error.to_string()))
    }
}

fn delaying_proxy(minio: &Minio, rate: Option<u32>) -> Result<(Proxy, Runtime), BenchError> {
    let runtime = Runtime::new().map_err(BenchError::io("start a runtime"))?;
    let proxy = runtime.block_on(Proxy::start(minio.port()));
    proxy.inject_one_of(1, "", "", Fault::Delay(STORE_DELAY));
    if let Some(rate) = rate {
        proxy.limit_rate(rate);
    }
    Ok((proxy, runtime))
}
