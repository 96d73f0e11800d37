//! Kafka's options that replace parts of Java's TLS implementation.

use aquifer_options::Update::PerBroker;
use aquifer_options::{Kind, Spec, kafka};

/// A site uses these options for revocation checks, FIPS modules or hardware keys, none of which would be in force here.
/// Brokers and clients therefore accept only values that select Java's standard behaviour.
#[rustfmt::skip]
pub const JAVA_TLS_OPTIONS: &[Spec] = &[
    kafka("security.providers", Kind::Text).refused_unless(
        &[],
        "Java security providers cannot be loaded; remove the option to use the built-in cryptography",
    ),
    kafka("ssl.engine.factory.class", Kind::Class).per_listener().update(PerBroker).refused_unless(
        &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory", "org.apache.kafka.common.security.ssl.CommonNameLoggingSslEngineFactory"],
        "Java classes cannot be loaded, so its certificate checks would not run; remove the option to verify certificates against the truststore only",
    ),
    kafka("ssl.keymanager.algorithm", Kind::Text).default("SunX509").per_listener().update(PerBroker).refused_unless(
        &["SunX509", "NewSunX509", "PKIX", "IbmX509"],
        "Java key managers cannot be loaded; remove the option to take the key from the keystore",
    ),
    kafka("ssl.provider", Kind::Text).per_listener().update(PerBroker).refused_unless(
        &["SunJSSE"],
        "Java security providers cannot be loaded; remove the option to use the built-in TLS implementation",
    ),
    kafka("ssl.secure.random.implementation", Kind::Text).per_listener().update(PerBroker).refused_unless(
        &["SHA1PRNG", "DRBG", "NativePRNG", "NativePRNGBlocking", "NativePRNGNonBlocking"],
        "random numbers always come from the operating system; remove the option to accept that",
    ),
    kafka("ssl.trustmanager.algorithm", Kind::Text).default("PKIX").per_listener().update(PerBroker).refused_unless(
        &["PKIX", "SunPKIX", "SunX509", "X509", "X.509", "IbmX509"],
        "Java trust managers cannot be loaded; remove the option to verify certificates against the truststore only",
    ),
];
