use super::*;
use crate::login::SaslCredentials;

fn parse(text: &str) -> Result<ClientFile, String> {
    ClientFile::parse(text.as_bytes(), &[("PW".to_owned(), "from-env".to_owned())].into())
}

fn login(text: &str) -> (&'static str, String, String) {
    let login = parse(text).expect("valid").config.login().expect("complete").expect("it logs in");
    let mechanism = login.mechanism();
    let SaslCredentials::Password(login) = login else { panic!("{mechanism} has no password") };
    (mechanism, login.user, login.password.reveal().to_owned())
}

fn java(password: &str) -> String {
    format!(
        "security.protocol=sasl_plaintext\nsasl.mechanism=SCRAM-SHA-512\nkey.serializer=some.java.Class\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  \
         username=\"ann\" password=\"{password}\";\n"
    )
}

#[test]
fn a_file_for_kafkas_tools_is_understood() {
    assert_eq!(login(&java("ann-secret")), ("SCRAM-SHA-512", "ann".to_owned(), "ann-secret".to_owned()));
    assert_eq!(login(&java("5€")).2, "5\u{e2}\u{82}\u{ac}", "as Java reads these bytes");
    let file = parse(&(java("ann-secret") + "isolation.level=read_committed")).expect("valid");
    assert_eq!(file.warnings, ["these options have no effect on this command: key.serializer"]);
    assert_eq!(file.config.options.isolation_level, "read_committed");
    assert!(!format!("{file:?}").contains("ann-secret"));
}

#[test]
fn a_placeholder_is_resolved_or_refused() {
    let providers = "config.providers=env\n\
                     config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";
    assert_eq!(login(&(java("${env:PW}") + providers)).2, "from-env");
    assert!(parse(&java("${env:PW}")).expect_err("no provider").contains("add config.providers=env"));
    assert!(parse(&java("${PW}")).expect_err("not expanded").contains("${env:VARIABLE}"));
}

#[test]
fn a_file_for_kcat_is_understood() {
    let dir = tempfile::tempdir().expect("a directory");
    let at = dir.path().display();
    for name in ["ca", "crt", "key"] {
        fs::write(dir.path().join(name), name).expect("written");
    }
    let text = format!(
        "# kcat\nmetadata.broker.list=a:1\nsecurity.protocol=sasl_ssl\nsasl.mechanisms=PLAIN\nsasl.username=ann\n\
         sasl.password=gr\\ün\nssl.ca.location={at}/ca\nssl.certificate.location={at}/crt\nssl.key.location={at}/key\n\
         ssl.endpoint.identification.algorithm=none\n"
    );
    assert_eq!(login(&text), ("PLAIN", "ann".to_owned(), "gr\\ün".to_owned()));
    let ClientFile { config, warnings, .. } = parse(&text).expect("valid");
    let pem = [config.tls.authorities, config.tls.chain, config.tls.key];
    assert_eq!(pem.map(|pem| pem.expect("set").reveal().to_owned()), ["ca", "crt", "key"]);
    assert_eq!(
        (config.options.bootstrap_servers, config.options.verify_name),
        (vec!["a:1".to_owned()], None)
    );
    assert_eq!(warnings, [""; 0]);
}

#[test]
fn javas_options_take_precedence_in_a_file_for_both() {
    let text = java("of-java")
        + "sasl.username=bob\nsasl.password=x\nssl.truststore.location=/t\nssl.ca.location=/none";
    assert_eq!(login(&text).2, "of-java");
    let warnings = parse(&text).expect("valid").warnings.join("\n");
    assert!(warnings.contains("ssl.ca.location, sasl.username, sasl.password"), "{warnings}");
    assert!(warnings.contains("ssl.* is not used for brokers, because security.protocol is SASL_PLAINTEXT"));
}

#[test]
fn a_security_option_that_would_be_dropped_is_refused() {
    for line in [
        "ssl.truststore.locaton=/ca.pem",
        "securty.protocol=SSL",
        "SECURITY_PROTOCOL=SSL",
        "ssl.engine.factory.class=com.example.Revocation",
        "security.providers=com.example.Fips",
        "enable.ssl.certificate.verification=false",
        "ssl.ca.location=/no/such/file",
        "sasl.username=ann",
        "ssl.keystore.key=half",
        "config.providers.file.param.allowed.path=/etc",
    ] {
        let error = parse(line).expect_err(line);
        assert!(error.contains(line.split('=').next().expect("a name")), "{error}");
    }
}

#[test]
fn kerberos_and_oauth_options_apply_only_to_their_mechanism() {
    let oauth = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.scope=a\n\
                 sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n";
    assert_eq!(parse(oauth).expect("valid").warnings, [""; 0]);
    let warnings = parse(&format!("{oauth}sasl.kerberos.service.name=kafka")).expect("valid").warnings;
    assert_eq!(warnings, ["these options have no effect on this command: sasl.kerberos.service.name"]);
}

#[test]
fn options_survive_encoding_in_both_formats_and_secrets_are_hidden() {
    for name in ["sasl.password", "sasl.jaas.config", "sasl.oauthbearer.client.secret", "some.api.key"] {
        let options = Texts::from([(name.to_owned(), "gr\\ün=\"€".to_owned())]);
        let text = ClientFile::encode(&options).expect("representable");
        assert_eq!(ClientFile::decode(text.as_bytes()), Ok(options));
        assert_eq!(ClientFile::redacted(name, "secret"), "(hidden)");
    }
    assert_eq!(ClientFile::redacted("sasl.username", "ann"), "ann");
    assert!(ClientFile::encode(&Texts::from([("sasl.password".to_owned(), "a\nb=c".to_owned())])).is_err());
}

/// Every option of Kafka's clients changes the configuration, is refused, or is named in a warning.
#[test]
fn no_option_of_kafkas_clients_is_silently_ignored() {
    let names = include_str!("kafka-4.4.0-client-options.txt").lines().filter(|line| !line.starts_with('#'));
    let unset = format!("{:?}", ClientConfig::default());
    let mut count = 0;
    for name in names.filter(|name| *name != PROVIDERS) {
        count += 1;
        match parse(&format!("{name}=7")) {
            Err(error) => assert!(error.contains(name) && !error.contains("not supported"), "{error}"),
            Ok(file) if file.warnings.iter().any(|warning| warning.contains(name)) => {
                assert!(
                    !name.starts_with("ssl.") || name == "ssl.protocol",
                    "{name} must work or be refused"
                );
            }
            Ok(file) => assert_ne!(format!("{:?}", file.config), unset, "{name}"),
        }
    }
    assert!(count > 100);
}

#[test]
fn the_options_of_a_schema_registry_are_read_and_their_errors_affect_nothing_else() {
    let text = "config.providers=env\n\
                config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
                schema.registry.url=https://r\nbasic.auth.credentials.source=USER_INFO\nbasic.auth.user.info=ann:${env:PW}";
    let file = parse(text).expect("valid");
    let options = file.schema_registry.expect("present").expect("valid");
    assert_eq!(options.user_info.expect("set").reveal(), "ann:from-env");
    assert_eq!((options.url.as_deref(), file.warnings), (Some("https://r"), Vec::new()));
    let unresolved = parse(&text.replace("PW", "ABSENT")).expect("valid for brokers");
    assert!(unresolved.schema_registry.expect("present").is_err());
    let shown =
        ["https://r", "https://ann:secret@r"].map(|url| ClientFile::redacted("schema.registry.url", url));
    assert_eq!(shown, ["https://r", "(hidden)"]);
    assert_eq!(ClientFile::redacted("basic.auth.user.info", "ann:secret"), "(hidden)");
}
