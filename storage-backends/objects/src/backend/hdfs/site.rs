//! `core-site.xml` and `hdfs-site.xml`, read as Hadoop reads them: with `xi:include`, final properties, `${variables}`
//! and white space around values. `hdfs-native` supports none of these, so it receives the finished properties.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use roxmltree::{Document, Node, ParsingOptions};
use tracing::warn;

/// A path below which no file exists. It keeps `hdfs-native` from reading the files itself.
pub(super) const NO_DIRECTORY: &str = "/dev/null";

const FILES: [&str; 2] = ["core-site.xml", "hdfs-site.xml"];
/// Deeper nesting of includes is taken for a cycle.
const MAX_INCLUDE_DEPTH: usize = 10;
/// Hadoop's limit on substitutions in one value.
const MAX_SUBSTITUTIONS: usize = 20;
const NAMENODES: &str = "dfs.ha.namenodes.";
pub(super) const RESOLVE_NEEDED: &str = "dfs.client.failover.resolve-needed.";
const DEFAULT_PORT: u16 = 8020;

pub(super) type Properties = BTreeMap<String, String>;

/// Reads the files in `configured`, or else in the directory that Hadoop's environment variables name.
///
/// # Errors
/// Which file or directory cannot be read, and why.
pub(super) fn load(configured: Option<&Path>) -> Result<Properties, String> {
    if let Some(directory) = configured {
        fs::read_dir(directory).map_err(|error| {
            format!("cannot read {} (store.hdfs.config.dir): {error}", directory.display())
        })?;
    }
    let variable = |name: &str| env::var(name).ok();
    let home = || variable("HADOOP_HOME").map(|home| Path::new(&home).join("etc/hadoop"));
    let usual = || variable("HADOOP_CONF_DIR").map(PathBuf::from).or_else(home);
    match configured.map(Path::to_owned).or_else(usual) {
        Some(directory) => read_directory(&directory, &variable),
        None => Ok(Properties::new()),
    }
}

/// Returns a name service or `host:port` unchanged. As in Hadoop, another name is a NameNode's host, with the default port.
pub(super) fn complete_authority(properties: &Properties, authority: &str, namenodes: &[String]) -> String {
    let services = properties.get("dfs.nameservices").map_or("", String::as_str);
    if authority.contains(':')
        || !namenodes.is_empty()
        || properties.contains_key(&format!("{NAMENODES}{authority}"))
    {
        authority.to_owned()
    } else if let Some(address) = properties.get(&format!("dfs.namenode.rpc-address.{authority}")) {
        address.clone()
    } else if aquifer_options::entries(services).any(|service| service == authority) {
        authority.to_owned()
    } else {
        warn!(
            "'{authority}' is not a name service in hdfs-site.xml (store.hdfs.config.dir) or store.hdfs.namenodes; using it as a host with the port {DEFAULT_PORT}"
        );
        format!("{authority}:{DEFAULT_PORT}")
    }
}

/// Checks that no NameNode of the name service is lost: the loss would otherwise show only at a failover.
///
/// # Errors
/// An address still contains a variable.
pub(super) fn check_namenodes(properties: &Properties, service: &str) -> Result<(), String> {
    let Some(ids) = properties.get(&format!("{NAMENODES}{service}")) else { return Ok(()) };
    for id in ids.split(',') {
        let name = format!("dfs.namenode.rpc-address.{service}.{id}");
        match properties.get(&name) {
            Some(address) if address.contains("${") => {
                return Err(format!("{name} is '{address}'; define the variable in hdfs-site.xml"));
            }
            Some(_) => {}
            None => warn!("the NameNode '{id}' will never be used: hdfs-site.xml does not set {name}"),
        }
    }
    Ok(())
}

/// The addresses of the NameNodes of `service` or `host:port`. There is at least one.
pub(super) fn namenodes(properties: &Properties, authority: &str) -> Vec<String> {
    let ids = properties.get(&format!("{NAMENODES}{authority}")).into_iter().flat_map(|ids| ids.split(','));
    let address = |id| properties.get(&format!("dfs.namenode.rpc-address.{authority}.{id}")).cloned();
    let addresses: Vec<_> = ids.filter_map(address).collect();
    if addresses.is_empty() { vec![authority.to_owned()] } else { addresses }
}

/// Whether each name of the name service stands for several NameNodes.
pub(super) fn needs_resolving(properties: &Properties, service: &str) -> bool {
    is_true(properties, &format!("{RESOLVE_NEEDED}{service}"))
}

/// Whether the client connects to the DataNodes by their names, instead of the addresses that the NameNode reports.
pub(super) fn uses_datanode_names(properties: &Properties) -> bool {
    is_true(properties, "dfs.client.use.datanode.hostname")
}

