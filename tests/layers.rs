//! The rules of the structure that Cargo and clippy can't enforce: the order of the modules within
//! a crate, the absence of I/O in the protocol, and the independence of the safety rules from
//! policy. `.clippy.toml` forbids clocks and hash maps.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The layers within a crate: a module must not import from a higher layer of its crate. Where one
/// path contains another, the longer one counts.
const LAYERS: &[(&str, u8)] = &[
    ("format::model", 0),
    ("format::codec", 1),
    ("metadata::catalog", 0),
    ("metadata::config", 1),
    ("metadata::outages", 1),
    ("metadata::records", 2),
    ("metadata::reports", 3),
    ("metadata::start", 3),
    ("sim::cluster", 0),
    ("sim", 1),
    ("sim::plan", 2),
    ("daemon", 0),
    ("daemon::server", 1),
    ("daemon::launch", 2),
];

/// The protocol and its simulated surroundings. Their code must give the same trace for the same
/// seed.
const DETERMINISTIC: &[&str] = &[
    "exchange",
    "metastorage::store",
    "metastorage::mvcc",
    "metastorage::faulty",
    "metadata",
    "node",
    "driver",
    "scenario",
    "sim::cluster",
];

/// The attribute with which clippy refuses clocks and hash maps in a module.
const DENY_TYPES: &str = "#![deny(clippy::disallowed_types)]";

/// The other code without I/O. It may use hash maps, because no trace depends on their order.
const FORMATS: &[&str] = &["format", "sketch", "stores::backup", "text", "input"];

/// What code without I/O must not name, and why. Clippy can forbid single items, but no whole
/// modules.
const IMPURE: &[(&str, &str)] = &[
    ("tokio", "async runtimes belong to the daemon"),
    ("async fn", "async runtimes belong to the daemon"),
    (
        "std::thread",
        "threads make a trace depend on the scheduler",
    ),
    ("std::fs", "files belong to the stores and the command line"),
    ("std::net", "sockets belong to the daemon and the server"),
];

/// The safety rules. They import only each other and [`TRUSTED`].
const SAFETY_RULES: &[&str] = &[
    "driver::ledger",
    "metadata::records::commit",
    "node::right",
    "node::stale",
    "node::clock",
];

/// Data types, codecs and the store's interface. None of them is a policy.
const TRUSTED: &[&str] = &[
    "injected_bugs",
    "format",
    "metastorage::store",
    "metadata::catalog::rules",
    "metadata::catalog::timings",
    "metadata::records::keys",
    "metadata::records::request",
];

/// The ways to make a lease or to change a batch. In a driver, only the safety rules have them.
const LEASE_CHANGES: &[&str] = &[
    "Lease::new",
    " Lease {",
    "(Lease {",
    "BatchWrite {",
    ".edit(",
    ".set_common_expiration(",
];

/// A source file. Its paths begin with the name of their crate, such as `format::codec::naive`, and
/// those of other packages are left out.
struct Source {
    module: String,
    /// The code without comments and tests.
    code: String,
    /// The names of the modules that it declares.
    children: BTreeSet<String>,
    /// The path behind each name that a `use` declares.
    imports: BTreeMap<String, String>,
    /// The paths that the code needs. A re-export alone is not among them.
    paths: BTreeSet<String>,
    /// The paths that it re-exports.
    re_exports: Vec<String>,
}

impl Source {
    fn new(module: &str, text: &str) -> Self {
        let lines = lines_outside_tests(text)
            .into_iter()
            .map(|line| line.split("//").next().unwrap());
        let children = lines.clone().filter_map(|line| {
            let (_, name) = line.strip_suffix(';')?.split_once("mod ")?;
            Some(name.to_owned())
        });
        let mut source = Self {
            module: module.to_owned(),
            children: children.collect(),
            code: lines.collect::<Vec<_>>().join("\n"),
            imports: BTreeMap::new(),
            paths: BTreeSet::new(),
            re_exports: Vec::new(),
        };
        let (declarations, body) = split_use_declarations(&source.code);
        for declaration in declarations {
            for (path, name) in expand(&declaration.tree) {
                let Some(path) = source.absolute(&path) else {
                    continue;
                };
                source.imports.insert(name, path.clone());
                // A glob hides which names it re-exports, so it counts as a use of all of them.
                if declaration.is_public && !path.ends_with('*') {
                    source.re_exports.push(path);
                } else {
                    source.paths.insert(path);
                }
            }
        }
        for word in body.split(|c| !is_in_path(c)) {
            // A word without `::` can be a variable with the name of a module, but hardly one with
            // the name of a type.
            if word.contains("::") || word.starts_with(char::is_uppercase) {
                source.paths.extend(source.absolute(word));
            }
        }
        source
    }

