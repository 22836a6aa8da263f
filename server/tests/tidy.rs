//! Checks the mechanical rules of STYLE.md and the crate map in ARCHITECTURE.md.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Package directory, and the packages of ours that it may depend on.
const ARROWS: &[(&str, &[&str])] = &[
    ("types", &[]),
    ("proto", &["types"]),
    ("builtins", &["types"]),
    ("hyperfunctions", &["proto", "builtins"]),
    ("fragment/account", &[]),
    ("fragment", &["proto", "hyperfunctions", "pgtypes", "account"]),
    ("client/derive", &[]),
    ("cluster", &["proto"]),
    ("client", &["types", "cluster", "derive"]),
    ("store", &["proto"]),
    ("backup", &["proto", "cluster", "store"]),
    ("meta", &["proto", "cluster"]),
    ("datanode/engine", &["proto"]),
    // Its tests start a member of the meta group.
    ("datanode", &["proto", "cluster", "fragment", "hyperfunctions", "engine", "store", "meta"]),
    ("planner/pgtypes", &["proto"]),
    ("planner/files", &["pgtypes", "planner-base", "proto"]),
    ("planner/base", &["cluster", "fragment", "hyperfunctions", "pgtypes", "proto"]),
    ("planner/syntax", &["hyperfunctions", "pgtypes", "planner-base", "proto"]),
    ("planner/binder", &["hyperfunctions", "pgtypes", "planner-base", "planner-syntax", "proto"]),
    ("planner/exchange", &["cluster", "fragment", "planner-base", "proto"]),
    ("planner/physical", &["cluster", "fragment", "planner-base", "planner-exchange", "proto"]),
    (
        "planner/logical",
        &[
            "cluster",
            "fragment",
            "hyperfunctions",
            "pgtypes",
            "planner-base",
            "planner-binder",
            "planner-syntax",
            "proto",
        ],
    ),
    (
        "planner/catalog",
        &[
            "backup",
            "cluster",
            "hyperfunctions",
            "pgtypes",
            "planner-base",
            "planner-binder",
            "planner-logical",
            "planner-physical",
            "planner-syntax",
            "proto",
            "store",
        ],
    ),
    (
        "planner/generic",
        &[
            "fragment",
            "pgtypes",
            "planner-base",
            "planner-binder",
            "planner-catalog",
            "planner-logical",
            "planner-physical",
            "planner-syntax",
            "proto",
        ],
    ),
    (
        "planner/plpgsql",
        &["pgtypes", "planner-base", "planner-binder", "planner-catalog", "planner-logical", "planner-syntax", "proto"],
    ),
    // Its tests parse the statements that they plan.
    (
        "planner/write",
        &[
            "cluster",
            "fragment",
            "hyperfunctions",
            "pgtypes",
            "planner-base",
            "planner-binder",
            "planner-catalog",
            "planner-generic",
            "planner-logical",
            "planner-physical",
            "planner-syntax",
            "proto",
        ],
    ),
    (
        "planner/session",
        &[
            "backup",
            "cluster",
            "fragment",
            "hyperfunctions",
            "pgtypes",
            "planner-base",
            "planner-binder",
            "planner-catalog",
            "planner-files",
            "planner-generic",
            "planner-logical",
            "planner-physical",
            "planner-plpgsql",
            "planner-syntax",
            "planner-write",
            "proto",
            "store",
        ],
    ),
    (
        "planner/gateway",
        &[
            "client",
            "cluster",
            "fragment",
            "hyperfunctions",
            "pgtypes",
            "planner-base",
            "planner-catalog",
            "planner-files",
            "planner-logical",
            "planner-session",
            "planner-syntax",
            "proto",
        ],
    ),
    (
        "server",
        &[
            "proto",
            "client",
            "cluster",
            "fragment",
            "hyperfunctions",
            "store",
            "backup",
            "meta",
            "datanode",
            "engine",
            "planner",
            "planner-base",
            "planner-files",
            "planner-physical",
            "planner-syntax",
            "pgtypes",
        ],
    ),
    ("jepsen", &["proto", "client"]),
    ("jepsen/sim", &["proto", "cluster", "meta", "engine"]),
    ("benches", &["proto", "client", "cluster", "meta", "engine"]),
    ("fuzz", &["engine", "meta", "pgtypes"]),
];

