use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use aquifer_services::Artifact;

use crate::Hosts;
use crate::playbook::{ansible, bare_metal, play_with};

/// Options that let several nodes share a small machine.
const SMALL: [&str; 5] = [
    "store.offload.interval.ms: 2000",
    "wal.size: 256MiB",
    "wal.mirror.size: 128MiB",
    "offsets.topic.num.partitions: 5",
    "group.initial.rebalance.delay.ms: 0",
];

/// A copy of an example inventory, which a test edits as an operator would. Its methods panic if a step fails.
#[derive(Clone, Debug)]
pub struct Example {
    dir: PathBuf,
    release: Artifact,
    text: String,
    /// Values in the vault, by variable.
    secrets: BTreeMap<String, String>,
}

#[expect(clippy::missing_panics_doc, reason = "the type's documentation says so")]
impl Example {
    /// Copies the example `name` to `dir`, for use with this release of Ansible.
    #[must_use]
    pub fn copy(name: &str, release: Artifact, dir: &Path, hosts: &Hosts) -> Self {
        let text = fs::read_to_string(bare_metal().join(name)).expect("the example exists");
        let example = Self { dir: dir.to_owned(), release, text, secrets: BTreeMap::new() };
        example.write("vault-password", "a vault password");
        example.write("group_vars/aquifer.yml", hosts.connection() + "aquifer_gate_limit_seconds: 60\n");
        SMALL.iter().fold(example, |example, option| example.with_option(option))
    }

    /// Writes a file beside the inventory.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.join(name);
        fs::create_dir_all(path.parent().expect("a file is in a directory")).expect("its directory");
        fs::write(path, content).expect("the file is written");
    }

    /// Writes a file beside the inventory, and encrypts it.
    pub fn write_encrypted(&self, name: &str, content: impl AsRef<[u8]>) {
        self.write(name, content);
        self.vault(&["encrypt", name]);
    }

    /// Replaces a text that the inventory must contain.
    #[must_use]
    pub fn replacing(&self, old: &str, new: &str) -> Self {
        assert!(self.text.contains(old), "'{old}' is not in:\n{}", self.text);
        Self { text: self.text.replace(old, new), ..self.clone() }
    }

    /// Adds a line to `aquifer_options`.
    #[must_use]
    pub fn with_option(&self, line: &str) -> Self {
        self.replacing("aquifer_options:\n", &format!("aquifer_options:\n      {line}\n"))
    }

    /// Adds a line to `vars`.
    #[must_use]
    pub fn with_variable(&self, line: &str) -> Self {
        Self { text: format!("{}    {line}\n", self.text), ..self.clone() }
    }

    /// Sets a variable to a value from `ansible-vault encrypt_string`.
    #[must_use]
    pub fn with_secret(&self, name: &str, value: &str) -> Self {
        let mut example = self.clone();
        example.secrets.insert(name.to_owned(), self.vault(&["encrypt_string", "--name", name, value]));
        example
    }

    /// Runs a playbook that must succeed, and returns its output with single spaces between the words.
    pub fn played(&self, name: &str, arguments: &[&str]) -> String {
        words(&self.play(name, arguments).unwrap_or_else(|output| panic!("{name} failed:\n{output}")))
    }

    /// Runs a playbook that must fail with all of these texts.
    pub fn refused(&self, name: &str, arguments: &[&str], texts: &[&str]) {
        let Err(output) = self.play(name, arguments) else { panic!("{name} did not fail with {texts:?}") };
        assert!(texts.iter().all(|text| words(&output).contains(text)), "expected {texts:?} in:\n{output}");
    }

    fn play(&self, name: &str, arguments: &[&str]) -> Result<String, String> {
        let lines = self.secrets.values().flat_map(|secret| secret.lines());
        self.write(
            "inventory.yml",
            lines.fold(self.clone(), |example, line| example.with_variable(line)).text,
        );
        let vault = format!("--vault-password-file={}", self.dir.join("vault-password").display());
        let result =
            play_with(self.release, &self.dir.join("inventory.yml"), name, &[arguments, &[&vault]].concat());
        let (Ok(output) | Err(output)) = &result;
        // Every secret of these tests contains this word.
        assert!(
            !output.contains("hush") && !output.contains("PRIVATE KEY"),
            "{name} shows a secret:\n{output}"
        );
        result
    }

    fn vault(&self, arguments: &[&str]) -> String {
        let mut vault = ansible(self.release, "ansible-vault", &self.dir);
        vault.current_dir(&self.dir).args(arguments).arg("--vault-password-file=vault-password");
        let output = vault.output().expect("ansible-vault starts");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// Ansible folds long messages.
fn words(output: &str) -> String {
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}