    /// A path as it is written in this file, from the root of the workspace. `None` if it leads to
    /// another package, or to an item of this file.
    fn absolute(&self, path: &str) -> Option<String> {
        let start = first(path);
        let absolute = match start {
            "crate" => first(&self.module).to_owned(),
            "self" => self.module.clone(),
            _ if self.imports.contains_key(start) => self.imports[start].clone(),
            _ if self.children.contains(start) => format!("{}::{start}", self.module),
            _ => start.strip_prefix("leasehold_")?.to_owned(),
        };
        Some(absolute + &path[start.len()..])
    }
}

struct UseDeclaration {
    is_public: bool,
    /// What follows `use`, such as `a::{b, c}`.
    tree: String,
}

/// Separates the `use` declarations from the other code.
fn split_use_declarations(code: &str) -> (Vec<UseDeclaration>, String) {
    let mut declarations = Vec::new();
    let mut body = String::new();
    for statement in code.split(';') {
        let declaration = statement.rsplit_once("use ").filter(|(before, tree)| {
            let is_tree = tree
                .chars()
                .all(|c| is_in_path(c) || "{},*$ \n".contains(c));
            is_tree && !before.ends_with(is_in_path)
        });
        body += declaration.map_or(statement, |(before, _)| before);
        body.push(';');
        if let Some((before, tree)) = declaration {
            let visibility = before.rsplit('\n').next().unwrap();
            declarations.push(UseDeclaration {
                is_public: visibility.trim_start().starts_with("pub"),
                tree: tree.replace('$', ""),
            });
        }
    }
    (declarations, body)
}

/// The paths in the tree of a `use` declaration, each with the name that it declares.
fn expand(tree: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut prefixes = Vec::new();
    for part in tree.split_inclusive(['{', '}', ',']) {
        let text = part.trim_end_matches(['{', '}', ',']).trim();
        if part.ends_with('{') {
            prefixes.push(text);
        } else if !text.is_empty() {
            let path = prefixes.concat() + text.split(" as ").next().unwrap();
            let path = path.trim_end_matches("::self");
            let name = match text.split_once(" as ") {
                Some((_, alias)) => alias,
                None => path.rsplit("::").next().unwrap(),
            };
            found.push((path.to_owned(), name.to_owned()));
        }
        if part.ends_with('}') {
            prefixes.pop();
        }
    }
    found
}

fn is_in_path(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == ':'
}

/// The lines of a file without its test modules. With rustfmt, a module ends at the first brace
/// that is not indented.
fn lines_outside_tests(text: &str) -> Vec<&str> {
    let mut kept = Vec::new();
    let mut is_in_tests = false;
    for line in text.lines() {
        if is_in_tests {
            is_in_tests = line != "}";
        } else if kept.last() == Some(&"#[cfg(test)]") && line.starts_with("mod ") {
            kept.pop();
            is_in_tests = line.ends_with('{');
        } else {
            kept.push(line);
        }
    }
    kept
}

fn layer_of(path: &str) -> Option<u8> {
    innermost(path, LAYERS.iter().copied())
}

/// The value of the module with the longest path that is, or contains, the given one.
fn innermost<'a, T>(path: &str, modules: impl Iterator<Item = (&'a str, T)>) -> Option<T> {
    let matches = modules.filter(|(module, _)| {
        let rest = path.strip_prefix(module);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    });
    let (_, value) = matches.max_by_key(|(module, _)| module.len())?;
    Some(value)
}

fn is_in(modules: &[&str], path: &str) -> bool {
    innermost(path, modules.iter().map(|module| (*module, ()))).is_some()
}

