//! Checks the source tree: dependencies between crates and between modules, heads and lengths of
//! files, and paths in documents.
//!
//! The tests need nothing but the source tree, and leave out what the compiler and clippy check.
//! Limits may only get smaller. Law: each test lists all offending files at once.
//!
//! Worked example: a file of 801 lines fails `files_are_short` with its path and its length.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The packages of the workspace that each package may name in its manifest, dev-dependencies
/// included.
const EDGES: &[(&str, &str)] = &[
    // Only the tests of `core` use the model.
    ("core", "model"),
    // The tests of `storage` and `net` turn on a feature of their own package.
    ("storage", "core storage"),
    ("storage/archive", "core"),
    ("storage/bolt", ""),
    ("storage/etcdfile", "bolt"),
    // Tests that cannot run on a machine report that through `storage`.
    ("net", "core net storage"),
    // Tests take certificates, folders and mock servers from the harness in `jepsen`.
    ("net/tls", "core jepsen net storage"),
    // Tests import the databases of recorded logs.
    ("net/etcd-peer", "core etcdfile jepsen member net storage"),
    ("net/client", "core net tls"),
    ("net/http", "core"),
    ("server/fault-relay", "core net"),
    ("server/kubernetes-yaml", ""),
    ("server/member", "archive bolt etcd-peer core etcdfile net storage tls"),
    ("server/settings", "archive core http jepsen member net storage tls"),
    ("server/telemetry", "core member net settings storage tls"),
    // The next three packages do not depend on each other, so they build in parallel.
    (
        "server/datadir",
        "archive bolt client core etcdfile http jepsen member net settings storage tls",
    ),
    ("server/takeover", "etcd-peer client core etcdfile http member net settings storage tls"),
    (
        "server/http-api",
        "archive core http kubernetes-yaml member net settings storage telemetry tls",
    ),
    (
        "server/host",
        "archive etcd-peer client core http member net http-api datadir settings storage takeover telemetry tls",
    ),
    (
        "server/cli",
        "archive bolt etcd-peer client core etcdfile host http kubernetes-yaml member net http-api datadir settings storage telemetry tls",
    ),
    (
        "server",
        "archive etcd-peer cli client core etcdfile fault-relay host jepsen member net settings storage telemetry tls",
    ),
    ("sim", "archive etcd-peer core etcdfile member model net report sim-common storage"),
    ("sim/common", "core storage"),
    ("sim/host", "archive core host member net settings sim-common storage tls"),
    (
        "sim/kit",
        "client core fault-relay host member net report server sim-common sim-host storage",
    ),
    ("sim/madsim", "archive core host member net settings sim sim-host storage"),
    ("sim/model", "core"),
    ("sim/planted", ""),
    ("sim/report", ""),
    (
        "fuzz",
        "archive bolt etcd-peer core etcdfile kubernetes-yaml member model net datadir sim storage tls",
    ),
    // Its tests run the corpus.
    ("fuzz/run", "core fuzz storage"),
    ("jepsen", "core net report"),
    ("benches", "core jepsen member net storage"),
];

const MANUAL_WORDS_MAX: usize = 25_000;
const FOLDER_ENTRIES_MAX: usize = 18;
const FILE_LINES_MAX: usize = 800;
const FUNCTION_LINES_MAX: usize = 70;
const FILE_BYTES_MAX: usize = 256 << 10;
const UNTYPED_RESULTS_MAX: usize = 194;

fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().expect("the package lies in the workspace").to_owned()
}

/// Every file of the source tree, by its path from the root.
fn files() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut folders = vec![root()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the tree can be listed") {
            let path = entry.expect("the tree can be listed").path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            // In a worktree of git, `.git` is a file.
            if path.is_dir() || name == ".git" {
                if !is_foreign(&name) {
                    folders.push(path);
                }
                continue;
            }
            let from_root = path.strip_prefix(root()).expect("it was found below the root");
            found.insert(from_root.to_string_lossy().into_owned());
        }
    }
    found
}

/// Folders that git does not track.
fn is_foreign(name: &str) -> bool {
    let exact = [".git", "venv", "node_modules", "__pycache__", "corpus", "artifacts"];
    exact.contains(&name) || name.starts_with("target") || name.ends_with(".etcd")
}

