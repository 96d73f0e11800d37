//! Hadoop's key management server, which encryption zones need.

use std::fs;

use super::READY;
use super::site::{Site, property, setting, xml};
use crate::artifact::Artifact;
use crate::process::Process;
use crate::{ServiceError, http, ready};

const SERVER: &str = "org.apache.hadoop.crypto.key.kms.server.KMSWebServer";
/// The KMS does not decrypt keys for this user.
pub(super) const DENIED_USER: &str = "outsider";

/// A KMS without Kerberos that keeps its keys in a file. Its delegation tokens expire within seconds.
#[derive(Debug)]
pub(super) struct Kms {
    pub(super) process: Process,
    pub(super) port: u16,
}

impl Kms {
    /// Starts it without waiting. The site must be configured.
    pub(super) fn start(site: &Site, port: u16) -> Result<Self, ServiceError> {
        let conf = site.config_dir();
        let server = [
            property("hadoop.kms.http.host", "127.0.0.1"),
            property("hadoop.kms.http.port", port),
            property("hadoop.kms.key.provider.uri", format!("jceks://file@{}", site.path("keys").display())),
            property("hadoop.kms.key.authorization.enable", false),
            property("hadoop.kms.authentication.delegation-token.renew-interval.sec", 8),
        ];
        let acls = [property("hadoop.kms.blacklist.DECRYPT_EEK", DENIED_USER)];
        fs::write(conf.join("kms-site.xml"), xml(&server))
            .and_then(|()| fs::write(conf.join("kms-acls.xml"), xml(&acls)))
            .map_err(ServiceError::io("configure the KMS"))?;
        let mut command = site.jvm("-Xmx96m", Some(&Artifact::Kms.path()));
        command
            .arg(setting("kms.config.dir", &conf))
            .arg("-Dlog4j.configuration=log4j.properties")
            .arg(SERVER);
        Ok(Self { process: site.start("kms", &command)?, port })
    }

    pub(super) async fn ready(&mut self) -> Result<(), ServiceError> {
        let port = self.port;
        let lists_keys = async || http::is_ok(port, "/kms/v1/keys/names?user.name=test").await;
        ready::wait(&mut self.process, READY, lists_keys).await
    }
}

/// The value of `hadoop.security.key.provider.path` for a KMS on this port.
pub(super) fn provider(port: u16) -> String {
    format!("kms://http@127.0.0.1:{port}/kms")
}