/// Imports of a higher layer, policy in a safety rule, and I/O where there must be none.
fn violations(source: &Source) -> Vec<String> {
    let (module, code) = (&source.module, &source.code);
    let mut found = Vec::new();
    for path in source.paths.iter().chain(&source.re_exports) {
        if first(path) == first(module)
            && let (Some(layer), Some(other)) = (layer_of(module), layer_of(path))
            && other > layer
        {
            found.push(format!(
                "{module} (layer {layer}) imports {path} of layer {other}"
            ));
        }
        if is_in(SAFETY_RULES, module) && !is_in(SAFETY_RULES, path) && !is_in(TRUSTED, path) {
            found.push(format!("{module} is a safety rule, but imports {path}"));
        }
    }
    if first(module) == "driver" && code.contains("Metastorage") {
        found.push(format!("{module} names a store: return a request instead"));
    }
    if first(module) == "driver" && !is_in(SAFETY_RULES, module) {
        for change in LEASE_CHANGES
            .iter()
            .filter(|change| code.contains(**change))
        {
            found.push(format!("{module} has `{change}`: use the ledger's draft"));
        }
    }
    if is_in(DETERMINISTIC, module) || is_in(FORMATS, module) {
        for (word, reason) in IMPURE.iter().filter(|(word, _)| code.contains(word)) {
            found.push(format!("{module} names {word}: {reason}"));
        }
    }
    if DETERMINISTIC.contains(&module.as_str()) && !code.contains(DENY_TYPES) {
        found.push(format!(
            "{module} must be deterministic: add `{DENY_TYPES}`"
        ));
    }
    // An inline module may import the rest of its own file.
    let is_relative = |line: &str| {
        line.starts_with("use self::")
            || (line.contains("super::") && !line.ends_with("  use super::*;"))
    };
    if code.lines().any(is_relative) {
        found.push(format!("{module}: imports begin with `crate::`"));
    }
    found
}

fn first(path: &str) -> &str {
    path.split("::").next().unwrap()
}

/// The modules that define what a path names. A re-export leads to the module behind it, and a glob
/// to those behind all re-exports.
fn defining<'a>(sources: &'a [Source], path: &str) -> Vec<&'a str> {
    let modules = sources.iter().map(|source| (&*source.module, source));
    let Some(source) = innermost(path, modules) else {
        return Vec::new();
    };
    let rest = path[source.module.len()..].trim_start_matches("::");
    let name = first(rest);
    if name == "*" {
        let behind = source.re_exports.iter();
        let behind = behind.flat_map(|path| defining(sources, path));
        return behind.chain([&*source.module]).collect();
    }
    match source.imports.get(name) {
        Some(behind) => defining(sources, &format!("{behind}{}", &rest[name.len()..])),
        None => vec![&source.module],
    }
}

/// For each module the other modules that it needs.
fn dependencies(sources: &[Source]) -> BTreeMap<&str, BTreeSet<&str>> {
    let dependencies = sources.iter().map(|source| {
        let used = source.paths.iter().flat_map(|path| defining(sources, path));
        let used = used.filter(|module| *module != source.module);
        (source.module.as_str(), used.collect())
    });
    dependencies.collect()
}

/// The shortest way from each module back to itself by imports, if there is one; each circle once.
fn circles(sources: &[Source]) -> Vec<String> {
    let dependencies = dependencies(sources);
    let back_to = |start| {
        let mut paths = VecDeque::from([vec![start]]);
        let mut seen = BTreeSet::new();
        while let Some(path) = paths.pop_front() {
            for next in dependencies.get(path.last()?)? {
                let longer = [&path[..], &[*next]].concat();
                if *next == start {
                    return Some(longer);
                }
                if seen.insert(*next) {
                    paths.push_back(longer);
                }
            }
        }
        None
    };
    let found = dependencies.keys().filter_map(|module| back_to(*module));
    // A circle is found from each of its modules: the one that begins with its first name counts.
    let found = found.filter(|path| path.iter().min() == path.first());
    found.map(|path| path.join(" imports ")).collect()
}

fn read_sources(folder: &Path, module: &str, found: &mut Vec<Source>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let inner = format!("{module}::{name}");
        if path.is_dir() {
            read_sources(&path, &inner, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let module = if matches!(name, "mod" | "lib") {
                module
            } else {
                &inner
            };
            found.push(Source::new(module, &fs::read_to_string(&path).unwrap()));
        }
    }
}

