//! The rules of the module structure: a module imports only from the layers below it, the lower layers
//! are pure, and no two files import each other, directly or through others.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may panic")]

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;

/// Layer of each module. Where one path contains another, the longer one counts.
const LAYERS: &[(&str, u8)] = &[
    ("injected_bugs", 0),
    ("bom", 0),
    ("counted", 0),
    ("retry", 0),
    ("model", 1),
    ("codec", 2),
    ("sketch", 3),
    ("exchange", 4),
    ("metastorage::store", 4),
    ("metastorage::mvcc", 4),
    ("metastorage::faulty", 4),
    ("metastorage::backup", 4),
    ("catalog", 5),
    ("outages", 6),
    // Of the same layer, so that a node imports neither `records` nor `driver`.
    ("node", 7),
    ("records", 7),
    ("driver", 8),
    ("sim::cluster", 9),
    ("sim::scenario", 9),
    ("sim::settings", 9),
    ("sim", 10),
    ("metastorage", 10),
    ("timing", 10),
    ("runtime", 11),
    ("plan", 11),
    ("import", 12),
    ("server", 12),
    ("cli", 13),
];

/// The highest layer that is pure: time is an argument, randomness comes from a seed.
const PURE: u8 = 9;

/// What pure layers must not name, and why.
const IMPURE: &[(&str, &str)] = &[
    ("tokio", "async runtimes belong to the daemon"),
    ("async fn", "async runtimes belong to the daemon"),
    ("Instant", "time is an argument"),
    ("SystemTime", "time is an argument"),
    (
        "std::thread",
        "threads make a trace depend on the scheduler",
    ),
    ("std::fs", "files belong to the stores and the command line"),
    ("std::net", "sockets belong to the daemon and the server"),
    ("rand::rng()", "the global random source is not seeded"),
];

/// What layers from the exchange to the cluster must not name either: the order of iteration
/// differs from run to run, and so would the trace.
const UNORDERED: &[&str] = &["HashMap", "HashSet"];

/// The safety rules. They import only each other and [`TRUSTED`].
const SAFETY_RULES: &[&str] = &[
    "driver::ledger",
    "records::commit",
    "node::right",
    "node::stale",
    "node::clock",
];