/// A crate from outside, and the only places that may name it.
const IMPORTERS: &[(&str, &[&str])] = &[
    ("openraft", &["meta/src/raft"]),
    ("object_store", &["store"]),
    ("datafusion_distributed", &["planner/exchange"]),
    ("jiff", &["types/src/zone"]),
    ("pgwire", &["planner/gateway/src/pg"]),
    ("glommio", &["datanode/engine/src/disk", "datanode/engine/src/pace/"]),
];

/// Words that the glossary of STYLE.md leaves to others, as parts of identifiers.
const FOREIGN_WORDS: &[&str] = &[
    "manager",
    "helper",
    "helpers",
    "util",
    "misc",
    "slave",
    "master",
    "tablet",
    "vnode",
    "sstable",
    "oplog",
    "memstore",
    "ringbuffer",
    "worker",
];

/// Identifiers of other people's interfaces.
const UPSTREAM: &[&str] = &[
    // rkyv's and tower's module; a file of ours by that name is found by its path.
    "util",
    "tokio_util",
    // A module of sqlparser.
    "helpers",
    "http_body_util",
    "hyper_util",
    "DiskManager",
    "DiskManagerBuilder",
    "DiskManagerMode",
    "SpillManager",
    "disk_manager",
    "with_disk_manager_builder",
    "worker_threads",
    // Items of datafusion-distributed.
    "CoordinatorToWorkerMsg",
    "GetWorkerInfoRequest",
    "GetWorkerInfoResponse",
    "Worker",
    "WorkerChannel",
    "WorkerPlanRewriteEvent",
    "WorkerPlanRewriteEventResponse",
    "WorkerQueryContext",
    "WorkerToCoordinatorMsg",
    "create_worker_client",
    "get_worker_client_for_url",
    "get_worker_info",
    "into_worker_server",
    "set_distributed_worker_plan_rewrite_handler",
    "target_worker_url",
    "worker_connection_buffer_budget_bytes",
];

const LINES_MAX: usize = 1000;

/// Directories that run bound statements, and the names that their code must not contain.
const BOUND_CODE: &[(&str, &[&str])] = &[
    ("planner/write/src", &["Session", "meridian_planner_session", "meridian_planner_syntax", "WriteSyntax"]),
    ("planner/write/src", FORBIDDEN_IN_WRITES),
    ("planner/session/src/dml", FORBIDDEN_IN_WRITES),
    ("planner/session/src/routines", &["sqlparser", "ast"]),
    ("planner/plpgsql", &["sqlparser", "ast"]),
];

const FORBIDDEN_IN_WRITES: &[&str] = &["sqlparser", "ast", "trees", "parse", "tokenize", "ddl", "routines", "dispatch"];

/// Width of comments, which rustfmt leaves as they are; that of code is in `rustfmt.toml`.
const COLUMNS_MAX: usize = 120;

const SQLSTATES: &str = "types/src/sqlstate.rs";

/// Places that spell SQLSTATEs out: the judge from outside.
const BARE_SQLSTATES: &[&str] = &["jepsen"];

/// The page that defines the rules of the data path, one heading each.
const RULES: &str = "docs/internals/protocol.md";

#[test]
fn packages_have_only_allowed_dependencies() {
    for (directory, allowed) in ARROWS {
        let text = std::fs::read_to_string(root().join(directory).join("Cargo.toml")).unwrap();
        let wrong = wrong_arrows(&text, allowed);
        assert!(wrong.is_empty(), "{directory} may not depend on {wrong:?}");
    }
    let workspace: toml::Table = std::fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap();
    let members: BTreeSet<_> =
        workspace["workspace"]["members"].as_array().unwrap().iter().map(|m| m.as_str().unwrap()).collect();
    assert_eq!(members, ARROWS.iter().map(|(directory, _)| *directory).collect(), "every package has its row");
}

#[test]
fn datafusion_still_needs_the_bridge() {
    let lock: toml::Table = std::fs::read_to_string(root().join("Cargo.lock")).unwrap().parse().unwrap();
    let packages = lock["package"].as_array().unwrap();

    // The bridge is the only DataFusion that comes from no registry.
    let is_bridge =
        |package: &toml::Value| package["name"].as_str() == Some("datafusion") && package.get("source").is_none();
    assert!(packages.iter().any(is_bridge), "no library asks for an older DataFusion: delete planner/exchange/bridge");
}