/// The names and the texts of the files with this ending.
fn texts(ending: &str) -> Vec<(String, String)> {
    let read = |name: &str| fs::read_to_string(root().join(name)).expect(name);
    let names = files().into_iter().filter(|name| name.ends_with(ending));
    names.map(|name| (name.clone(), read(&name))).collect()
}

fn sources() -> Vec<(String, String)> {
    texts(".rs")
}

fn assert_none(what: &str, offenders: impl IntoIterator<Item = String>) {
    let offenders = Vec::from_iter(offenders);
    assert!(offenders.is_empty(), "{what}:\n{}", offenders.join("\n"));
}

fn assert_at_most(what: &str, max: usize, unit: &str, all: impl Iterator<Item = (String, usize)>) {
    let over = all.filter(|(_, size)| *size > max);
    assert_none(what, over.map(|(name, size)| format!("{name}: {size} {unit}, at most {max}")));
}

#[test]
fn crates_have_only_their_allowed_dependencies() {
    let mut offenders = Vec::new();
    for (package, allowed) in EDGES {
        let manifest = fs::read_to_string(root().join(package).join("Cargo.toml"));
        let manifest = manifest.unwrap_or_else(|cause| panic!("{package}/Cargo.toml: {cause}"));
        for edge in edges(&manifest) {
            if !allowed.split(' ').any(|name| name == edge) {
                offenders.push(format!("{package} names {edge}"));
            }
        }
    }
    assert_none("edges that the architecture does not have", offenders);
}

/// The packages of the workspace that a manifest depends on, in any of its sections.
fn edges(manifest: &str) -> BTreeSet<String> {
    let mut in_dependencies = false;
    let mut edges = BTreeSet::new();
    for line in manifest.lines().map(str::trim) {
        if line.starts_with('[') {
            in_dependencies = line.contains("dependencies");
            // `[dependencies.holdfast-x]` is a dependency in the form of a section.
            let section = line.trim_matches(['[', ']']).rsplit('.').next().unwrap_or_default();
            edges.extend(section.strip_prefix("holdfast-").map(str::to_owned));
            continue;
        }
        let name = line.split(['.', '=', ' ']).next().unwrap_or_default();
        if let Some(name) = name.strip_prefix("holdfast-").filter(|_| in_dependencies) {
            edges.insert(name.to_owned());
        }
    }
    edges
}

/// An import cycle forces a reader of one of its modules to read all of them.
#[test]
fn modules_do_not_import_each_other_in_a_circle() {
    let sources = sources();
    let circles = EDGES.iter().filter_map(|(package, _)| {
        let circle = circle(module_imports(package, &sources))?;
        Some(format!("{package}: {}", circle.join(" imports ")))
    });
    assert_none("modules that import each other in a circle", circles);
}

#[test]
fn a_circle_is_found_among_other_modules() {
    let imports = |of: &[(&str, &[&str])]| {
        let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        of.iter().map(|(module, used)| (module.to_string(), owned(used))).collect()
    };
    let straight = imports(&[("a", &["b", "c"]), ("b", &["c"]), ("c", &[])]);
    assert_eq!(circle(straight), None);
    let circular = imports(&[("a", &["b"]), ("b", &["c", "d"]), ("c", &[]), ("d", &["b"])]);
    assert_eq!(circle(circular), Some(["b", "d", "b"].map(str::to_owned).to_vec()));
}

type ModuleImports = BTreeMap<String, BTreeSet<String>>;

/// For each top-level module of a package, the names that its non-test code uses after `crate::`.
fn module_imports(package: &str, sources: &[(String, String)]) -> ModuleImports {
    let folder = format!("{package}/src/");
    let tests: Vec<String> =
        sources.iter().flat_map(|(name, text)| test_modules(name, text)).collect();
    let mut imports = ModuleImports::new();
    for (name, text) in sources {
        let Some(path) = name.strip_prefix(&folder) else { continue };
        let path = path.trim_end_matches(".rs");
        let is_test = |tests: &String| Path::new(name).with_extension("").starts_with(tests);
        if ["lib", "main"].contains(&path) || path.starts_with("bin/") || tests.iter().any(is_test)
        {
            continue;
        }
        let module = module_of(path.split('/'));
        let code = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        let names = lines.flat_map(|line| line.split("crate::").skip(1));
        let paths = names.filter_map(|rest| {
            rest.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)).next()
        });
        let others = paths.map(|path| module_of(path.split("::"))).filter(|name| *name != module);
        imports.entry(module.clone()).or_default().extend(others);
    }
    imports
}