/// Data types, codecs and the store's interface. None of them is a policy.
const TRUSTED: &[&str] = &[
    "injected_bugs",
    "model",
    "codec",
    "metastorage::store",
    "catalog::rules",
    "records::keys",
    "records::request",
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

/// A source file: its module path, such as `codec::naive`, and its code without comments and tests.
struct Source {
    module: String,
    code: String,
}

impl Source {
    fn new(module: &str, text: &str) -> Self {
        let text = text.split("#[cfg(test)]\nmod ").next().unwrap();
        let lines = text.lines().map(|line| line.split("//").next().unwrap());
        Self {
            module: module.to_owned(),
            code: lines.collect::<Vec<_>>().join("\n"),
        }
    }

    /// What it re-exports by `pub use`, and what else it names, as paths from the crate's root.
    fn paths(&self) -> (Vec<String>, Vec<String>) {
        let is_re_export = |statement: &&str| {
            statement.trim().starts_with("pub") && statement.contains(" use crate::")
        };
        let (re_exports, others): (Vec<_>, Vec<_>) = self.code.split(';').partition(is_re_export);
        let paths = |statements: Vec<&str>| statements.into_iter().flat_map(paths_in).collect();
        (paths(re_exports), paths(others))
    }
}

/// All paths that begin with `crate::`, without it. `crate::a::{b, c}` are two.
fn paths_in(code: &str) -> Vec<String> {
    let mut found = Vec::new();
    for part in code.split("crate::").skip(1) {
        let end = part.find(|c: char| !(c.is_alphanumeric() || c == '_' || c == ':'));
        let (path, rest) = part.split_at(end.unwrap_or(part.len()));
        match rest.strip_prefix('{') {
            None => found.push(path.to_owned()),
            Some(list) => {
                let names = list.split('}').next().unwrap().split(',').map(str::trim);
                let names = names.filter(|name| !name.is_empty());
                found.extend(names.map(|name| format!("{path}{name}")));
            }
        }
    }
    found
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

/// Imports that go up or sideways, and impure code.
fn violations(source: &Source) -> Vec<String> {
    let (module, code) = (&source.module, &source.code);
    let Some(layer) = layer_of(module) else {
        return vec![format!("{module} has no layer: add it to LAYERS")];
    };
    let mut found = Vec::new();
    for path in paths_in(code) {
        match layer_of(&path) {
            Some(other) if other > layer => {
                found.push(format!(
                    "{module} (layer {layer}) imports {path} of layer {other}"
                ));
            }
            Some(other) if other == layer && first(&path) != first(module) => {
                found.push(format!("{module} imports {path} of the same layer"));
            }
            _ => {}
        }
    }
    let is_in =
        |list: &[&str], path: &str| innermost(path, list.iter().map(|it| (*it, ()))).is_some();
    if is_in(SAFETY_RULES, module) {
        let others = paths_in(code)
            .into_iter()
            .filter(|it| !is_in(SAFETY_RULES, it) && !is_in(TRUSTED, it));
        found.extend(others.map(|path| format!("{module} is a safety rule, but imports {path}")));
    } else if first(module) == "driver" {
        let changes = LEASE_CHANGES.iter().filter(|it| code.contains(**it));
        found.extend(changes.map(|it| format!("{module} has `{it}`: use the ledger's draft")));
    }
    let impure = IMPURE.iter().filter(|_| layer <= PURE);
    found.extend(
        impure
            .filter(|(word, _)| code.contains(word))
            .map(|(word, reason)| format!("{module} (layer {layer}) names {word}: {reason}")),
    );
    if (4..=PURE).contains(&layer) {
        let unordered = UNORDERED.iter().filter(|word| code.contains(**word));
        found.extend(unordered.map(|word| format!("{module} names {word}: its order is random")));
    }
    let is_relative =
        |line: &str| line.starts_with("use super::") || line.starts_with("use self::");
    if code.lines().any(is_relative) {
        found.push(format!("{module}: imports begin with `crate::`"));
    }
    found
}

fn first(path: &str) -> &str {
    path.split("::").next().unwrap()
}

/// For each module the modules that define what it names. A re-export leads to the module behind it.
fn dependencies(sources: &[Source]) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut re_exports = BTreeMap::new();
    for source in sources {
        for path in source.paths().0 {
            let name = path.rsplit("::").next().unwrap();
            re_exports.insert(format!("{}::{name}", source.module), path);
        }
    }
    let defining = |path: &String| {
        let mut path = path.as_str();
        while let Some(behind) = re_exports.get(path) {
            path = behind;
        }
        let modules = sources.iter().map(|source| source.module.as_str());
        innermost(path, modules.map(|module| (module, module)))
    };
    let dependencies = sources.iter().map(|source| {
        let named = source.paths().1;
        let used = named.iter().filter_map(defining);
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
        let inner = format!("{module}::{name}")
            .trim_start_matches("::")
            .to_owned();
        if path.is_dir() {
            read_sources(&path, &inner, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let module = if name == "mod" { module } else { &inner };
            found.push(Source::new(module, &fs::read_to_string(&path).unwrap()));
        }
    }
}

#[test]
fn modules_import_only_from_lower_layers_and_never_each_other() {
    let mut sources = Vec::new();
    read_sources(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        "",
        &mut sources,
    );
    // The crate's root declares all layers; `metastorage` declares modules of two.
    let roots = ["lib", "main", "build", "metastorage"];
    sources
        .retain(|source| !roots.contains(&&*source.module) && !source.module.ends_with("_tests"));
    let mut found: Vec<String> = sources.iter().flat_map(violations).collect();
    found.extend(circles(&sources));
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn violations_are_found() {
    for (module, text) in [
        ("model::batch", "use crate::codec::Format;"),
        ("codec::naive", "use super::Format;"),
        ("driver::ledger::lost", "use crate::driver::roster::Roster;"),
        ("driver::renewal", "batch.edit(changes);"),
        ("driver::placement", "use crate::{codec, sim::cluster};"),
        (
            "exchange::packet",
            "use crate::metastorage::store::Revision;",
        ),
        (
            "sim::cluster::context",
            "let t = std::time::Instant::now();",
        ),
        (
            "metastorage::store",
            "use crate::metastorage::sled::SledStore;",
        ),
        ("unknown", "fn nothing() {}"),
    ] {
        assert!(
            !violations(&Source::new(module, text)).is_empty(),
            "{module}: {text}"
        );
    }
    for (module, text) in [
        (
            "codec::naive",
            "use crate::{model::batch::Row, codec::Format};",
        ),
        (
            "metastorage::sled::open",
            "use crate::metastorage::store::Watch;",
        ),
        ("model::hlc", "// crate::cli is far above"),
    ] {
        assert_eq!(violations(&Source::new(module, text)), Vec::<String>::new());
    }
}

#[test]
fn circles_are_found_also_through_re_exports() {
    let source = |module, text| Source::new(module, text);
    let sources = [
        source(
            "a",
            "mod b;\npub use crate::a::b::B;\npub struct A;\nfn f() {}",
        ),
        source("a::b", "use crate::c::C;\npub struct B;"),
        source("c", "use crate::a::B;\npub struct C;"),
    ];
    assert_eq!(circles(&sources), ["a::b imports c imports a::b"]);
    let sources = [
        source("a", "mod b;\npub use crate::a::b::B;"),
        source("a::b", "pub struct B;"),
        source("c", "use crate::a::B;"),
    ];
    assert_eq!(circles(&sources), Vec::<String>::new());
}