#[test]
fn no_manifest_turns_a_test_off() {
    for (directory, _) in ARROWS {
        let text = std::fs::read_to_string(root().join(directory).join("Cargo.toml")).unwrap();
        let manifest: toml::Table = text.parse().unwrap();
        let is_off = |key: &str| manifest.get("lib").and_then(|lib| lib.get(key)?.as_bool()) == Some(false);

        let prefix = format!("{directory}/src/");
        for (path, source) in SOURCES.iter().filter(|(path, _)| path.starts_with(&prefix)) {
            let has_tests = source.code.iter().any(|line| line.contains("#[cfg(test)]") || line.contains("test]"));
            assert!(!(has_tests && is_off("test")), "{path} has tests: remove `test = false`");

            let mut openings =
                source.text.lines().filter(|line| line.contains("// ```") || line.contains("//! ```")).step_by(2);
            let has_example = openings.any(|line| !line.ends_with("```text"));
            assert!(!(has_example && is_off("doctest")), "{path} has an example: remove `doctest = false`");
        }
    }
}

#[test]
fn outside_crates_are_named_where_they_belong() {
    check_all(|path, source| {
        let mut faults = Vec::new();
        for (name, places) in IMPORTERS {
            if source.names_crate(name) && !places.iter().any(|place| path.starts_with(place)) {
                faults.push(format!("names {name}"));
            }
        }
        if source.names_crate("tokio") && source.names_crate("glommio") {
            faults.push("names both runtimes".to_owned());
        }
        faults
    });
}

#[test]
fn files_open_with_doc_comment() {
    check_all(|_, source| if source.text.starts_with("//! ") { vec![] } else { vec!["has no `//!` head".to_owned()] });
}

#[test]
fn files_stay_readable() {
    check_all(|_, source| {
        let lines = source.text.lines().count();
        if lines > LINES_MAX { vec![format!("has {lines} lines")] } else { vec![] }
    });
}

#[test]
fn nothing_unfinished_is_left() {
    check_all(|_, source| source.unfinished());
}

/// `{ .. }` alone only asks for the kind of a node.
#[test]
fn patterns_of_syntax_nodes_name_every_field() {
    check_all(|path, source| {
        if !["syntax", "binder", "logical", "catalog", "session"]
            .iter()
            .any(|name| path.starts_with(&format!("planner/{name}/src")))
        {
            return vec![];
        }
        let code = source.code.join(" ");
        let code = code.split("mod tests {").next().unwrap();
        let imports = code.split("use sqlparser::").skip(1).filter_map(|rest| rest.split(';').next());
        let imported: Vec<_> = imports
            .flat_map(|list| list.split([',', '}']))
            .filter_map(|item| item.rsplit([':', '{', ' ']).find(|word| !["", "self"].contains(word)))
            .chain(["sqlparser"])
            .collect();
        let mut open = Vec::new();
        let mut faults = Vec::new();
        for (at, brace) in code.match_indices(['{', '}']) {
            let before = code[..at].trim_end();
            if brace == "{" {
                open.push(before.rsplit([' ', '(', '[', '|', '&']).next().unwrap());
            } else if let Some(node) = open.pop()
                && before.strip_suffix("..").is_some_and(|fields| fields.trim_end().ends_with(','))
                && imported.contains(&node.split("::").next().unwrap())
            {
                faults.push(format!("takes {node} apart with `..`"));
            }
        }
        faults
    });
}

#[test]
fn ddl_calls_neither_routines_nor_the_dispatcher() {
    check_all(|path, source| {
        let used = ["crate::routines", "crate::dispatch", ".dispatch("].into_iter();
        let used = used.filter(|name| path.starts_with("planner/session/src/ddl") && source.text.contains(name));
        used.map(|name| format!("uses `{name}`")).collect()
    });
}

#[test]
fn every_exception_says_why() {
    check_all(|_, source| source.exceptions_without_reason());
}

#[test]
fn unsafe_code_says_why_it_is_safe() {
    check_all(|_, source| {
        let lines: Vec<&str> = source.text.lines().collect();
        let is_unsafe = |at: &usize| ["{", "impl"].iter().any(|next| lines[*at].contains(&["unsafe", next].join(" ")));
        let is_bare = |at: &usize| !lines[at.saturating_sub(5)..=*at].iter().any(|line| line.contains("SAFETY"));
        (0..lines.len()).filter(is_unsafe).filter(is_bare).map(|at| format!("line {}: no reason", at + 1)).collect()
    });
}