/// The top-level module of a path. Each file of `fencing` counts as its own module, because some
/// lie below Raft and some above it.
fn module_of<'a>(mut path: impl Iterator<Item = &'a str>) -> String {
    match (path.next().unwrap_or_default(), path.next()) {
        ("fencing", Some(file)) if file.starts_with(char::is_lowercase) => {
            format!("fencing::{file}")
        }
        (top, _) => top.to_owned(),
    }
}

/// The paths, without `.rs`, of the modules that a file declares for tests only.
fn test_modules(name: &str, text: &str) -> Vec<String> {
    let folder = name.trim_end_matches(".rs").trim_end_matches("/lib");
    let declared = text.split("#[cfg(test)]\n").skip(1).filter_map(|rest| {
        let (line, _) = rest.split_once('\n')?;
        line.strip_suffix(';')?.rsplit_once("mod ")
    });
    declared.map(|(_, module)| format!("{folder}/{module}")).collect()
}

/// Returns an import cycle, if there is one.
fn circle(mut imports: ModuleImports) -> Option<Vec<String>> {
    // Removes the modules that import no remaining module. Each one that is left then leads to a cycle.
    while let Some(end) = imports
        .iter()
        .find(|(_, used)| !used.iter().any(|module| imports.contains_key(module)))
        .map(|(module, _)| module.clone())
    {
        imports.remove(&end);
    }
    let mut way = vec![imports.keys().next()?.clone()];
    loop {
        let next =
            imports[&way[way.len() - 1]].iter().find(|module| imports.contains_key(*module))?;
        let start = way.iter().position(|module| module == next);
        way.push(next.clone());
        if let Some(start) = start {
            return Some(way.split_off(start));
        }
    }
}

#[test]
fn the_server_of_cargo_run_has_no_test_features() {
    let arguments = ["tree", "--offline", "--edges=normal", "--prefix=none", "--format={p} {f}"];
    let tree = Command::new(env!("CARGO")).args(arguments).current_dir(root()).output();
    let tree = tree.expect("cargo runs");
    let packages = String::from_utf8_lossy(&tree.stdout);
    assert!(packages.contains("holdfast-server"), "{}", String::from_utf8_lossy(&tree.stderr));
    let is_for_tests = |line: &&str| line.contains("test-aids") || line.contains("test-util");
    let offenders = packages.lines().filter(is_for_tests).map(String::from);
    assert_none("features for tests in the default members", offenders);
}

#[test]
fn every_package_is_in_the_table_of_allowed_dependencies() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the workspace's manifest");
    let members = manifest.split_once("members = [").and_then(|(_, rest)| rest.split_once(']'));
    let (members, _) = members.expect("the workspace lists its members");
    let members: BTreeSet<&str> = members.split('"').skip(1).step_by(2).collect();
    let rows: BTreeSet<&str> = EDGES.iter().map(|(package, _)| *package).collect();
    assert_eq!(members, rows);
}

/// A folder's listing should give an overview of its code. `foo.rs` and `foo/` count as one entry.
#[test]
fn folders_are_few_and_small() {
    let mut entries: BTreeMap<PathBuf, BTreeSet<PathBuf>> = BTreeMap::new();
    for name in files() {
        for path in Path::new(name.trim_end_matches(".rs")).ancestors() {
            let Some(folder) = path.parent().filter(|folder| *folder != Path::new("")) else {
                break;
            };
            entries.entry(folder.to_owned()).or_default().insert(path.to_owned());
        }
    }
    let top = entries.keys().filter_map(|folder| folder.to_str());
    let top: Vec<&str> = top.filter(|name| !name.contains('/') && !name.starts_with('.')).collect();
    assert_eq!(top.join(" "), "benches core docs fuzz jepsen net server sim storage");
    // Users link to the manual's pages, so these cannot move. `the_manual_is_short` limits them.
    entries.remove(Path::new("docs"));
    let large = entries.iter().filter(|(_, inside)| inside.len() > FOLDER_ENTRIES_MAX);
    assert_none("folders that need subfolders", large.map(|(it, _)| it.display().to_string()));
}

