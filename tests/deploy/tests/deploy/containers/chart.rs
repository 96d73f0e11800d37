//! The chart's templates: the values that they accept, and the objects that they render.

use std::fs;
use std::process::Command;

use aquifer_harness::aquifer;
use aquifer_services::Artifact;

use super::api::{ApiServer, NAMESPACE, helm};
use super::{Directories, assert_fails_with, helm_path, isolated, run};

const DIRECTORY: &str =
    "ldap.urls={ldaps://dc1},ldap.bindDn=cn=a,ldap.userBaseDn=dc=b,ldap.existingSecret=c,ldap.caSecret=d";
const AUDIT: &str =
    "audit.file=/var/lib/aquifer/a,audit.logins=true,audit.topics={a,b.*},audit.existingSecret=c";

/// Changes to the example `secured`, and a part of the error that each change causes.
const INVALID: &[(&str, &str)] = &[
    ("store.url=", "set store.url to the object store"),
    ("store.url=memory://", "set store.url to the object store"),
    ("store.url=hdfs://site/a", "store.s3 has no effect"),
    ("store.url=file:///srv/a,store.s3.endpoint=,store.s3.existingSecret=", "a volume that all pods share"),
    ("replica=4", "replica"),
    ("controllers=2", "controllers"),
    ("replicas=2", "replicas (2) must be at least controllers (3)"),
    ("replicas=1,controllers=1", "wal.mode=mirror needs at least 2 replicas"),
    ("decommissioned={2}", "node 2 is listed in decommissioned"),
    ("fullnameOverride=1st", "must start with a letter"),
    ("tls.existingSecret=,tls.http=true", "need tls.existingSecret"),
    ("sasl.existingSecret=", "the external listener would accept every client"),
    ("external.enabled=false,external.host=a", "set external.enabled=true"),
    ("external.type=LoadBalancer,external.host=a", "every load balancer needs its own address"),
    ("external.hosts={a,b}", "external.hosts has 2 entries"),
    ("external.sourceRanges={192.0.2.0/24}", "needs external.type=LoadBalancer"),
    ("ldap.urls={ldaps://dc1}", "a directory needs ldap.urls, ldap.bindDn"),
    ("audit.logins=true", "set audit.file"),
    ("audit.file=/var/log/aquifer/audit.log", "audit.file must be directly in /var/lib/aquifer"),
    ("erasure.maxDelayMs=1000", "at least 60000"),
    (r"config.node\.id=7", "the chart sets the option node.id itself"),
    (r"config.wal\.dir=/a", "the chart sets the option wal.dir itself"),
    (r"config.http\.password=a", "use secretConfig"),
    (r"config.store\.secondary\.s3\.secret\.key=a", "use secretConfig"),
    (r"sasl.existingSecret=,tls.existingSecret=,config.ssl\.client\.auth=required", "accept every client"),
];

/// Changes to the example `secured`, and a part of the objects that each change renders.
const VALID: &[(&str, &str)] = &[
    (r"config.http\.password=${env:A}", "name: aquifer-private-options"),
    (r"config.console\.schema\.registry\.basic\.auth\.user\.info=a:hidden", "name: aquifer-private-options"),
    (r"config.console\.schema\.registry\.url=https://a:hidden@registry", "name: aquifer-private-options"),
    (
        r#"config.listener\.name\.client\.plain\.sasl\.jaas\.config=M required user_a="hidden";"#,
        "name: aquifer-private-options",
    ),
    (
        r"sasl.existingSecret=,config.ssl\.client\.auth=required,config.listener\.name\.external\.ssl\.client\.auth=none",
        "EXTERNAL:SSL",
    ),
    (r"sasl.existingSecret=,config.listener\.name\.external\.ssl\.client\.auth=required", "EXTERNAL:SSL"),
    (r"config.listener\.name\.client\.ssl\.client\.auth=required", "keystore.pem\n    sasl.mechanism="),
    (DIRECTORY, "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN"),
    (DIRECTORY, "ldap.bind.password.file=/etc/aquifer-secrets/ldap-bind/password"),
    (DIRECTORY, "defaultMode: 288, items: [{key: password"),
    (AUDIT, "audit.access.topics=a,b.*\n    audit.log=/var/lib/aquifer/a\n    audit.logins=true\n"),
    ("crl.existingSecret=lists", "ssl.crl.location=/etc/aquifer-secrets/crl/crl.pem"),
    ("erasure.maxDelayMs=2592000000", "log.erase.max.delay.ms=2592000000"),
];