#[test]
fn comments_fit_the_page() {
    check_all(|_, source| {
        let wide =
            |(_, line): &(usize, &str)| line.trim_start().starts_with("//") && line.chars().count() > COLUMNS_MAX;
        let lines = source.text.lines().enumerate().filter(wide);
        lines.map(|(number, _)| format!("line {}: a comment wider than {COLUMNS_MAX} columns", number + 1)).collect()
    });
}

#[test]
fn cited_rules_are_defined() {
    let page = std::fs::read_to_string(root().join(RULES)).unwrap();
    let headings = page.lines().filter_map(|line| line.strip_prefix("### ")?.split_once(':'));
    let defined: BTreeSet<_> = headings.map(|(rule, _)| rule).collect();
    assert!(defined.len() == 81, "{RULES} defines {} rules", defined.len());
    check_all(|_, source| {
        let unknown = cited_rules(&source.text).filter(|(_, rule)| !defined.contains(rule));
        unknown.map(|(number, rule)| format!("line {number}: {rule} is not in {RULES}")).collect()
    });
}

#[test]
fn sqlstates_have_names() {
    let table = std::fs::read_to_string(root().join(SQLSTATES)).unwrap();
    let codes: Vec<&str> = table.lines().filter_map(|line| line.split_once(" = ")?.1.get(..7)).collect();
    assert!(codes.contains(&"\"42P01\""), "{codes:?}");
    check_all(|path, source| {
        let is_test = !path.contains("/src/") || path.contains("tests");
        if is_test || path == SQLSTATES || BARE_SQLSTATES.iter().any(|place| path.starts_with(place)) {
            return vec![];
        }
        let before_tests = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let bare = codes.iter().filter(|code| code.starts_with('"') && before_tests.contains(**code));
        bare.map(|code| format!("{code} has a constant in {SQLSTATES}")).collect()
    });
}

#[test]
fn identifiers_avoid_banned_words() {
    check_all(|path, source| {
        let mut faults = source.foreign_words();
        let names =
            path.split(['/', '.']).filter(|name| words_of(name).iter().any(|w| FOREIGN_WORDS.contains(&w.as_str())));
        faults.extend(names.map(|name| format!("`{name}` in its path is not a word of ours")));
        faults
    });
}

#[test]
fn every_file_belongs_to_a_module() {
    check_all(|path, _| {
        let path = Path::new(path);
        let stem = path.file_stem().unwrap().to_str().unwrap();
        let directory = path.parent().unwrap();
        let is_root = matches!(stem, "lib" | "main" | "build")
            || ["tests", "benches", "examples", "bin"].iter().any(|f| directory.ends_with(f));
        if is_root {
            return vec![];
        }
        // `a/mod.rs` is module `a` of the directory above; `a/b.rs` is module `b` of `a`.
        let (module, directory) = if stem == "mod" {
            (directory.file_name().unwrap().to_str().unwrap(), directory.parent().unwrap())
        } else {
            (stem, directory)
        };
        let parents = [
            directory.join("mod.rs"),
            directory.join("lib.rs"),
            directory.join("main.rs"),
            directory.with_extension("rs"),
        ];
        // A directory of a package's `tests/` is a module of the test files beside it.
        let beside = std::fs::read_dir(root().join(directory)).into_iter().flatten().flatten();
        let tests = beside.map(|entry| directory.join(entry.file_name())).filter(|_| directory.ends_with("tests"));
        let declared = parents.into_iter().chain(tests).any(|parent| {
            let text = std::fs::read_to_string(root().join(&parent)).unwrap_or_default();
            text.lines().any(|line| line.trim_end().ends_with(&format!("mod {module};")))
        });
        if declared { vec![] } else { vec!["is no module of any file".to_owned()] }
    });
}