#[test]
fn modules_import_only_from_lower_layers_and_never_each_other() {
    let mut sources = Vec::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap() {
        let folder = entry.unwrap().path();
        if folder.is_dir() {
            let name = folder.file_name().unwrap().to_str().unwrap();
            read_sources(&folder.join("src"), &name.replace('-', "_"), &mut sources);
        }
    }
    for rule in SAFETY_RULES {
        assert!(
            sources.iter().any(|source| source.module == *rule),
            "{rule}"
        );
    }
    let mut found: Vec<String> = sources.iter().flat_map(violations).collect();
    found.extend(circles(&sources));
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

/// The names of all packages that a crate needs.
fn packages_of(name: &str) -> BTreeSet<String> {
    cargo_tree(&["--package", &format!("leasehold-{name}")])
}

/// The first word of each line that `cargo tree` prints with these arguments.
fn cargo_tree(arguments: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--locked",
            "--edges",
            "normal,build",
            "--prefix",
            "none",
        ])
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let tree = String::from_utf8(output.stdout).unwrap();
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    names.map(str::to_owned).collect()
}

#[test]
fn crates_do_not_depend_on_what_they_must_not_use() {
    let io = ["tokio", "sled", "clap"];
    for (name, forbidden) in [
        // `cc` runs a C compiler.
        ("format", &["cc", "tokio", "sled", "clap"][..]),
        ("format", &["leasehold-injected-bugs"]),
        ("node", &["leasehold-driver", "tokio", "sled", "clap"]),
        ("driver", &["leasehold-node", "tokio", "sled", "clap"]),
        ("metadata", &["leasehold-driver", "tokio", "sled", "clap"]),
        ("sim", &io),
        ("import", &["clap", "axum", "rustls"]),
        ("embed", &["leasehold-driver", "sled", "clap"]),
        ("daemon", &["leasehold-sim", "leasehold-scenario", "clap"]),
        ("text", &["leasehold-metadata", "tokio", "sled", "clap"]),
        ("input", &["leasehold-driver", "tokio", "sled", "clap"]),
        (
            "compare",
            &["leasehold-driver", "tokio", "indicatif", "clap"],
        ),
        ("replay", &["leasehold-driver", "sled", "indicatif", "clap"]),
    ] {
        let packages = packages_of(name);
        assert!(
            packages.contains("leasehold-format"),
            "{name}: {packages:?}"
        );
        for package in forbidden {
            assert!(!packages.contains(*package), "{name} depends on {package}");
        }
    }
}

#[test]
fn library_without_default_features_builds_only_the_formats() {
    let library = ["--package", "leasehold", "--no-default-features"];
    let mut expected = packages_of("format");
    expected.insert("leasehold".to_owned());
    assert_eq!(cargo_tree(&library), expected);

    let features_of_format = [
        "--invert",
        "leasehold-format",
        "--depth",
        "0",
        "--format",
        "[{f}]",
    ];
    let features = cargo_tree(&[&library[..], &features_of_format].concat());
    assert_eq!(features, BTreeSet::from(["[]".to_owned()]));
}

#[test]
fn feature_compare_builds_no_daemon_and_no_simulator() {
    let packages = cargo_tree(&[
        "--package=leasehold",
        "--no-default-features",
        "--features=compare",
    ]);
    assert!(packages.contains("leasehold-compare"));
    for package in ["leasehold-daemon", "leasehold-sim", "tokio", "sled", "clap"] {
        assert!(!packages.contains(package), "{package}");
    }
}

#[test]
fn violations_are_found() {
    for (module, text) in [
        ("format::model::batch", "use crate::codec::Format;"),
        ("format::codec::naive", "use super::Format;"),
        ("format::codec::naive", "fn f(_: super::Format) {}"),
        ("driver::ledger::lost", "use crate::roster::Roster;"),
        (
            "node::right",
            "use leasehold_exchange::config::BatchingConfig;",
        ),
        ("driver::renewal", "batch.edit(changes);"),
        ("driver::writer", "fn write(store: &dyn Metastorage) {}"),
        (
            "metadata::outages::detector",
            "use crate::{catalog, records::read};",
        ),
        // These two don't let clippy check their types.
        ("exchange", "use std::collections::HashMap;"),
        ("sim::cluster", "let t = std::time::Instant::now();"),
        ("node::node", "#[cfg(test)]\nmod tests {\n}\nuse std::fs;"),
        ("node::node", "#[cfg(test)]\nmod tests;\nuse std::fs;"),
        ("daemon::view", "use crate::server::Service;"),
    ] {
        assert!(
            !violations(&Source::new(module, text)).is_empty(),
            "{module}: {text}"
        );
    }
    for (module, text) in [
        (
            "format::codec::naive",
            "use crate::{model::batch::Row, codec::Format};",
        ),
        (
            "driver::ledger::lost",
            "use leasehold_metastorage::store::Revision;",
        ),
        ("exchange", DENY_TYPES),
        (
            "node::node",
            "#[cfg(test)]\nmod tests {\n    use std::fs;\n}",
        ),
        ("format::model::hlc", "// crate::codec is above"),
    ] {
        assert_eq!(violations(&Source::new(module, text)), Vec::<String>::new());
    }
}

