//! The permissions, the protection and the erasure coding policy of a store's directory on HDFS, and their consequences.

use std::fmt;

use futures::future::BoxFuture;

use crate::backend::Inspection;
use crate::probe::{Check, Outcome};
use crate::store::Store;

/// Each packet costs the client and every DataNode several system calls.
const EFFICIENT_PACKET_BYTES: u32 = 512 << 10;

/// An erasure coding policy of HDFS.
#[derive(Clone, Debug)]
pub(crate) struct ErasureCoding {
    /// In upper case, as in the name of the policy.
    pub(crate) codec: String,
    pub(crate) data_units: u64,
    pub(crate) parity_units: u64,
    pub(crate) cell_bytes: u64,
}

impl ErasureCoding {
    /// `hdfs-native` computes the parity of the RS codec for every policy.
    pub(crate) fn is_supported(&self) -> bool {
        self.codec == "RS"
    }

    pub(crate) fn stripe_bytes(&self) -> u64 {
        self.data_units * self.cell_bytes
    }
}

impl fmt::Display for ErasureCoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}k", self.codec, self.data_units, self.parity_units, self.cell_bytes >> 10)
    }
}

#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) path: String,
    pub(crate) mode: u16,
    /// `user:group`.
    pub(crate) owner: String,
    /// Whether every user can enter the directory and all its parents.
    pub(crate) is_public: bool,
    /// The policy of new files, or the reason why it is unknown.
    pub(crate) erasure_coding: Result<Option<ErasureCoding>, String>,
    /// The policy of the directory itself, if new files must not use it.
    pub(crate) unsupported_policy: Option<ErasureCoding>,
    /// The directory, or one of its parents, if it has snapshots.
    pub(crate) snapshotted: Option<String>,
    pub(crate) uses_kerberos: bool,
    /// The NameNode's `dfs.client-write-packet-size`.
    pub(crate) packet_bytes: u32,
    /// A warning for each security setting that has no effect.
    pub(crate) ineffective_settings: Vec<String>,
}

impl Directory {
    fn permissions_warning(&self) -> Option<String> {
        self.is_public.then(|| {
            format!(
                "every HDFS user can access the store's directory, whose files contain records and SCRAM keys; run \
                 `hdfs dfs -chmod o-rwx {}`",
                self.path
            )
        })
    }

    fn codec_warning(&self) -> Option<String> {
        let policy = self.unsupported_policy.as_ref()?;
        Some(format!(
            "new files do not use the directory's unsupported erasure coding policy {policy}, but the loss of one DataNode would \
             damage the files of Aquifer 0.3.0 and earlier; see docs/operate/stores.md#erasure-coding"
        ))
    }

    fn protection_warning(&self) -> Option<String> {
        (!self.ineffective_settings.is_empty()).then(|| self.ineffective_settings.join(". "))
    }

    fn snapshot_warning(&self) -> Option<String> {
        let path = self.snapshotted.as_ref()?;
        Some(format!(
            "{path} has HDFS snapshots, which keep deleted and erased records and their space; delete old snapshots, or use a \
             directory without snapshots"
        ))
    }

    fn checks(&self) -> Vec<Check> {
        let permissions = Check {
            name: format!("permissions: {:03o} {}", self.mode & 0o7777, self.owner),
            outcome: self.permissions_warning().map_or(Outcome::Works, Outcome::Limited),
        };
        let (policy, outcome) = match &self.erasure_coding {
            Ok(None) => ("none".to_owned(), Outcome::Works),
            Ok(Some(policy)) => {
                let cost = format!(
                    "small reads transfer whole stripes of {} KiB, brokers need more memory, and a silent DataNode delays each \
                     read of its blocks",
                    policy.stripe_bytes() >> 10
                );
                (policy.to_string(), Outcome::Limited(cost))
            }
            Err(reason) => {
                ("unknown".to_owned(), Outcome::Limited(format!("could not query the policy: {reason}")))
            }
        };
        let outcome = self.codec_warning().map_or(outcome, Outcome::Limited);
        let authentication = Check {
            name: format!("authentication: {}", if self.uses_kerberos { "Kerberos" } else { "none" }),
            outcome: self.protection_warning().map_or(Outcome::Works, Outcome::Limited),
        };
        let snapshots = Check {
            name: "delete: frees the space".to_owned(),
            outcome: self.snapshot_warning().map_or(Outcome::Works, Outcome::Limited),
        };
        vec![
            authentication,
            permissions,
            Check { name: format!("erasure coding: {policy}"), outcome },
            snapshots,
            self.packet_check(),
        ]
    }

    /// Hadoop's default works, so it is no reason for a warning.
    fn packet_check(&self) -> Check {
        let advice = match self.packet_bytes < EFFICIENT_PACKET_BYTES {
            true => {
                "; larger packets take less CPU time, see docs/operate/tuning.md#the-cpu-time-of-the-store"
            }
            false => "",
        };
        Check {
            name: format!("packet size: {} KiB{advice}", self.packet_bytes >> 10),
            outcome: Outcome::Works,
        }
    }
}

impl Store {
    /// The settings of the store's directory or bucket that an operator should change. `existing` is the key of a typical object.
    /// `None` if the directory cannot be queried now.
    pub fn warnings<'a>(&'a self, existing: &'a str) -> BoxFuture<'a, Option<Vec<String>>> {
        Box::pin(async move {
            let keeps_versions = matches!(self.keeps_versions().await, Some(Ok(true)));
            let mut warnings = Vec::from_iter(keeps_versions.then(|| crate::VERSIONING_ADVICE.to_owned()));
            if let Some(Check { outcome: Outcome::Fails(rule), .. }) =
                self.inspect(Inspection::Expiry, existing).await
            {
                warnings.push(rule);
            }
            if let Some(directory) = self.inner.backend.directory().await.ok()? {
                warnings.extend(directory.permissions_warning().into_iter().chain(directory.codec_warning()));
                warnings
                    .extend(directory.protection_warning().into_iter().chain(directory.snapshot_warning()));
            }
            Some(warnings)
        })
    }

    pub(crate) async fn directory_checks(&self) -> Vec<Check> {
        match self.inner.backend.directory().await {
            Ok(directory) => directory.as_ref().map(Directory::checks).unwrap_or_default(),
            Err(failure) => {
                let outcome = Outcome::Limited(format!("could not query the directory: {}", failure.detail));
                vec![Check { name: "permissions and erasure coding".to_owned(), outcome }]
            }
        }
    }
}