#[test]
fn files_begin_with_a_head_comment() {
    let without = sources().into_iter().filter(|(_, text)| !text.starts_with("//!"));
    let without = without.map(|(name, _)| name);
    assert_none("files that do not open with `//!`, what they are and leave out", without);
}

#[test]
fn files_are_short() {
    let lengths = sources().into_iter().map(|(name, text)| (name, text.lines().count()));
    assert_at_most("files that hold more than one noun", FILE_LINES_MAX, "lines", lengths);
}

/// git keeps every committed file for ever, even one that was downloaded by mistake.
#[test]
fn files_are_small() {
    let bytes = |name: &str| fs::metadata(root().join(name)).expect("it was found").len() as usize;
    let sizes = files().into_iter().map(|name| (name.clone(), bytes(&name)));
    assert_at_most("files that are not written by hand", FILE_BYTES_MAX, "bytes", sizes);
}

#[test]
fn functions_are_short() {
    let lengths = sources().into_iter().flat_map(|(name, text)| function_lengths(&name, &text));
    assert_at_most("functions that do more than one thing", FUNCTION_LINES_MAX, "lines", lengths);
}

/// The place and the length of each function. Relies on rustfmt: a body ends at the indentation of
/// its `fn`.
fn function_lengths(name: &str, text: &str) -> Vec<(String, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut lengths = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let code = line.trim_start();
        if code.starts_with("//") || !starts_function(code) {
            continue;
        }
        let signature_end = lines[at..].iter().find(|line| line.ends_with(['{', '}', ';']));
        if signature_end.is_some_and(|line| line.ends_with(';')) {
            continue; // a trait's method without a body
        }
        let indent = &line[..line.len() - code.len()];
        let end = format!("{indent}}}");
        let length = lines[at..].iter().position(|line| *line == end).unwrap_or(0);
        lengths.push((format!("{name}:{}", at + 1), length));
    }
    lengths
}

fn starts_function(code: &str) -> bool {
    let mut words = code.split_whitespace();
    let is_modifier = |word: &str| {
        ["pub", "const", "async", "unsafe"].contains(&word)
            || word.starts_with("pub(")
            || word.starts_with("crate::")
    };
    words.find(|word| !is_modifier(word)).is_some_and(|word| word == "fn")
        && !code.ends_with(';')
        && !code.ends_with('}')
}

/// The product's code without its tests. Leaves out the simulators and the harness, which read
/// messages as an operator does.
fn product_sources() -> Vec<(String, String)> {
    let is_product = |name: &str| {
        ["core/", "storage/", "net/", "server/"].iter().any(|top| name.starts_with(top))
            && !["/tests/", "tests.rs"].iter().any(|part| name.contains(part))
    };
    let sources = sources().into_iter().filter(|(name, _)| is_product(name));
    let code = |text: &str| text.split("#[cfg(test)]\nmod tests {").next().map(str::to_owned);
    sources.map(|(name, text)| (name, code(&text).unwrap_or_default())).collect()
}

/// A reworded message must not change what happens to a member's files.
#[test]
fn no_decision_depends_on_the_text_of_an_error() {
    let texts = ["cause", ".what", "why", "error", "error.to_string()", "fault.to_string()"];
    let searches = ["contains(", "starts_with(", "ends_with(", "find(", "split_once(", "strip_"];
    // These files read the errors of other processes, which gRPC and etcd distinguish only by their texts.
    let readers = ["client/src/link.rs", "ctl/commands/maintenance.rs", "compare/hash_calls.rs"];
    let mut offenders = Vec::new();
    let mut sources = product_sources();
    sources.retain(|(name, _)| !readers.iter().any(|reader| name.ends_with(reader)));
    for (name, code) in sources {
        let code: String = code.split_whitespace().collect();
        let searched = texts.iter().flat_map(|text| searches.map(|how| format!("{text}.{how}")));
        let compared = ["fault.what", "fault.cause"]
            .iter()
            .flat_map(|text| [format!("{text}=="), format!("{text}!="), format!("named(&{text}")]);
        let found = searched.chain(compared).filter(|search| code.contains(search));
        offenders.extend(found.map(|search| format!("{name}: {search}")));
    }
    assert_none("searches in the text of an error; give the error a kind", offenders);
}