#[test]
fn circles_are_found_also_through_re_exports() {
    let source = |module, text| Source::new(module, text);
    let sources = [
        source(
            "x::a",
            "mod b;\npub use crate::a::b::B;\npub struct A;\nfn f() {}",
        ),
        source("x::a::b", "use crate::c::C;\npub struct B;"),
        source("x::c", "use crate::a::B;\npub struct C;"),
    ];
    assert_eq!(circles(&sources), ["x::a::b imports x::c imports x::a::b"]);
    let sources = [
        source("x::a", "mod b;\npub use crate::a::b::B;"),
        source("x::a::b", "pub struct B;"),
        source("x::c", "use crate::a::B;"),
    ];
    assert_eq!(circles(&sources), Vec::<String>::new());
}

#[test]
fn circles_are_found_however_a_path_is_written() {
    // The code of `a` and of `c`, with which `c` needs `a::b`.
    for (a, c) in [
        ("", "use crate::{a::{d::D, b::B}, e::E};"),
        (
            "",
            "use crate::a::{self as parent};\nfn f(_: parent::b::B) {}",
        ),
        ("", "use crate::a::b::*;"),
        ("pub use b::B;", "use crate::a::B;"),
        ("pub(crate) use crate::a::b::B as D;", "use crate::a::D;"),
        ("fn f() {}\npub use crate::a::b::B;", "use crate::a::B;"),
        ("pub use crate::a::b::B;", "fn f() { crate::a::B::new() }"),
        ("pub use crate::a::b::B;", "use crate::a;\nfn f(_: a::B) {}"),
        ("pub use crate::a::b::B;", "use crate::a::*;"),
        ("pub use crate::a::b::*;", "use crate::a::B;"),
        ("pub struct A(b::B);", "use crate::a::A;"),
        ("pub struct A(self::b::B);", "use crate::a::A;"),
        ("pub use b::B;\npub struct A(B);", "use crate::a::A;"),
    ] {
        let sources = [
            Source::new("x::a", &format!("mod b;\n{a}")),
            Source::new("x::a::b", "use crate::c::C;"),
            Source::new("x::c", c),
        ];
        assert_eq!(circles(&sources).len(), 1, "{a} {c}");
    }
}

#[test]
fn files_in_the_architecture_document_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let document = fs::read_to_string(root.join("docs/ARCHITECTURE.md")).unwrap();
    let quoted = document.split('`').skip(1).step_by(2);
    let paths = quoted.filter(|text| text.ends_with(".rs") || text.ends_with('/'));
    for (first, rest) in paths.filter_map(|path| path.split_once('/')) {
        let in_crate = root.join("src").join(first).join("src").join(rest);
        assert!(
            in_crate.exists() || root.join(first).join(rest).exists(),
            "{first}/{rest}"
        );
    }
}

#[test]
fn shipped_binary_has_no_package_with_less_optimisation() {
    let manifest: toml::Table = include_str!("../Cargo.toml").parse().unwrap();
    let release = &manifest["profile"]["release"];
    let dist = &manifest["profile"]["dist"];
    for name in release["package"].as_table().unwrap().keys() {
        let level = dist["package"]
            .get(name)
            .map(|package| &package["opt-level"]);
        assert_eq!(
            level,
            Some(&dist["opt-level"]),
            "add {name} to [profile.dist.package]"
        );
    }
}

/// `.ci/run` builds only integration tests with the feature `etcd`, so a unit test there would
/// never run.
#[test]
fn store_in_etcd_has_no_unit_tests() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/stores/src/etcd");
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        assert!(
            !text.contains("#[test]"),
            "move the tests of {path:?} to src/stores/tests/"
        );
    }
}
