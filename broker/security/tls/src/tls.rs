use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use aquifer_pki::{
    Chain, ChainFlaw, ClientVerifier, Connections, FileVersion, KnownRoots, Reason, RejectedCertificate,
    Revocable, Role, Truststore, hosts, subject,
};
use aquifer_runtime::Clock;
use aquifer_runtime::ReadAhead;
use aquifer_sasl::{Principal, TlsNames};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::server::WantsServerCert;
use rustls::{ConfigBuilder, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{error, info, warn};

use crate::error::{StoreSource, TlsError, ValidityProblem};
use crate::material::{Identity, identity, system_roots, truststore};
use crate::protocols::Protocols;
use crate::renewal::{Renewable, keep_current};
use crate::store::StoreError;
use crate::{StoreOverrides, TlsOptions};

const CANNOT_LOAD: &str = "cannot load the changed TLS certificates; the previous ones remain in use";
const CANNOT_APPLY: &str =
    "cannot apply the dynamic TLS configs; the listener's current certificate remains in use";

type OverrideSource = Box<dyn Fn() -> StoreOverrides + Send + Sync>;

/// The TLS state of one listener. Changed files are reloaded, and apply to new connections.
pub struct Tls {
    options: TlsOptions,
    names: TlsNames,
    /// The host names and addresses that clients are told to connect to.
    hosts: Vec<String>,
    clock: Clock,
    overrides: OnceLock<OverrideSource>,
    loaded: Mutex<Arc<Loaded>>,
    /// Held while files are read, so that a slow reload cannot overwrite a later one. True if the next reload completes the start.
    reloading: Mutex<bool>,
    refusal: Mutex<Option<String>>,
    crl_failure: Mutex<Option<String>>,
    connections: Connections,
}

#[derive(Clone)]
struct Loaded {
    config: Arc<ServerConfig>,
    /// `None` if clients are not asked for certificates.
    truststore: Option<Arc<Truststore>>,
    place: StoreSource,
    chain: Vec<CertificateDer<'static>>,
    /// The validity period of the leaf certificate, in seconds since 1970.
    validity: (i64, i64),
    /// `None` while only the truststore of the overrides is applied, so that every check tries them again.
    overrides: Option<StoreOverrides>,
    files: Vec<Option<FileVersion>>,
    /// Whether `files` includes a keystore that is not in use. Every check tries it again, because the verdict depends on the time.
    has_refused_keystore: bool,
    notices: Vec<String>,
}

impl Loaded {
    /// The same certificate with another truststore.
    fn trusting(&self, options: &TlsOptions, truststore: Option<Arc<Truststore>>) -> Self {
        let (builder, _) = config_builder(options, truststore.clone())
            .expect("the protocols were accepted at the start and cannot change");
        let config = Arc::new(builder.with_cert_resolver(self.config.cert_resolver.clone()));
        Self { config, truststore, ..self.clone() }
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Tls({})", self.loaded().place)
    }
}

impl Tls {
    /// Reads keys and certificates. Blocks.
    ///
    /// # Errors
    /// An option, a key or a certificate is missing or invalid.
    pub fn load(options: TlsOptions, clock: Clock) -> Result<Self, TlsError> {
        let names = TlsNames::parse(&options.names)?;
        let first = Arc::new(load(&options, StoreOverrides::default())?);
        let (loaded, connections) = (Mutex::new(Arc::clone(&first)), Connections::default());
        let tls = Self {
            options,
            names,
            hosts: Vec::new(),
            clock,
            overrides: OnceLock::new(),
            loaded,
            reloading: Mutex::new(false),
            refusal: Mutex::default(),
            crl_failure: Mutex::default(),
            connections,
        };
        tls.install(first);
        Ok(tls)
    }

    /// Sets the advertised host names and addresses. A renewed certificate must keep those that the present one covers.
    #[must_use]
    pub fn advertising(self, hosts: Vec<String>) -> Self {
        Self { hosts, ..self }
    }

    /// Applies to new connections. With revocation lists, it also closes the connections that it would not accept. Its sessions begin
    /// with an empty cache, so no earlier session is resumed.
    fn install(&self, loaded: Arc<Loaded>) {
        let truststore = loaded.truststore.clone().filter(|_| self.options.crl.is_some());
        *self.loaded.lock() = loaded;
        for rejection in truststore.into_iter().flat_map(|truststore| self.connections.follow(truststore)) {
            warn!("closed a connection: {rejection}");
        }
    }

    /// The certificates and the revocation lists that clients are verified with.
    pub fn truststore(&self) -> Option<Arc<Truststore>> {
        self.loaded().truststore.clone()
    }

    /// Performs the TLS handshake on a new connection. Also returns the principal of the client's certificate, if there is one.
    ///
    /// # Errors
    /// The handshake fails, or no rule maps the certificate to a name. [`RejectedCertificate::of`] returns the subject and the
    /// reason if the certificate is the cause.
    pub async fn accept<S>(
        &self,
        socket: S,
    ) -> io::Result<(TlsStream<ReadAhead<Revocable<S>>>, Option<Principal>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let (socket, switch) = self.connections.wrap(socket);
        let stream = TlsAcceptor::from(self.loaded().config.clone()).accept(ReadAhead::new(socket)).await;
        let stream = stream.map_err(RejectedCertificate::unwrapped)?;
        let certificates = stream.get_ref().1.peer_certificates();
        let Some(certificate) = certificates.and_then(<[_]>::first) else { return Ok((stream, None)) };
        let rejected = |subject, reason| {
            io::Error::new(io::ErrorKind::PermissionDenied, RejectedCertificate { subject, reason })
        };
        self.connections
            .add(switch, certificates, Role::Client)
            .map_err(|it| rejected(it.subject, it.reason))?;
        let subject = subject(certificate)
            .ok_or_else(|| rejected(String::new(), Reason::Invalid("unreadable subject".to_owned())))?;
        let name = self.names.short_name(&subject).ok_or_else(|| rejected(subject, Reason::NoRule))?;
        Ok((stream, Some(Principal::user(name))))
    }

    /// When the certificate expires, in seconds since 1970.
    pub fn ends_at(&self) -> i64 {
        self.loaded().validity.1
    }

    /// A current or imminent problem with the validity period of the port's certificate.
    pub fn concern(&self) -> Option<ValidityProblem> {
        let loaded = self.loaded();
        ValidityProblem::of(&loaded.place, loaded.validity, self.clock.wall_ms() / 1000)
    }

    /// Entries of the options that are left out because they are not supported, and concerns about the revocation lists.
    pub fn notices(&self) -> Vec<String> {
        let loaded = self.loaded();
        let lists = loaded.truststore.as_ref().and_then(|truststore| truststore.revocations());
        let of_lists = lists.into_iter().flat_map(|lists| lists.notices(self.clock.wall_ms() / 1000));
        loaded.notices.iter().cloned().chain(of_lists).collect()
    }

    /// Reasons why clients may reject the certificate, other than a [`concern`](Self::concern). Blocks.
    pub fn flaws(&self) -> Vec<String> {
        let loaded = self.loaded();
        let Some(chain) = Chain::new(&loaded.chain, self.clock.wall_ms() / 1000) else { return Vec::new() };
        let flaws = with_known_roots(&self.options, |roots| chain.flaws(&self.hosts, roots));
        flaws.iter().map(|flaw| format!("{}: {flaw}", loaded.place)).collect()
    }

    /// The options of the configuration file.
    pub fn options(&self) -> &TlsOptions {
        &self.options
    }

    /// Reloads changed certificates, and warns daily of a certificate that expires soon. Runs until the future is dropped.
    pub async fn keep_current(self: Arc<Self>) {
        self.notices().iter().for_each(|notice| warn!("{notice}"));
        keep_current(self).await;
    }

    /// Sets the source from which every later [`reload`](Self::reload) reads its overrides. Only the first call has an effect.
    ///
    /// The next reload is part of the start, so it does not compare its certificate with that of the configuration file.
    pub fn follow(&self, source: impl Fn() -> StoreOverrides + Send + Sync + 'static) {
        let mut is_starting = self.reloading.lock();
        if self.overrides.set(Box::new(source)).is_ok() {
            *is_starting = true;
        }
    }

    /// Checks that the listener could serve with these overrides, and changes nothing. Blocks.
    ///
    /// # Errors
    /// A store that the overrides name is unusable, or its certificate is worse than the present one.
    pub fn check_overrides(&self, overrides: StoreOverrides) -> Result<(), TlsError> {
        // Opening a pipe or a device could block for ever.
        for (option, path) in overrides.paths() {
            if path.metadata().is_ok_and(|file| !file.is_file()) {
                let place = StoreSource { option, path: Some(path.to_owned()) };
                return Err(TlsError::Store { place, error: StoreError::NotAFile });
            }
        }
        let options = overrides.apply(&self.options);
        if overrides.changes_truststore() {
            truststore(&options)?;
        }
        let new = load(&self.options, overrides)?;
        match self.regression(&options, &new) {
            Some(flaw) => Err(TlsError::WorseOverride { place: new.place, flaw }),
            None => Ok(()),
        }
    }

    /// Reloads the certificates if the files or the overrides have changed, and returns whether it did. A certificate that is worse
    /// than the present one is refused. Blocks.
    pub fn reload(&self) -> bool {
        let mut is_starting = self.reloading.lock();
        let may_be_worse = std::mem::take(&mut *is_starting);
        let overrides = self.overrides.get().map(|source| source()).unwrap_or_default();
        let present = self.loaded();
        let options = overrides.apply(&self.options);
        let is_changed =
            present.overrides.as_ref() != Some(&overrides) || versions_of(&options) != present.files;
        if !is_changed && !present.has_refused_keystore {
            *self.crl_failure.lock() = None;
            *self.refusal.lock() = None;
            return false;
        }
        let keeps_truststore =
            present.overrides.as_ref().is_some_and(|old| old.has_truststore_of(&overrides));
        let (is_reloaded, failure) = match load(&self.options, overrides) {
            Ok(new) => {
                let flaw = if may_be_worse { None } else { self.regression(&options, &new) };
                let is_accepted = flaw.is_none();
                match flaw {
                    None => self.accept_renewal(&present, new),
                    Some(flaw) => self.refuse_renewal(&options, &present, new, flaw),
                }
                (is_accepted, None)
            }
            // Files may be half-way through being replaced: the next reload tries again.
            Err(error) if keeps_truststore => {
                self.report(CANNOT_LOAD, &error);
                (false, self.reload_lists(&options, &present).err())
            }
            Err(error) => {
                self.report(CANNOT_APPLY, &error);
                (false, self.replace_truststore(&options, &present).err())
            }
        };
        *self.crl_failure.lock() = failure.filter(|_| options.crl.is_some()).map(|error| error.to_string());
        is_reloaded
    }

    /// Why clients that accept the present certificate may reject that of `new`, which was loaded with `options`. Blocks.
    fn regression(&self, options: &TlsOptions, new: &Loaded) -> Option<ChainFlaw> {
        let (present, now) = (self.loaded(), self.clock.wall_ms() / 1000);
        let (new, present) = (Chain::new(&new.chain, now)?, Chain::new(&present.chain, now)?);
        with_known_roots(options, |roots| new.regression(&present, &self.hosts, roots))
    }

    fn accept_renewal(&self, present: &Loaded, new: Loaded) {
        let revoked = new.truststore.as_ref().and_then(|truststore| truststore.revoked());
        info!(ends_at = new.validity.1, revoked, "reloaded TLS certificates: {}", new.place);
        // Clients can bootstrap through a name that the broker does not know.
        let dropped = self.dropped_names(present, &new);
        if !dropped.is_empty() {
            warn!(
                "{}: the new certificate is no longer valid for {}; check that no client connects through these names",
                new.place,
                dropped.join(", ")
            );
        }
        *self.refusal.lock() = None;
        self.install(Arc::new(new));
    }

    fn dropped_names(&self, present: &Loaded, new: &Loaded) -> Vec<String> {
        let Some(chain) = Chain::new(&new.chain, self.clock.wall_ms() / 1000) else { return Vec::new() };
        let (before, after) = (hosts(&present.chain[0]), hosts(&new.chain[0]));
        before.difference(&after).filter(|name| !chain.covers(name)).cloned().collect()
    }

    /// Applies only the truststore and the revocation lists of `new`, so that a refusal does not delay the withdrawal of a CA.
    fn refuse_renewal(&self, options: &TlsOptions, present: &Loaded, new: Loaded, flaw: ChainFlaw) {
        self.report(CANNOT_LOAD, &TlsError::Worse { place: new.place, flaw });
        let is_applied =
            present.has_refused_keystore && new.files == present.files && new.overrides == present.overrides;
        if !is_applied {
            self.install(Arc::new(Loaded {
                overrides: new.overrides,
                files: new.files,
                has_refused_keystore: true,
                ..present.trusting(options, new.truststore)
            }));
        }
    }

    /// Records why the files are not in use. Every check finds the same error again, but only the first logs it.
    fn report(&self, consequence: &str, error: &TlsError) {
        let reason = error.to_string();
        let previous = self.refusal.lock().replace(reason.clone());
        if previous.as_ref() != Some(&reason) {
            error!("{consequence}: {reason}");
        }
    }

    /// Why the last [`reload`](Self::reload) has kept the previous certificates, although the files have changed.
    pub fn refusal(&self) -> Option<String> {
        self.refusal.lock().clone()
    }

    /// Why the last [`reload`](Self::reload) could not apply the revocation lists.
    pub fn crl_failure(&self) -> Option<String> {
        self.crl_failure.lock().clone()
    }

    /// Applies changed revocation lists to the present certificates, so that an unusable store does not delay a revocation.
    fn reload_lists(&self, options: &TlsOptions, present: &Loaded) -> Result<(), TlsError> {
        let (Some(path), Some(trusted)) = (&options.crl, &present.truststore) else { return Ok(()) };
        // Without the versions of the stores, every check tries the stores again.
        let files = vec![FileVersion::of(path)];
        if !present.files.ends_with(&files) {
            let trusted = trusted.with_revocations(path, options.requires_crl);
            let trusted = trusted.map_err(|error| TlsError::Crl { path: path.clone(), error })?;
            info!(revoked = trusted.revoked(), "reloaded only the revocation lists: {}", path.display());
            self.install(Arc::new(Loaded { files, ..present.trusting(options, Some(Arc::new(trusted))) }));
        }
        Ok(())
    }

    /// Replaces only the truststore, with an empty one if that of `options` cannot be read. The present truststore may have been
    /// replaced to withdraw a CA, so it must not stay in use.
    fn replace_truststore(&self, options: &TlsOptions, present: &Loaded) -> Result<(), TlsError> {
        let read = (options.client_auth != "none").then(|| required_truststore(options)).transpose();
        let trusted = read.as_ref().cloned().unwrap_or_else(|error| {
            error!("every client certificate is rejected until the truststore can be read: {error}");
            Some(Arc::default())
        });
        self.install(Arc::new(Loaded {
            overrides: None,
            files: Vec::new(),
            ..present.trusting(options, trusted)
        }));
        read.map(drop)
    }

    /// The lock is held only to copy the pointer. A reload reads its files before it takes this lock.
    fn loaded(&self) -> Arc<Loaded> {
        self.loaded.lock().clone()
    }
}

impl Renewable for Tls {
    fn renew(&self) -> bool {
        self.reload()
    }

    fn expiry_concern(&self) -> Option<ValidityProblem> {
        self.concern()
    }
}

/// The revocation lists come last.
fn versions_of(options: &TlsOptions) -> Vec<Option<FileVersion>> {
    options
        .keystore
        .iter()
        .chain(&options.truststore)
        .chain(&options.crl)
        .map(|path| FileVersion::of(path))
        .collect()
}

fn load(options: &TlsOptions, overrides: StoreOverrides) -> Result<Loaded, TlsError> {
    let options = &overrides.apply(options);
    let files = versions_of(options);
    let truststore = (options.client_auth != "none").then(|| required_truststore(options)).transpose()?;
    let (builder, notices) = config_builder(options, truststore.clone())?;
    let Identity { place, key, chain, validity } = identity(options)?;
    let config = Arc::new(builder.with_cert_resolver(key));
    Ok(Loaded {
        config,
        truststore,
        place,
        chain,
        validity,
        overrides: Some(overrides),
        files,
        has_refused_keystore: false,
        notices,
    })
}

fn required_truststore(options: &TlsOptions) -> Result<Arc<Truststore>, TlsError> {
    truststore(options)?.ok_or_else(|| TlsError::NoTruststore(options.client_auth.clone()))
}

/// A listener's configuration without its own certificate, and the notices about its protocols. `trusted` is present if clients
/// are asked for certificates.
fn config_builder(
    options: &TlsOptions,
    trusted: Option<Arc<Truststore>>,
) -> Result<(ConfigBuilder<ServerConfig, WantsServerCert>, Vec<String>), TlsError> {
    let Protocols { provider, versions, notices } = Protocols::of(options)?;
    let builder = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&versions)
        .map_err(TlsError::Protocols)?;
    let builder = match trusted {
        None => builder.with_no_client_auth(),
        Some(trusted) => {
            let verifier = ClientVerifier::new(trusted, options.client_auth == "required").allowing_sha1();
            builder.with_client_cert_verifier(Arc::new(verifier))
        }
    };
    Ok((builder, notices))
}

/// Calls `judge` with the truststore of `options`, even if clients are not asked for certificates, and the system's CAs. Blocks.
fn with_known_roots<T>(options: &TlsOptions, judge: impl FnOnce(KnownRoots<'_>) -> T) -> T {
    let truststore = truststore(options).ok().flatten();
    judge(KnownRoots { truststore: truststore.as_deref(), system: &system_roots() })
}