#[test]
fn modules_use_only_those_declared_before_them() {
    let name = |path: &PathBuf| path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned();
    let files =
        source_files().iter().map(|path| (name(path), std::fs::read_to_string(path).unwrap())).collect::<Vec<_>>();
    let faults = wrong_orders(&files);
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

#[test]
fn bound_statements_run_without_their_syntax() {
    check_all(|path, source| {
        let rules = BOUND_CODE.iter().filter(|(directory, _)| path.starts_with(directory));
        let forbidden: Vec<&str> = rules.flat_map(|(_, names)| names.iter().copied()).collect();
        let found = source.identifiers().filter(|(_, name)| forbidden.contains(name));
        found.map(|(number, name)| format!("line {number}: names `{name}`")).collect()
    });
}

/// The modules up to `rules` decide how a write runs, and so must be testable without a cluster.
#[test]
fn writes_are_planned_by_pure_functions() {
    let map = std::fs::read_to_string(root().join("planner/write/src/lib.rs")).unwrap();
    let (planning, _) = map.split_once("pub mod rules;").unwrap();
    let modules = planning.lines().filter_map(|line| line.strip_circumfix("pub mod ", ';')).chain(["rules"]);
    let files: Vec<String> = modules.map(|module| format!("planner/write/src/{module}.rs")).collect();

    check_all(|path, source| {
        if !files.iter().any(|file| file == path) {
            return vec![];
        }
        let found = source.identifiers().filter(|(_, name)| ["async", "meridian_cluster", "datafusion"].contains(name));
        found.map(|(number, name)| format!("line {number}: names `{name}`")).collect()
    });
}

/// Uses of later modules. Every import cycle among sibling modules has one.
fn wrong_orders(files: &[(String, String)]) -> Vec<String> {
    let mut orders: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut uses: BTreeMap<String, BTreeSet<(String, String)>> = BTreeMap::new();
    for (file, text) in files.iter().filter(|(file, _)| file.contains("/src/") && !file.contains("tests")) {
        let before_tests = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap();
        let (module, code) = (module_of(file), Source::read(before_tests).code);
        let declared = code.iter().filter_map(|line| line.split_once("mod ")?.1.strip_suffix(';'));
        orders.entry(module.join("/")).or_default().extend(declared.map(str::to_owned));
        for path in own_paths(&code.join("\n"), &module) {
            if let Some(fork) = module.iter().zip(&path).position(|(own, used)| own != used) {
                uses.entry(module[..fork].join("/")).or_default().insert((module[fork].clone(), path[fork].clone()));
            }
        }
    }
    let mut faults = Vec::new();
    for (directory, pairs) in &uses {
        let place = |name: &String| orders.get(directory)?.iter().position(|declared| declared == name);
        for (user, used) in pairs.iter().filter(|(user, used)| place(user).is_some() && place(user) < place(used)) {
            faults.push(format!("{directory}: `{user}` uses the later module `{used}`"));
        }
    }
    faults
}

/// The package's source directory, then the path of the module that a file holds.
fn module_of(file: &str) -> Vec<String> {
    let (package, within) = file.split_once("/src/").unwrap();
    let names = within.trim_end_matches(".rs").split('/').filter(|name| !["lib", "main", "mod"].contains(name));
    [format!("{package}/src")].into_iter().chain(names.map(str::to_owned)).collect()
}

/// The paths into its own package that a module's code names, in the form of [`module_of`].
fn own_paths(code: &str, module: &[String]) -> Vec<Vec<String>> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let starts = ["crate::", "super::"].into_iter().flat_map(|start| code.match_indices(start));
    let mut found = Vec::new();
    for (at, _) in starts.filter(|(at, _)| !code[..*at].ends_with(|c| is_word(c) || c == ':')) {
        // The path so far, and the paths before each open brace.
        let (mut path, mut stems) = (module.to_vec(), Vec::new());
        for piece in code[at..].split_inclusive(|c| !is_word(c)) {
            match piece.trim_end_matches(|c| !is_word(c)) {
                "" | "self" => {}
                "crate" => path.truncate(1),
                "super" => path.truncate((path.len() - 1).max(1)),
                name => path.push(name.to_owned()),
            }
            match piece.chars().next_back() {
                Some(':') => {}
                Some('{') if piece.len() == 1 => stems.push(path.clone()),
                Some(' ' | '\n' | '*') if !stems.is_empty() => {}
                Some(end @ (',' | '}')) if !stems.is_empty() => {
                    found.push(std::mem::replace(&mut path, stems.last().unwrap().clone()));
                    stems.truncate(stems.len() - usize::from(end == '}'));
                }
                _ => {
                    found.push(path);
                    break;
                }
            }
        }
    }
    found
}

/// Rules that comments cite, with their lines.
fn cited_rules(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let comments = text.lines().enumerate().filter(|(_, line)| line.trim_start().starts_with("//"));
    comments.flat_map(|(number, line)| {
        let words = line.split(|c: char| !c.is_alphanumeric());
        let rules = words.filter(|word| word.strip_prefix('R').is_some_and(|digits| digits.parse::<u8>().is_ok()));
        rules.map(move |rule| (number + 1, rule))
    })
}