#[test]
#[ignore = "needs Helm"]
fn only_invalid_values_fail_with_a_message() {
    let tools = Artifact::Containers.path();
    let dir = tempfile::tempdir().expect("a directory");
    let directories = Directories { tools, test: dir.path().to_owned() };
    for (change, message) in INVALID {
        assert_fails_with(helm(&directories, "template aquifer", "secured").args(["--set", change]), message);
    }
    for (change, part) in VALID {
        let rendered = run(helm(&directories, "template aquifer", "secured").args(["--set", change]));
        assert!(rendered.contains(part) && !rendered.contains("hidden"), "{change}: {rendered}");
    }
    let rendered = run(&mut helm(&directories, "template aquifer --set=store.url=s3://a/b", "openshift"));
    for id in ["runAsUser", "runAsGroup", "fsGroup"] {
        assert!(!rendered.contains(&format!("\"{id}\"")), "OpenShift rejects a fixed {id}");
    }
}

#[test]
#[ignore = "needs the aquifer binary"]
fn the_chart_deploys_this_version() {
    let version = run(Command::new(aquifer()).arg("--version"));
    let version = version.split_whitespace().nth(1).expect("a version");
    let chart = fs::read_to_string(helm_path("aquifer/Chart.yaml")).expect("it is there");
    assert!(
        chart.contains(&format!("\nappVersion: {version}\n")),
        "set appVersion in Chart.yaml to {version}"
    );
}

#[test]
#[ignore = "needs root and the container tools"]
fn an_api_server_accepts_the_examples_under_restricted_pod_security() {
    let Some(directories) = isolated() else { return };
    let mut api = ApiServer::start(&directories);
    api.prepare();
    // For a StatefulSet, Pod Security reports violations as warnings.
    let apply = || api.kubectl("apply --dry-run=server --validate=strict --warnings-as-errors --filename");
    let render = |example: &str, changes: &[&str]| {
        let mut template = helm(&directories, &format!("template --namespace={NAMESPACE} kafka"), example);
        let rendered = run(template.args(changes.iter().map(|change| format!("--set={change}"))));
        let path = directories.test.join("rendered.yaml");
        fs::write(&path, rendered).expect("written");
        path
    };
    for example in ["single-pod", "secured", "load-balancers"] {
        run(&mut helm(&directories, "lint --strict", example));
        let applied = run(apply().arg(render(example, &[])));
        assert!(applied.contains("statefulset.apps/kafka-aquifer created"), "{applied}");
    }
    let remaining_values = [
        "antiAffinity=preferred,updateStrategy=OnDelete,safeToStopSeconds=0,disruptionBudget=false",
        "image.pullSecrets={registry},serviceAccountName=store,priorityClassName=high,nodeSelector.disk=nvme",
        "tolerations[0].operator=Exists,podLabels.team=data,podAnnotations.owner=data",
        "extraEnv[0].name=RUST_LOG,extraEnv[0].value=debug,store.s3.caSecret=ca,tls.caKey=,external.hosts={a,b,c}",
        "crl.existingSecret=lists",
        DIRECTORY,
        AUDIT,
    ];
    run(apply().arg(render("secured", &remaining_values)));
    run(apply().arg(helm_path("examples/local-volumes.yaml")));
    let privileged = render("secured", &["securityContext.allowPrivilegeEscalation=true"]);
    assert_fails_with(apply().arg(privileged), "would violate PodSecurity");
}
