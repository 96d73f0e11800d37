//! The packages: built by their own script, installed, upgraded and removed on a Debian host and with dnf.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use aquifer_deploy::{Host, Hosts, Recap, in_own_namespaces, play};
use aquifer_harness::aquifer;
use aquifer_services::{Artifact, free_port};

const PACKAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/bare-metal/packages");

/// Packs the program under test as `version` into `output`.
fn build(version: &str, output: &Path, nfpm: &Path) {
    let built = build_command(version, output, nfpm).output().expect("the script starts");
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
}

fn build_command(version: &str, output: &Path, nfpm: &Path) -> Command {
    let mut path = OsString::from(nfpm.parent().expect("it is in a directory"));
    path.push(":");
    path.push(env::var_os("PATH").unwrap_or_default());
    let mut build = Command::new("sh");
    build.args(["-c", r#"umask 077 && exec "$0" "$@""#]).arg(Path::new(PACKAGES).join("build"));
    build.env("PATH", path).args(["--version", version]).arg("--binary").arg(aquifer());
    build.arg("--output").arg(output);
    build
}

/// The package in `dir` whose name contains `part` and ends with `ending`.
fn package_in(dir: &Path, part: &str, ending: &str) -> PathBuf {
    let mut names = dir.read_dir().expect("it was written").map(|entry| entry.expect("an entry").file_name());
    let name =
        names.find(|name| name.to_str().is_some_and(|name| name.contains(part) && name.ends_with(ending)));
    dir.join(name.unwrap_or_else(|| panic!("no {ending} file with {part}")))
}

/// The installed manual has its images, and the pages outside of `docs` that it links to.
fn assert_has_manual(host: &Host) {
    let files =
        "README.md docs/start/install.md docs/reference/production.svg docs/../deploy/bare-metal/README.md";
    let modes = host.shell(&format!("cd /usr/share/doc/aquifer/manual && stat -c %a . docs {files}"));
    assert_eq!(modes.lines().collect::<Vec<_>>(), ["755", "755", "644", "644", "644", "644"]);
}

/// Runs a script, which must succeed, and returns its output.
fn shell_in(dir: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().expect("sh starts");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// The unpacked examples and collection are complete, and Ansible accepts them. `collections` is relative to `examples`.
fn assert_has_collection(dir: &Path, examples: &str, collections: &str) {
    let ansible = Artifact::Ansible.path().with_file_name("ansible");
    let script = format!(
        r#"exec 2>&1
        export ANSIBLE_HOME="$PWD/home" ANSIBLE_CONFIG=ansible.cfg
        cd {examples}
        [ -d ansible_collections ] || export ANSIBLE_COLLECTIONS_PATH={collections}
        source='{PACKAGES}/..'
        for file in "$source"/ansible.cfg "$source"/s3-policy.json "$source"/inventory*.example.yml; do diff "$file" .; done
        diff -r -x '.*' -x __pycache__ "$source"/ansible_collections/aquifer {collections}/ansible_collections/aquifer
        '{ansible}-playbook' -i inventory.example.yml --syntax-check aquifer.bare_metal.site
        '{ansible}-galaxy' collection list --format yaml"#,
        ansible = ansible.display()
    );
    let output = shell_in(dir, &script);
    let has_version = output.contains(concat!("version: ", env!("CARGO_PKG_VERSION")));
    assert!(has_version && !output.contains("WARNING"), "{examples}: {output}");
}

/// Checks readiness as a load balancer would.
fn serves(host: &Host) -> bool {
    let ask = "python3 -c 'import urllib.request as r; r.urlopen(\"http://127.0.0.1:9644/readyz\")' && echo yes || true";
    host.shell(ask) == "yes"
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn and nfpm"]
async fn a_debian_host_installs_upgrades_and_removes_the_package() {
    let nfpm = Artifact::Nfpm.path();
    let Some(dir) = in_own_namespaces() else {
        return;
    };
    let hosts = Hosts::boot(&dir, 1).await;
    let packages: PathBuf = dir.join("store/packages");
    for version in ["0.1.0", "0.1.1"] {
        build(version, &packages, &nfpm);
    }
    let host = hosts.iter().next().expect("one was booted");
    let shell = |command: &str| host.shell(command);

    let said = shell("dpkg -i /srv/store/packages/aquifer_0.1.0_*.deb");
    assert!(said.contains("edit /etc/aquifer/aquifer.properties"), "{said}");
    assert_eq!(shell("stat -c '%a %U %G' /etc/aquifer/aquifer.properties"), "640 root aquifer");
    assert_eq!(shell("systemctl is-enabled aquifer || true"), "disabled", "it waits for its configuration");
    assert_has_manual(host);

    shell(
        "sed -i -e 's#^store.url=.*#store.url=file:///var/lib/aquifer/store#' -e '/^store.s3/d' -e '/^wal.dir=/a wal.size=256MiB' /etc/aquifer/aquifer.properties",
    );
    shell("systemctl enable --now aquifer");
    assert!(serves(host), "systemd calls it started when it serves");

    let began = shell("systemctl show --property=MainPID --value aquifer");
    shell("chmod 0440 /etc/aquifer/aquifer.properties");
    let said = shell("dpkg -i /srv/store/packages/aquifer_0.1.1_*.deb");
    assert_eq!(
        shell("stat -c '%a %G' /etc/aquifer/aquifer.properties"),
        "440 aquifer",
        "the operator's mode stays"
    );
    assert!(said.contains("safe-to-stop"), "{said}");
    assert_eq!(
        shell("systemctl show --property=MainPID --value aquifer"),
        began,
        "an upgrade restarts nothing"
    );
    assert!(shell("grep store.url /etc/aquifer/aquifer.properties").contains("/var/lib/aquifer/store"));
    shell("systemctl restart aquifer");
    assert!(serves(host));

    shell("rm /etc/aquifer/aquifer.properties && dpkg -i /srv/store/packages/aquifer_0.1.1_*.deb");
    assert_eq!(shell("dpkg-query --show --showformat '${db:Status-Abbrev}' aquifer"), "ii");

    shell("python3 -m compileall -q /usr/share/ansible/collections/ansible_collections/aquifer/*/plugins");
    let said = shell("dpkg -r aquifer");
    assert_eq!(shell("find /usr/share -name ansible"), "");
    assert!(said.contains("stay in /var/lib/aquifer"), "{said}");
    assert_eq!(shell("systemctl is-active aquifer || true"), "inactive");
    assert_eq!(shell("ls /usr/bin/aquifer 2>/dev/null || echo gone"), "gone");
    shell("test -d /var/lib/aquifer/wal && dpkg -P aquifer && test -d /var/lib/aquifer/wal");
}

/// The hosts have no way to a repository.
#[tokio::test]
#[ignore = "needs root, systemd-nspawn, Ansible and nfpm"]
async fn the_ansible_collection_installs_and_upgrades_the_package() {
    let nfpm = Artifact::Nfpm.path();
    let Some(dir) = in_own_namespaces() else {
        return;
    };
    let hosts = Hosts::boot(&dir, 1).await;
    let packages = dir.join("packages");
    let package = |version: &str| {
        build(version, &packages, &nfpm);
        package_in(&packages, &format!("_{version}_"), ".deb")
    };
    let inventory = hosts.inventory(&format!(
        "aquifer_package: {}\n\
         aquifer_binary: {}\n\
         aquifer_options: {{ store.url: file:///var/lib/aquifer/store, wal.size: 256MiB }}\n",
        package("0.1.0").display(),
        aquifer().display()
    ));
    let played = |name: &str, arguments: &[&str]| {
        play(&inventory, name, arguments).unwrap_or_else(|output| panic!("{name} failed:\n{output}"))
    };
    let host = hosts.iter().next().expect("one was booted");
    let installed = || host.shell("dpkg-query --show --showformat '${Version} ${db:Status-Abbrev}' aquifer");
    let process = || host.shell("systemctl show --property=MainPID --value aquifer");

    played("site", &[]);
    assert_eq!((installed().as_str(), serves(host)), ("0.1.0 ii", true));
    let unit = host.shell("systemctl show --property=FragmentPath --value aquifer");
    assert!(
        unit.starts_with("/usr/lib/") || unit.starts_with("/lib/"),
        "the package's unit runs, not {unit}"
    );
    let began = process();
    let again = played("site", &[]);
    assert!(
        Recap::all(&again).iter().all(|recap| recap.changed == 0),
        "a second run changes nothing:\n{again}"
    );
    assert_eq!(process(), began);

    let newer = format!("aquifer_package={}", package("0.1.1").display());
    played("upgrade", &["-e", &newer]);
    assert_eq!((installed().as_str(), serves(host)), ("0.1.1 ii", true));
    assert_ne!(process(), began, "the new version runs");

    played("uninstall", &["-e", "aquifer_host=h1"]);
    assert_eq!(host.shell("ls -d /usr/bin/aquifer /etc/aquifer 2>/dev/null || echo gone"), "gone");
}

/// The host is Debian with rpm, dnf and firewalld, and identifies itself as RHEL 8. Its RPM database offers only glibc 2.28.
#[tokio::test]
#[ignore = "needs root, systemd-nspawn, Ansible and nfpm"]
async fn the_ansible_collection_manages_the_rpm_and_firewalld() {
    let nfpm = Artifact::Nfpm.path();
    let system = Artifact::RpmHosts.path();
    let Some(dir) = in_own_namespaces() else { return };
    let hosts = Hosts::boot_from(&system, &dir, 1).await;
    let host = hosts.iter().next().expect("one was booted");
    let mut base = Command::new(&nfpm);
    base.args(["package", "--config", concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/base-system.yaml")]);
    assert!(base.arg("--target").arg(dir.join("store/base.rpm")).status().expect("nfpm starts").success());
    let _ = host.shell("rpm --install /srv/store/base.rpm && systemctl start firewalld");
    let packages = dir.join("packages");
    let package = |version: &str, ending: &str| {
        format!("aquifer_package={}", package_in(&packages, version, ending).display())
    };
    build("0.1.0", &packages, &nfpm);
    build("0.1.1", &packages, &nfpm);
    let inventory = hosts.inventory(&format!(
        "aquifer_binary: {}\n\
         aquifer_firewalld_zone: public\n\
         aquifer_options: {{ store.url: file:///var/lib/aquifer/store, wal.size: 256MiB }}\n",
        aquifer().display()
    ));
    let played = |name: &str, variable: &str| {
        let output = play(&inventory, name, &["-e", variable]);
        output.unwrap_or_else(|output| panic!("{name} failed:\n{output}"))
    };
    let installed = || host.shell("rpm --query --queryformat '%{VERSION}' aquifer || true");
    let process = || host.shell("systemctl show --property=MainPID --value aquifer");
    let kafka = host.kafka().parse().expect("an address");
    let connect =
        || TcpStream::connect_timeout(&kafka, Duration::from_secs(10)).map(drop).map_err(|e| e.kind());

    let wrong = play(&inventory, "site", &["-e", &package("0.1.0", ".deb")]).expect_err("a .deb is rejected");
    assert!(wrong.contains("set aquifer_package to the .rpm file"), "{wrong}");
    assert_eq!(connect(), Err(std::io::ErrorKind::HostUnreachable), "the firewall rejects clients");
    played("site", &package("0.1.0", ".rpm"));
    assert_eq!((installed().as_str(), serves(host), connect()), ("0.1.0", true, Ok(())));
    assert_eq!(host.shell("firewall-cmd --permanent --service=aquifer --get-ports"), "9092/tcp 9093/tcp");
    assert_has_manual(host);
    let began = process();
    let again = played("site", &package("0.1.0", ".rpm"));
    assert!(
        Recap::all(&again).iter().all(|recap| recap.changed == 0),
        "a second run changes nothing:\n{again}"
    );

    played("upgrade", &package("0.1.1", ".rpm"));
    assert_eq!((installed().as_str(), serves(host)), ("0.1.1", true));
    assert_ne!(process(), began, "the new version runs");

    played("uninstall", "aquifer_host=h1");
    assert_eq!(installed(), "package aquifer is not installed");
    assert_eq!(connect(), Err(std::io::ErrorKind::HostUnreachable), "the port is closed again");
    assert_eq!(
        host.shell("ls -d /usr/share/doc/aquifer/manual /var/lib/aquifer/wal || true"),
        "/var/lib/aquifer/wal"
    );
}

#[test]
#[ignore = "needs the aquifer binary and nfpm"]
fn a_binary_that_needs_a_newer_glibc_than_declared_is_not_packed() {
    let nfpm = Artifact::Nfpm.path();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let built =
        build_command("0.1.0", dir.path(), &nfpm).args(["--glibc", "2.9"]).output().expect("it starts");
    let error = String::from_utf8_lossy(&built.stderr);
    assert!(!built.status.success() && error.contains("but the packages would declare 2.9"), "{error}");
    assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), 0);
}

#[test]
#[ignore = "needs the aquifer binary, Ansible and nfpm"]
fn the_packages_and_the_archive_hold_the_same_program_and_collection() {
    let nfpm = Artifact::Nfpm.path();
    let dir = tempfile::tempdir().expect("a temporary directory");
    build("0.1.0", dir.path(), &nfpm);
    let sums = Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(dir.path()).output();
    assert!(sums.expect("sha256sum starts").status.success(), "the checksums are of these files");

    let extracted = |package: &str, member: &str| {
        let ending = |file: &PathBuf| file.to_string_lossy().ends_with(package);
        let mut files =
            dir.path().read_dir().expect("it was written").map(|entry| entry.expect("an entry").path());
        let file = files.find(ending).unwrap_or_else(|| panic!("no {package}"));
        let output =
            Command::new("bsdtar").arg("-xOf").arg(file).arg(member).output().expect("bsdtar starts");
        assert!(output.status.success(), "{package}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    let program = extracted(".rpm", "*usr/bin/aquifer");
    assert!(program.starts_with(b"\x7fELF"), "a program");
    // A `*` would also match the directories named `aquifer` in the manual.
    assert!(program == extracted(".tar.gz", "aquifer-0.1.0-linux-?????/aquifer"), "the same in the archive");
    assert!(
        extracted(".tar.gz", "*/manual/docs/start/install.md").starts_with(b"# Installation"),
        "the manual"
    );
    let unit = extracted(".rpm", "*usr/lib/systemd/system/aquifer.service");
    assert!(String::from_utf8_lossy(&unit).contains("ExecStart=/usr/bin/aquifer serve"));
    assert!(extracted(".rpm", "*usr/share/man/man1/aquifer.1.gz").starts_with(b"\x1f\x8b"), "a manual page");
    let parts = extracted(".rpm", "*usr/share/doc/aquifer/sbom.json");
    assert!(
        String::from_utf8_lossy(&parts).contains("\"pkg:cargo/tokio@"),
        "the list of contents names tokio"
    );

    let shell = |script: &str| shell_in(dir.path(), script);
    shell(
        "umask 022; mkdir -p root/deb root/rpm root/archive
         for file in *.deb symbols/*.deb; do dpkg-deb -x $file root/deb; done
         for file in *.rpm symbols/*.rpm; do bsdtar -xpf $file -C root/rpm; done
         tar -xpf *.tar.gz -C root/archive",
    );
    assert_eq!(shell("find root -name __pycache__ -o ! -perm 755 ! '(' -type f -perm 644 ')'"), "");
    assert_has_collection(dir.path(), "root/archive/*/ansible", ".");
    for root in ["root/deb", "root/rpm"] {
        assert_has_collection(
            dir.path(),
            &format!("{root}/usr/share/aquifer/ansible"),
            "../../ansible/collections",
        );
    }
}

#[test]
#[ignore = "needs the aquifer binary and nfpm"]
fn the_unpacked_binary_runs_the_demo_and_its_symbols_are_in_another_package() {
    let nfpm = Artifact::Nfpm.path();
    let dir = tempfile::tempdir().expect("a temporary directory");
    build("0.1.0", dir.path(), &nfpm);
    let shell = |script: &str| shell_in(dir.path(), script);
    shell("dpkg-deb -x aquifer_*.deb . && dpkg-deb -x symbols/aquifer-symbols_*.deb .");
    let build_id = shell("readelf --notes usr/bin/aquifer | sed -n 's/.*Build ID: //p'");
    let symbols = format!("usr/lib/debug/.build-id/{}/{}.debug", &build_id[..2], &build_id[2..]);
    assert!(!shell("readelf --sections usr/bin/aquifer").contains(".symtab"));
    assert!(shell(&format!("readelf --sections {symbols}")).contains(".symtab"));
    shell(&format!("usr/bin/aquifer quickstart --demo --listen 127.0.0.1:{}", free_port()));
}