/// An error that is only a text has lost its kind, so no caller can decide by it.
#[test]
fn few_results_have_a_text_as_their_error() {
    let is_untyped = |line: &&str| {
        line.split_once("Result<").is_some_and(|(_, rest)| rest.contains(", String>"))
    };
    let sources = product_sources();
    let lines = sources.iter().flat_map(|(_, code)| code.lines()).filter(is_untyped).count();
    assert!(
        lines <= UNTYPED_RESULTS_MAX,
        "{lines} lines have `Result<_, String>`: return a `Cause`"
    );
}

/// The `what` of a fault is the message of the member's last log line.
#[test]
fn fault_messages_are_constant_and_begin_with_cannot() {
    let mut offenders = Vec::new();
    for (name, code) in product_sources() {
        let constructors = ["Fault::new(", "Fault::of(", "Fault::disk(", "Fault::system("];
        for arguments in constructors.iter().flat_map(|call| code.split(call).skip(1)) {
            let mut arguments = arguments.split(',').map(str::trim);
            let what = arguments.find(|it| !it.starts_with("FaultKind")).unwrap_or_default();
            if what.starts_with("format!")
                || what.starts_with('"') && !what.starts_with("\"cannot ")
            {
                offenders.push(format!("{name}: {what}"));
            }
        }
    }
    assert_none("messages that vary, or do not begin with \"cannot\"", offenders);
}

/// Only the library in `server` has documentation tests. The other manifests switch them off,
/// because building them takes half a minute.
#[test]
fn crates_without_documentation_tests_have_no_examples_in_comments() {
    let mut offenders = Vec::new();
    let is_tested = |name: &str| name.starts_with("server/src/") && !name.ends_with("/main.rs");
    for (name, text) in sources().into_iter().filter(|(name, _)| !is_tested(name)) {
        let fences = text.lines().enumerate().filter_map(|(at, line)| {
            let comment = line.trim().strip_prefix("//")?.trim_start_matches(['/', '!']);
            comment.trim().strip_prefix("```").map(|language| (at + 1, language))
        });
        let run = fences.step_by(2).filter(|(_, language)| !["text", "sh"].contains(language));
        offenders.extend(run.map(|(line, _)| format!("{name}:{line}")));
    }
    assert_none("examples that would never run; say `text`, or make them a test", offenders);
}

/// The manifests build no tests for programs, because these only call their libraries.
#[test]
fn programs_have_no_tests_of_their_own() {
    let is_program = |name: &str| name.ends_with("src/main.rs") || name.contains("/src/bin/");
    let tested = sources().into_iter().filter(|(name, text)| {
        is_program(name) && text.lines().any(|line| line.trim() == "#[test]")
    });
    let offenders = tested.map(|(name, _)| name);
    assert_none("tests that would never run; move them into the library", offenders);
}

#[test]
fn paths_in_documents_exist() {
    let mut offenders = Vec::new();
    for (name, text) in texts(".md") {
        let path = root().join(&name);
        let folder = path.parent().expect("a file lies in a folder");
        for link in links(&text) {
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if file.is_empty() { path.clone() } else { folder.join(file) };
            if !target.exists() || !anchor.is_empty() && !has_heading(&target, anchor) {
                offenders.push(format!("{name} links to {link}"));
            }
        }
        for mention in mentions(&text) {
            if !root().join(&mention).exists() {
                offenders.push(format!("{name} mentions {mention}"));
            }
        }
    }
    assert_none("documents that name what is not there", offenders);
}

fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = fs::read_to_string(page).unwrap_or_default().to_lowercase();
    let mut headings =
        text.lines().filter_map(|line| Some(line.strip_prefix('#')?.split_once(' ')?.1));
    let is_left_out = |c: char| !c.is_alphanumeric() && !" -_".contains(c);
    headings.any(|heading| heading.replace(is_left_out, "").replace(' ', "-") == anchor)
}

/// The names and the texts of the manual's pages.
fn manual() -> impl Iterator<Item = (String, String)> {
    texts(".md").into_iter().filter(|(name, _)| name == "README.md" || name.starts_with("docs/"))
}

/// The table of flags does not count, because it is a reference that nobody reads through.
#[test]
fn the_manual_is_short() {
    let pages = manual().filter(|(name, _)| name != "docs/CONFIGURATION.md");
    let words: usize = pages.map(|(_, text)| text.split_whitespace().count()).sum();
    assert!(words <= MANUAL_WORDS_MAX, "{words} words: move corners into error messages");
}

/// Cargo compiles the examples' source files. Their head comments are not part of the examples.
#[test]
fn each_example_in_the_manual_is_a_whole_source_file() {
    let is_head = |line: &&str| {
        line.is_empty() || line.starts_with("//!") || line.starts_with("#[should_panic")
    };
    let (sources, mut examples) = (sources(), 0);
    for (name, page) in manual() {
        for code in page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()) {
            let is_it = |text: &str| text.lines().skip_while(is_head).eq(code.lines());
            let is_found = sources.iter().any(|(_, text)| is_it(text));
            assert!(is_found, "no file has this of {name}:\n{code}");
            examples += 1;
        }
    }
    assert!(examples >= 3, "{examples}");
}

#[test]
fn tests_that_a_document_names_exist() {
    let folder = root().join("server/tests");
    let table = fs::read_to_string(folder.join("README.md")).expect("the table of bad input");
    let quoted = table.split('`').skip(1).step_by(2);
    let named: Vec<(&str, &str)> = quoted.filter_map(|word| word.rsplit_once("::")).collect();
    assert!(named.len() >= 18, "the table names its tests: {named:?}");
    let missing = named.into_iter().filter(|(module, test)| {
        let file = format!("process/{}.rs", module.replace("::", "/"));
        let text = fs::read_to_string(folder.join(file));
        !text.is_ok_and(|text| text.contains(&format!("fn {test}()")))
    });
    let missing = missing.map(|(module, test)| format!("{module}::{test}"));
    assert_none("tests that are named and not there", missing);
}

/// Targets of links within the repository.
fn links(text: &str) -> Vec<String> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let local = |target: &&str| !target.is_empty() && !target.contains("://");
    targets.filter(local).map(str::to_owned).collect()
}

/// Words in backquotes that are paths from the root.
fn mentions(text: &str) -> Vec<String> {
    let quoted = text.lines().flat_map(|line| line.split('`').skip(1).step_by(2));
    let words = quoted.flat_map(str::split_whitespace);
    let paths = words.filter(|word| {
        let top = word.split('/').next().unwrap_or_default();
        let known = EDGES.iter().any(|(package, _)| *package == top);
        let known = known || [".ci", ".github", ".cargo"].contains(&top);
        known && word.contains('/') && !word.contains(['<', '*', '{', '$', ':', '('])
    });
    paths.map(str::to_owned).collect()
}

#[test]
fn no_file_contains_a_path_of_a_developers_machine() {
    let machines = [concat!("/ho", "me/"), concat!("/ro", "ot/"), concat!("/Us", "ers/")];
    let work = concat!("/wo", "rk/");
    let mut offenders = Vec::new();
    for name in files() {
        let Ok(text) = fs::read_to_string(root().join(&name)) else { continue };
        for (at, line) in text.lines().enumerate() {
            let named = machines.iter().chain([&work]).any(|machine| {
                // A folder of that name inside of a longer path does not count.
                line.match_indices(machine).any(|(start, _)| {
                    !line[..start].ends_with(|before: char| before.is_alphanumeric())
                })
            });
            if named {
                offenders.push(format!("{name}:{}", at + 1));
            }
        }
    }
    assert_none("paths of somebody's machine", offenders);
}