fn is_true(properties: &Properties, name: &str) -> bool {
    properties.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The properties that list these NameNodes for `service`.
pub(super) fn name_service(service: &str, addresses: &[String]) -> Vec<(String, String)> {
    let ids: Vec<_> = (1..=addresses.len()).map(|number| format!("nn{number}")).collect();
    let listed = ids
        .iter()
        .zip(addresses)
        .map(|(id, address)| (format!("dfs.namenode.rpc-address.{service}.{id}"), address.clone()));
    listed.chain([(format!("{NAMENODES}{service}"), ids.join(","))]).collect()
}

fn read_directory(directory: &Path, variable: &dyn Fn(&str) -> Option<String>) -> Result<Properties, String> {
    let mut site = Site::default();
    let mut is_empty = true;
    for name in FILES {
        is_empty &= !site.read_file(&directory.join(name), 0)?;
    }
    if is_empty {
        warn!("{} contains neither core-site.xml nor hdfs-site.xml", directory.display());
    }
    let finished = site.properties.iter().map(|(name, value)| {
        let value = site.expand(value, variable);
        if !name.starts_with(NAMENODES) {
            return (name.clone(), value.trim().to_owned());
        }
        (name.clone(), aquifer_options::entries(&value).collect::<Vec<_>>().join(","))
    });
    Ok(finished.collect())
}

/// The properties that have been read so far.
#[derive(Default)]
struct Site {
    properties: Properties,
    /// Names that later definitions cannot override.
    finals: BTreeSet<String>,
}

impl Site {
    /// Adds the properties of a file. Returns whether the file exists.
    fn read_file(&mut self, path: &Path, depth: usize) -> Result<bool, String> {
        let failed = |reason: String| format!("cannot read {}: {reason}", path.display());
        if depth > MAX_INCLUDE_DEPTH {
            return Err(failed("the file includes itself".to_owned()));
        }
        let text = match read_text(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(failed(error.to_string())),
        };
        let entities = external_entities(&text, path).map_err(failed)?;
        let resolver = |_: Option<&str>, uri: &str| Ok(entities.get(uri).map(String::as_str));
        let options =
            ParsingOptions { allow_dtd: true, entity_resolver: Some(&resolver), ..Default::default() };
        let document =
            Document::parse_with_options(&text, options).map_err(|error| failed(error.to_string()))?;
        self.read_children(document.root(), path, depth)?;
        Ok(true)
    }

    fn read_children(&mut self, parent: Node<'_, '_>, path: &Path, depth: usize) -> Result<(), String> {
        for element in parent.children() {
            match element.tag_name().name() {
                "configuration" => self.read_children(element, path, depth)?,
                "property" => self.add(element),
                "include" => {
                    let included = beside(path, element.attribute("href").unwrap_or_default());
                    if self.read_file(&included, depth + 1)? {
                        continue;
                    }
                    let fallback = child(element, "fallback").ok_or_else(|| {
                        format!("{} includes {}, which does not exist", path.display(), included.display())
                    })?;
                    self.read_children(fallback, path, depth)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn add(&mut self, property: Node<'_, '_>) {
        // A field is a child element or, in the short form, an attribute. Comments may interrupt its text.
        let field = |name: &str| match child(property, name) {
            Some(element) => {
                element.children().filter(Node::is_text).filter_map(|node| node.text()).collect()
            }
            None => property.attribute(name).unwrap_or_default().to_owned(),
        };
        let (name, value): (String, String) = (field("name"), field("value"));
        let name = name.trim();
        if !value.is_empty() && !self.finals.contains(name) {
            self.properties.insert(name.to_owned(), value);
        }
        if field("final").trim() == "true" {
            self.finals.insert(name.to_owned());
        }
    }

    /// Replaces variables, the innermost first. As in Hadoop, an undefined variable stays and ends the substitution.
    fn expand(&self, value: &str, variable: &dyn Fn(&str) -> Option<String>) -> String {
        let mut value = value.to_owned();
        for _ in 0..MAX_SUBSTITUTIONS {
            let Some(first) = value.find("${") else { break };
            let Some(end) = value[first..].find('}').map(|length| first + length) else { break };
            let start = value[..end].rfind("${").unwrap_or(first);
            let Some(replacement) = self.lookup(&value[start + 2..end], variable) else { break };
            value.replace_range(start..=end, &replacement);
        }
        value
    }

    fn lookup(&self, name: &str, variable: &dyn Fn(&str) -> Option<String>) -> Option<String> {
        let Some(name) = name.strip_prefix("env.") else {
            // Java's system properties take precedence over the files.
            let system = match name {
                "user.name" => variable("USER"),
                "user.home" => variable("HOME"),
                _ => None,
            };
            return system.or_else(|| self.properties.get(name).cloned());
        };
        let Some((name, default)) = name.split_once('-') else { return variable(name) };
        let value = match name.strip_suffix(':') {
            Some(name) => variable(name).filter(|value| !value.is_empty()),
            None => variable(name),
        };
        Some(value.unwrap_or_else(|| default.to_owned()))
    }
}

fn child<'a, 'input>(parent: Node<'a, 'input>, name: &str) -> Option<Node<'a, 'input>> {
    parent.children().find(|node| node.tag_name().name() == name)
}

/// The file that `reference` in the file `path` refers to.
fn beside(path: &Path, reference: &str) -> PathBuf {
    path.with_file_name(reference.strip_prefix("file:").unwrap_or(reference))
}

/// A file that is not UTF-8 is taken for ISO 8859-1, the other encoding that such files declare.
fn read_text(path: &Path) -> io::Result<String> {
    let text = String::from_utf8(fs::read(path)?);
    Ok(text.unwrap_or_else(|error| error.as_bytes().iter().copied().map(char::from).collect()))
}

/// The contents of the files that the document's DTD declares as entities. They must outlive the parsed document.
fn external_entities(text: &str, path: &Path) -> Result<Properties, String> {
    let uris = RefCell::new(Vec::new());
    let collect = |_: Option<&str>, uri: &str| {
        uris.borrow_mut().push(uri.to_owned());
        Ok(Some(""))
    };
    let options = ParsingOptions { allow_dtd: true, entity_resolver: Some(&collect), ..Default::default() };
    Document::parse_with_options(text, options).map_err(|error| error.to_string())?;
    // The parser reports an entity that is missing here only if the document uses it.
    let read = |uri: String| read_text(&beside(path, &uri)).ok().map(|text| (uri, text));
    Ok(uris.take().into_iter().filter_map(read).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn property(name: &str, value: &str) -> String {
        format!("<property><name>{name}</name><value>{value}</value></property>")
    }

    fn xml(body: &str) -> String {
        format!("<configuration xmlns:xi=\"http://www.w3.org/2001/XInclude\">{body}</configuration>")
    }

    fn read(files: &[(&str, String)]) -> Result<Properties, String> {
        let directory = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            fs::write(directory.path().join(name), text).expect("written");
        }
        read_directory(directory.path(), &|name| (name == "HOST").then(|| "nn.example".to_owned()))
    }

    #[test]
    fn values_are_trimmed_and_variables_expanded() {
        let body = [
            property(" dfs.ha.namenodes.ns\n", "nn1, nn2,\n"),
            property("first", "\n ${env.HOST}:${port.${kind}}\n "),
            property("second", "${env.OTHER:-b}<!-- note -->:${env.PORT-9}"),
            property("kind", "rpc"),
            "<property name=\"port.rpc\" value=\"8020\"/>".to_owned(),
            property("unknown", "${nothing}"),
            property("cycle", "${cycle}"),
        ];
        let site =
            read(&[("hdfs-site.xml", format!("\u{feff}{}", xml(&body.concat())))]).expect("well formed");
        let values = ["dfs.ha.namenodes.ns", "first", "second", "unknown", "cycle"].map(|name| &site[name]);
        assert_eq!(values, ["nn1,nn2", "nn.example:8020", "b:9", "${nothing}", "${cycle}"]);
    }

    #[test]
    fn includes_entities_and_final_properties_are_honoured() {
        let core = property("a", "core")
            + "<property><name>b</name><value>core</value><final>true</final></property>";
        let fallback = format!(
            "<xi:include href=\"no.xml\"><xi:fallback>{}</xi:fallback></xi:include>",
            property("c", "1")
        );
        let hdfs = xml(&format!("<xi:include href=\"ha.xml\"/>{fallback}&more;"));
        let site = read(&[
            ("core-site.xml", xml(&core)),
            ("hdfs-site.xml", format!("<!DOCTYPE configuration [<!ENTITY more SYSTEM \"more.xml\">]>{hdfs}")),
            ("ha.xml", xml(&(property("a", "included") + &property("b", "included")))),
            ("more.xml", property("d", "2")),
        ]);
        assert!(site.expect("well formed").values().eq(["included", "core", "1", "2"]));
    }

    #[test]
    fn a_name_that_is_no_name_service_gets_the_default_port() {
        let site = [("dfs.ha.namenodes.ha", "a"), ("dfs.namenode.rpc-address.single", "nn:9000")];
        let site = site.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let completed = ["ha", "single", "host", "host:1"].map(|name| complete_authority(&site, name, &[]));
        assert_eq!(completed, ["ha", "nn:9000", "host:8020", "host:1"]);
        assert_eq!(complete_authority(&site, "listed", &["nn:1".to_owned()]), "listed");
    }

    #[test]
    fn an_unreadable_file_or_address_is_named() {
        let error = |body: &str| read(&[("hdfs-site.xml", xml(body))]).expect_err("refused");
        assert!(error("<xi:include href=\"no.xml\"/>").contains("no.xml, which does not exist"));
        assert!(error("<xi:include href=\"hdfs-site.xml\"/>").contains("includes itself"));
        assert!(error("<property>").contains("hdfs-site.xml"));
        assert!(
            load(Some(Path::new("/no/such/directory")))
                .expect_err("missing")
                .contains("store.hdfs.config.dir")
        );
        let site = [("dfs.ha.namenodes.ns", "a"), ("dfs.namenode.rpc-address.ns.a", "${host}:1")];
        let site = site.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        assert!(check_namenodes(&site, "ns").is_err() && check_namenodes(&site, "other").is_ok());
    }
}
