use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::artifact::Artifact;
use crate::private_ca::PrivateCa;
use crate::process::Process;
use crate::{ServiceError, free_port, http, ready};

/// The startup timeout, with a wide margin for a busy machine.
const READY: Duration = Duration::from_secs(60);
/// The subdirectory for the server's certificates.
const CERTIFICATES: &str = "certificates";
/// The status that a TLS server returns for a plaintext request.
const SPEAKS_TLS: u16 = 400;
/// A failed start of an external service is not a result of the test, so the start is attempted this many times.
const STARTS: usize = 3;

/// The key of the built-in KMS: 32 bytes in Base64.
const KMS_KEY_BYTES: &str = "YSBrZXkgdGhhdCBwcm90ZWN0cyBvbmx5IHRlc3RzISE=";

/// A MinIO server with one drive.
#[derive(Debug)]
pub struct Minio {
    process: Process,
    program: PathBuf,
    address: Ipv4Addr,
    port: u16,
    tls: bool,
    /// The name of the only key of its built-in KMS. Without a key, it has no KMS.
    kms_key: Option<String>,
    directory: TempDir,
}

impl Minio {
    /// The access key, which is the secret key too.
    pub const ACCESS_KEY: &str = "minioadmin";

    /// Starts one and waits until it is ready.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start() -> Result<Self, ServiceError> {
        Self::start_with(Ipv4Addr::LOCALHOST, None, None).await
    }

    /// Starts one whose built-in KMS has one key with this name.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_with_kms(key: &str) -> Result<Self, ServiceError> {
        Self::start_with(Ipv4Addr::LOCALHOST, None, Some(key)).await
    }

    /// Starts one that hosts in the test's own network reach at this address.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_at(address: Ipv4Addr) -> Result<Self, ServiceError> {
        Self::start_with(address, None, None).await
    }

    /// Starts one that speaks https only, with the certificate of `ca`.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_with_tls(ca: &PrivateCa) -> Result<Self, ServiceError> {
        Self::start_with_tls_at(Ipv4Addr::LOCALHOST, ca).await
    }

    /// As [`Self::start_with_tls`], at an address that the certificate names.
    ///
    /// # Errors
    /// If it does not start.
    pub async fn start_with_tls_at(address: Ipv4Addr, ca: &PrivateCa) -> Result<Self, ServiceError> {
        Self::start_with(address, Some(ca), None).await
    }

    async fn start_with(
        address: Ipv4Addr,
        ca: Option<&PrivateCa>,
        kms_key: Option<&str>,
    ) -> Result<Self, ServiceError> {
        let program = Artifact::Minio.path();
        let directory = tempfile::tempdir().map_err(ServiceError::io("create a directory for MinIO"))?;
        let certificates = directory.path().join(CERTIFICATES);
        fs::create_dir(&certificates).map_err(ServiceError::io("create MinIO's certificates"))?;
        if let Some(ca) = ca {
            for (name, pem) in [("public.crt", &ca.certificate), ("private.key", &ca.key)] {
                fs::write(certificates.join(name), pem)
                    .map_err(ServiceError::io("write MinIO's certificate"))?;
            }
        }
        let tls = ca.is_some();
        let mut starts = 1;
        loop {
            let port = free_port();
            match start(&program, directory.path(), (address, port), tls, kms_key).await {
                Ok(process) => {
                    let kms_key = kms_key.map(str::to_owned);
                    return Ok(Self { process, program, address, port, tls, kms_key, directory });
                }
                Err(ServiceError::Ended { .. } | ServiceError::NotReady { .. }) if starts < STARTS => {
                    starts += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// `http://127.0.0.1:PORT`, or `https://…`; the address that it was started at.
    pub fn endpoint(&self) -> String {
        format!("{}://{}:{}", if self.tls { "https" } else { "http" }, self.address, self.port)
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Creates a bucket, which to MinIO is a directory of its drive.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn create_bucket(&self, name: &str) {
        fs::create_dir(self.directory.path().join("drive").join(name)).expect("a bucket can be created");
    }

    /// Creates a user with this policy, or replaces the user's secret key and policy.
    ///
    /// # Panics
    /// If MinIO rejects the policy or a key. A secret key has at least 8 characters.
    pub fn add_user(&self, access_key: &str, secret_key: &str, policy_json: &str) {
        fs::write(self.directory.path().join("policy.json"), policy_json).expect("the policy can be written");
        // With TLS, the start does not wait for the server's initialization.
        self.mc(&["ready", "store"]);
        self.mc(&["admin", "policy", "create", "store", access_key, "policy.json"]);
        self.mc(&["admin", "user", "add", "--", "store", access_key, secret_key]);
        self.mc(&["admin", "policy", "attach", "store", access_key, "--user", access_key]);
    }

    /// Runs MinIO's client as the root user, with the alias `store` for this server.
    ///
    /// # Panics
    /// If the command fails.
    pub fn mc(&self, arguments: &[&str]) {
        let directory = self.directory.path();
        let output = Command::new("timeout")
            .arg(READY.as_secs().to_string())
            .arg(Artifact::Mc.path())
            .args(arguments)
            .current_dir(directory)
            .env_clear()
            .env("HOME", directory)
            .env("MC_UPDATE", "off")
            .env("MC_HOST_store", self.endpoint().replace("//", &format!("//{0}:{0}@", Self::ACCESS_KEY)))
            .env("SSL_CERT_DIR", CERTIFICATES)
            .output()
            .expect("mc starts");
        assert!(output.status.success(), "mc {arguments:?}: {output:?}");
    }

    /// The directory in which it stores its buckets.
    pub fn drive(&self) -> PathBuf {
        self.directory.path().join("drive")
    }

    /// Lists a bucket's keys directly from the drive, including keys that the server would hide.
    ///
    /// # Panics
    /// If its drive cannot be read.
    pub fn keys(&self, bucket: &str) -> Vec<String> {
        let root = self.directory.path().join("drive").join(bucket);
        let mut keys = Vec::new();
        let mut directories = vec![root.clone()];
        while let Some(directory) = directories.pop() {
            // Skip a directory that was deleted meanwhile.
            let Ok(entries) = fs::read_dir(&directory) else { continue };
            for entry in entries.flatten() {
                if entry.file_name() == "xl.meta" {
                    let key = directory.strip_prefix(&root).expect("it is below");
                    keys.push(key.display().to_string());
                } else if entry.path().is_dir() {
                    directories.push(entry.path());
                }
            }
        }
        keys.sort();
        keys
    }

    /// Kills it as a power cut would.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Suspends the server. Its connections stay open but silent.
    ///
    /// # Errors
    /// If it has ended.
    pub fn freeze(&self) -> Result<(), ServiceError> {
        self.process.freeze()
    }

    /// Resumes the server after [`Self::freeze`]. It then handles the pending requests.
    ///
    /// # Errors
    /// If it has ended.
    pub fn thaw(&self) -> Result<(), ServiceError> {
        self.process.thaw()
    }

    /// Starts it again after [`Self::kill`], on the same port with the same data.
    ///
    /// # Errors
    /// If it does not become ready.
    pub async fn restart(&mut self) -> Result<(), ServiceError> {
        self.process.kill();
        let place = (self.address, self.port);
        self.process =
            start(&self.program, self.directory.path(), place, self.tls, self.kms_key.as_deref()).await?;
        Ok(())
    }

    /// Restarts it with a KMS key of another name, so that the previous key no longer exists.
    ///
    /// # Errors
    /// If it does not become ready.
    pub async fn replace_kms_key(&mut self, key: &str) -> Result<(), ServiceError> {
        self.kms_key = Some(key.to_owned());
        self.restart().await
    }
}

async fn start(
    program: &Path,
    directory: &Path,
    (address, port): (Ipv4Addr, u16),
    tls: bool,
    kms_key: Option<&str>,
) -> Result<Process, ServiceError> {
    let drive = directory.join("drive");
    fs::create_dir_all(&drive).map_err(ServiceError::io("create MinIO's drive"))?;
    let mut command = Command::new(program);
    command
        .args(["server", "--quiet", "--address", &format!("{address}:{port}")])
        .arg("--certs-dir")
        .arg(directory.join(CERTIFICATES))
        .arg(&drive)
        .env("HOME", directory)
        .env("MINIO_ROOT_USER", Minio::ACCESS_KEY)
        .env("MINIO_ROOT_PASSWORD", Minio::ACCESS_KEY)
        .env("MINIO_BROWSER", "off")
        .env("MINIO_UPDATE", "off")
        .env("GOMEMLIMIT", "512MiB")
        // On a drive that is shared with the system MinIO refuses to start outside of CI.
        .env("CI", "1");
    if let Some(name) = kms_key {
        command.env("MINIO_KMS_SECRET_KEY", format!("{name}:{KMS_KEY_BYTES}"));
    }
    let mut process = Process::start("minio", &command, &directory.join("minio.log"))?;
    // `/minio/health/ready` answers 200 while MinIO is still initializing and rejects requests with 503.
    let ready = async || match http::get_from((address, port).into(), "/minio/health/cluster").await {
        Ok(http::Response { status, .. }) => status == 200 || (tls && status == SPEAKS_TLS),
        Err(_) => false,
    };
    ready::wait(&mut process, READY, ready).await?;
    Ok(process)
}
