//! Every page of the manual can be found, every link and address leads to a section, and quoted messages exist.
//! Each release in the changelog begins with a summary and the required actions.

use std::fs;
use std::path::{Path, PathBuf};

use aquifer_house::{expect_none, files, root, rust_files};

const INDEX: &str = "docs/README.md";
const DECISIONS: &str = "docs/design/decisions/README.md";
const MESSAGES: &str = "docs/reference/messages.md";
/// Quoted messages whose text comes from a library.
const LIBRARY_MESSAGES: &[&str] = &["peer sent no certificates"];

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The anchors of a page's headings. A comment in a code block is not a heading.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let lines = text.split("```").step_by(2).flat_map(str::lines);
    lines.filter(|line| line.starts_with('#')).map(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect()
    })
}

/// The targets of a page's links and images inside the repository.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

/// The addresses in a text that begin with the manual's folder.
fn addresses(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"/.#-_".contains(letter));
    let paths = words.filter(|word| !word.starts_with("//"));
    paths.filter_map(|path| Some(path[path.find("docs/")?..].trim_end_matches('.')))
}

/// The file that `target` names relative to `page`, if both the file and the section exist.
fn resolve(page: &str, target: &str) -> Option<PathBuf> {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let page = root().join(page);
    let file = if path.is_empty() { page } else { page.parent()?.join(path).canonicalize().ok()? };
    let exists = anchor.is_empty() || anchors(&fs::read_to_string(&file).ok()?).any(|found| found == anchor);
    exists.then_some(file)
}

fn linked_files(page: &str) -> Vec<PathBuf> {
    links(&read(page)).filter_map(|target| resolve(page, target)).collect()
}

#[test]
fn the_readme_has_at_most_ten_links_and_leads_to_the_index() {
    let linked = linked_files("README.md");
    assert!(linked.len() <= 10, "move links from README.md to {INDEX}: {linked:?}");
    for page in [INDEX, "CHANGELOG.md", "CONTRIBUTING.md"] {
        assert!(linked.contains(&root().join(page)), "README.md does not link to {page}");
    }
}

#[test]
fn every_page_is_in_an_index() {
    let (pages, decisions) = (linked_files(INDEX), linked_files(DECISIONS));
    let is_listed = |path: &str| {
        let is_decision = path != DECISIONS && Path::new(path).parent() == Path::new(DECISIONS).parent();
        let listed = if is_decision { &decisions } else { &pages };
        path == INDEX || listed.contains(&root().join(path))
    };
    let paths = files().into_iter().map(|file| file.path);
    let offences: Vec<_> =
        paths.filter(|path| path.starts_with("docs/") && path.ends_with(".md") && !is_listed(path)).collect();
    expect_none(&format!("pages that are missing from {INDEX} or {DECISIONS}"), &offences);
}

#[test]
fn links_and_addresses_lead_to_existing_sections() {
    let mut offences = Vec::new();
    for file in files() {
        let mut broken: Vec<_> =
            addresses(&file.text).filter(|address| resolve("README.md", address).is_none()).collect();
        if file.path.ends_with(".md") {
            broken.extend(links(&file.text).filter(|target| resolve(&file.path, target).is_none()));
        }
        offences.extend(broken.iter().map(|target| format!("{}: {target}", file.path)));
    }
    expect_none("links and addresses that lead nowhere", &offences);
}

#[test]
fn a_missing_section_or_page_is_detected() {
    let text = format!("see {INDEX}#all-pages. ({INDEX}#none), `{INDEX}x`, https://example.com/{INDEX}x");
    let found: Vec<_> = addresses(&text).map(|address| resolve("README.md", address).is_some()).collect();
    assert_eq!(found, [true, false, false]);
    assert_eq!(anchors("## The `a.b` option\n```sh\n# comment\n```").collect::<Vec<_>>(), ["the-ab-option"]);
}

#[test]
fn the_product_contains_the_messages_that_the_manual_quotes() {
    let mut code = String::new();
    for file in rust_files().iter().filter(|file| !file.path.contains("tests")) {
        let product = file.text.split("\nmod tests {").next().unwrap_or_default();
        // Joins the lines of a continued string literal.
        let lines = product.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
        code.extend(lines.map(|line| line.trim_end_matches('\\')));
    }
    let page = read(MESSAGES);
    let cells = page.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
    let messages: Vec<_> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(messages.len() > 50, "{messages:?}");
    let offences: Vec<_> = messages
        .into_iter()
        .filter(|message| !LIBRARY_MESSAGES.contains(message))
        .filter(|message| !message.split('…').all(|part| code.contains(part.trim())))
        .map(str::to_owned)
        .collect();
    expect_none(&format!("messages in {MESSAGES} that the code does not contain"), &offences);
}

#[test]
fn every_release_begins_with_a_summary_and_the_required_actions() {
    let changelog = read("CHANGELOG.md");
    let releases: Vec<_> = changelog.split("\n## ").skip(1).collect();
    assert!(!releases.is_empty(), "CHANGELOG.md lists no release");
    for release in releases {
        let name = release.lines().next().unwrap_or_default();
        let summary = release.split("\n\n").nth(1).unwrap_or_default();
        let describes_features = summary.contains(". ") && !summary.contains("aquifer.version");
        assert!(describes_features, "begin {name} in CHANGELOG.md with a few sentences on what it brings");
        let first = release.lines().find(|line| line.starts_with(['#', '-', '|']));
        assert_eq!(first, Some("### Action required"), "the first section of {name} in CHANGELOG.md");
    }
}