/// Every source file of ours with its path, read once for all checks.
static SOURCES: LazyLock<Vec<(String, Source)>> = LazyLock::new(|| {
    let read = |path: PathBuf| {
        let name = path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned();
        (name, Source::read(&std::fs::read_to_string(&path).unwrap()))
    };
    source_files().into_iter().map(read).collect()
});

/// Runs a check over every source file of ours and fails with all that it found.
fn check_all(check: impl Fn(&str, &Source) -> Vec<String>) {
    let mut faults = Vec::new();
    assert!(SOURCES.len() > 30, "the source files are not found");
    for (name, source) in SOURCES.iter() {
        faults.extend(check(name, source).into_iter().map(|fault| format!("{name}: {fault}")));
    }
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

fn source_files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut directories: Vec<PathBuf> = ARROWS.iter().map(|(directory, _)| root().join(directory)).collect();
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let is_package = path.join("Cargo.toml").exists();
            if path.is_dir() && !is_package && !path.ends_with("target") {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

/// Packages of ours in a Cargo.toml, of every kind of dependency, that are not among the allowed.
fn wrong_arrows(manifest: &str, allowed: &[&str]) -> Vec<String> {
    let manifest: toml::Table = manifest.parse().unwrap();
    let kinds = ["dependencies", "dev-dependencies", "build-dependencies"];
    let names = kinds.iter().filter_map(|kind| manifest.get(*kind)?.as_table()).flat_map(toml::Table::keys);
    let ours = names.filter_map(|name| name.strip_prefix("meridian-"));
    ours.filter(|name| !allowed.contains(name)).map(str::to_owned).collect()
}

/// A source file with its code and its comments told apart.
struct Source {
    text: String,
    /// Code by line; strings are emptied, comments are gone.
    code: Vec<String>,
    /// Line comments that are no documentation, with their line number.
    comments: Vec<(usize, String)>,
}

impl Source {
    fn read(text: &str) -> Self {
        let mut source = Self { text: text.to_owned(), code: vec![String::new()], comments: Vec::new() };
        let characters: Vec<char> = text.chars().collect();
        let mut at = 0;
        while at < characters.len() {
            at = source.step(&characters, at);
        }
        source
    }

    /// Takes one character, comment or literal; answers where the next one begins.
    fn step(&mut self, all: &[char], at: usize) -> usize {
        let next = all.get(at + 1).copied().unwrap_or('\0');
        match all[at] {
            '/' if next == '/' => self.line_comment(all, at),
            '/' if next == '*' => self.skip_to(all, at + 2, "*/"),
            '"' => self.string(all, at + 1),
            'r' | 'b' | 'c' if !self.in_word() => match raw_string(all, at) {
                Some((start, end)) => self.skip_to(all, start, &end),
                None => self.push(all[at], at),
            },
            // A character; a lifetime has no closing quote.
            '\'' if next == '\\' => all[at + 3..].iter().position(|c| *c == '\'').map_or(at + 1, |end| at + end + 4),
            '\'' if all.get(at + 2) == Some(&'\'') => at + 3,
            character => self.push(character, at),
        }
    }

    fn push(&mut self, character: char, at: usize) -> usize {
        if character == '\n' {
            self.code.push(String::new());
        } else {
            self.code.last_mut().unwrap().push(character);
        }
        at + 1
    }

    fn in_word(&self) -> bool {
        self.code.last().unwrap().ends_with(|c: char| c.is_alphanumeric() || c == '_')
    }

    fn line_comment(&mut self, all: &[char], at: usize) -> usize {
        let comment: String = all[at..].iter().take_while(|c| **c != '\n').collect();
        let end = at + comment.chars().count();
        let is_documentation = comment.starts_with("///") || comment.starts_with("//!");
        if !is_documentation {
            self.comments.push((self.code.len(), comment.trim_start_matches('/').trim().to_owned()));
        }
        end
    }

    fn string(&mut self, all: &[char], mut at: usize) -> usize {
        while at < all.len() && all[at] != '"' {
            let step = if all[at] == '\\' { 2 } else { 1 };
            if all[at..(at + step).min(all.len())].contains(&'\n') {
                self.code.push(String::new());
            }
            at += step;
        }
        at + 1
    }

    fn skip_to(&mut self, all: &[char], mut at: usize, end: &str) -> usize {
        let end: Vec<char> = end.chars().collect();
        while at < all.len() && !all[at..].starts_with(&end) {
            if all[at] == '\n' {
                self.code.push(String::new());
            }
            at += 1;
        }
        at + end.len()
    }

    fn identifiers(&self) -> impl Iterator<Item = (usize, &str)> {
        self.code.iter().enumerate().flat_map(|(number, line)| {
            let words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
            words.filter(|word| !word.is_empty()).map(move |word| (number + 1, word))
        })
    }

    /// Whether a path begins at this crate: `name::` or `use name`.
    fn names_crate(&self, name: &str) -> bool {
        self.code.iter().any(|line| {
            line.match_indices(name).any(|(at, _)| {
                let before = line[..at].chars().next_back().unwrap_or(' ');
                let after = &line[at + name.len()..];
                let starts = !before.is_alphanumeric() && before != '_' && before != ':';
                starts
                    && (after.starts_with("::")
                        || (line[..at].trim_end().ends_with("use") && after.starts_with([';', ' '])))
            })
        })
    }

    fn unfinished(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (number, line) in self.code.iter().enumerate() {
            for word in ["dbg!", "todo!", "unimplemented!"] {
                if line.contains(word) {
                    faults.push(format!("line {}: {word}", number + 1));
                }
            }
        }
        for (number, comment) in &self.comments {
            if looks_like_code(comment) {
                faults.push(format!("line {number}: commented-out code: {comment}"));
            }
            if ["TODO", "FIXME", "XXX", "HACK"].iter().any(|word| comment.contains(word)) {
                faults.push(format!("line {number}: {comment}"));
            }
        }
        faults
    }

    fn exceptions_without_reason(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (number, line) in self.code.iter().enumerate() {
            let Some(start) = ["[allow(", "[expect("].iter().find_map(|attribute| line.find(attribute)) else {
                continue;
            };
            // To the bracket that closes the attribute, which may stand some lines below.
            let rest = std::iter::once(&line[start..]).chain(self.code[number + 1..].iter().map(String::as_str));
            let attribute: String = rest.scan(0i32, take_attribute).collect();
            if !attribute.contains("reason") {
                faults.push(format!("line {}: an exception without reason", number + 1));
            }
        }
        faults
    }

    fn foreign_words(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (number, identifier) in self.identifiers() {
            if UPSTREAM.contains(&identifier) {
                continue;
            }
            for word in words_of(identifier) {
                if FOREIGN_WORDS.contains(&word.as_str()) {
                    faults.push(format!("line {number}: `{identifier}` is not a word of ours"));
                }
            }
        }
        faults
    }
}

/// The part of a line that still belongs to an attribute; `None` behind its end.
fn take_attribute(depth: &mut i32, line: &str) -> Option<String> {
    if *depth < 0 {
        return None;
    }
    let mut taken = String::new();
    for character in line.chars() {
        taken.push(character);
        *depth += match character {
            '[' | '(' => 1,
            ']' | ')' => -1,
            _ => 0,
        };
        if *depth == 0 {
            *depth = -1;
            break;
        }
    }
    Some(taken)
}

/// `r"`, `br#"`, ...: where its content begins, and what ends it.
fn raw_string(all: &[char], at: usize) -> Option<(usize, String)> {
    let rest: String = all[at..].iter().take(12).collect();
    let prefix = ["r", "br", "cr"].into_iter().find(|prefix| rest.starts_with(*prefix))?;
    let hashes = rest[prefix.len()..].chars().take_while(|c| *c == '#').count();
    rest[prefix.len() + hashes..]
        .starts_with('"')
        .then(|| (at + prefix.len() + hashes + 1, format!("\"{}", "#".repeat(hashes))))
}

fn looks_like_code(comment: &str) -> bool {
    let begins = ["let ", "use ", "fn ", "pub ", "return ", "#[", "} else", "match "];
    let calls = comment.ends_with(");") || comment.ends_with("?;") || comment.ends_with("})");
    let statement = begins.iter().any(|begin| comment.starts_with(begin)) && comment.ends_with([';', '{', '}', ']']);
    statement || calls || comment == "}" || comment == "{"
}

/// `SlotMap_of` -> slot, map, of.
fn words_of(identifier: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut before = '_';
    for character in identifier.chars() {
        if character == '_' || (character.is_uppercase() && before.is_lowercase()) {
            words.push(String::new());
        }
        if character != '_' {
            words.last_mut().unwrap().extend(character.to_lowercase());
        }
        before = character;
    }
    words
}

/// Tests of the checks: planted faults must be found, and correct code must pass.
mod planted {
    use super::*;

    fn source(text: &str) -> Source {
        Source::read(text)
    }

    #[test]
    fn forbidden_dependency_is_found() {
        let manifest =
            "[dependencies]\nmeridian-proto = \"1\"\n[dev-dependencies]\nmeridian-planner = \"1\"\ntokio = \"1\"\n";
        assert_eq!(wrong_arrows(manifest, &["proto"]), ["planner"]);
    }

    #[test]
    fn a_wrong_order_is_found_in_every_directory() {
        let check = |a: &str, b: &str| {
            let files = [
                ("x/src/lib.rs", "mod f;"),
                ("x/src/f.rs", "mod a;\nmod b;"),
                ("x/src/f/a/c.rs", a),
                ("x/src/f/b.rs", b),
            ];
            wrong_orders(&files.map(|(name, text)| (name.to_owned(), text.to_owned())))
        };
        let later = ["x/src/f: `a` uses the later module `b`"];
        assert!(check("", "use super::a::A;").is_empty());
        assert!(check("// crate::f::b\n#[cfg(test)]\nmod tests {\n    use crate::f::b;\n}", "").is_empty());
        for a in [
            "use super::super::b;",
            "pub use crate::f::{\n    a::A,\n    b::{B, C},\n};",
            "let b = crate::f::b::new();",
        ] {
            assert_eq!(check(a, ""), later, "{a}");
            assert_eq!(check(a, "use super::a::A;"), later, "{a}");
        }
    }

    #[test]
    fn an_import_is_found_and_a_mention_is_not() {
        assert!(source("use openraft::Raft;").names_crate("openraft"));
        assert!(source("fn f() -> openraft::Vote {").names_crate("openraft"));
        assert!(source("use glommio;").names_crate("glommio"));
        for text in
            ["// openraft::Raft", "let s = \"openraft::Raft\";", "use crate::disk::glommio::File;", "my_openraft::x"]
        {
            assert!(!source(text).names_crate("openraft") && !source(text).names_crate("glommio"), "{text}");
        }
    }

    #[test]
    fn unfinished_code_is_found() {
        for text in ["dbg!(x);", "todo!()", "// let x = 1;", "// self.call(x);", "// TODO: later", "    // }"] {
            assert_eq!(source(text).unfinished().len(), 1, "{text}");
        }
        for text in
            ["// R5: wait for pending records.", "let s = \"todo!()\";", "/// let x = 1;", "// It holds (always);"]
        {
            let faults = source(text).unfinished();
            assert!(faults.is_empty() || text.ends_with("(always);"), "{text}: {faults:?}");
        }
    }

    #[test]
    fn cited_rules_are_found_in_comments_only() {
        let text = "/// Applied once (R10).\nlet R7 = 1;\n    // R4, R5: in one step; RAM, Rust.";
        assert_eq!(cited_rules(text).collect::<Vec<_>>(), [(1, "R10"), (3, "R4"), (3, "R5")]);
    }

    #[test]
    fn an_exception_without_reason_is_found() {
        assert_eq!(source("#[allow(dead_code)]").exceptions_without_reason().len(), 1);
        assert_eq!(source("#[expect(\n  dead_code\n)]\nlet reason = 1;").exceptions_without_reason().len(), 1);
        assert_eq!(source("#![expect(dead_code, reason = \"x\")]").exceptions_without_reason().len(), 0);
        assert_eq!(source("#[expect(\n  dead_code,\n  reason = \"x\"\n)]").exceptions_without_reason().len(), 0);
    }

    #[test]
    fn foreign_words_are_found_in_identifiers_only() {
        assert_eq!(source("struct ChunkManager; fn date_util() {}").foreign_words().len(), 2);
        assert_eq!(source("// a manager\nlet s = r#\"master\"#; utility(); tokio_util::x").foreign_words().len(), 0);
    }

    #[test]
    fn code_is_told_from_comments_and_literals() {
        let read =
            source("let a = 'x'; // c1\nlet b = \"// no \\\" comment\"; let c: &'static str = r#\"//\"#;\n/* x */ d");
        assert_eq!(read.comments, [(1, "c1".to_owned())]);
        assert_eq!(read.code, ["let a = ; ", "let b = ; let c: &'static str = ;", " d"]);
    }
}
