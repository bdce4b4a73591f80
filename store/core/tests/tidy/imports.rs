//! Checks the direction of imports: the layers of the server and the operator, and the absence of cycles.

use std::collections::{BTreeMap, BTreeSet};

use super::{Source, check, expand, sources, words};

const SERVER: &str = "store/server/src/";
const OPERATOR: &str = "operator/src/";

/// The top-level modules of each crate, from the lowest layer to the highest.
const LAYERS: [(&str, &str); 2] = [
    (
        SERVER,
        "version methods sys config storage telemetry net peer state raft maintenance etcd standby api member proxy tools fuzzing",
    ),
    (
        OPERATOR,
        "reason crd kubernetes desired tls record observed plan render backup users member_client observe status act \
         telemetry controller",
    ),
];

/// The modules that each module imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

#[test]
fn each_layer_imports_only_the_layers_below_it() {
    let sources = sources();
    let mut offences = Vec::new();
    for (root, layers) in LAYERS {
        let level = |module: &str| {
            let top = module.split("::").next().unwrap();
            layers.split(' ').position(|layer| layer == top).unwrap_or_else(|| panic!("{root}{top} is in no layer"))
        };
        for (module, imported) in imports(&sources, root) {
            let own = level(&module);
            let above = imported.iter().filter(|other| level(other) > own);
            offences.extend(above.map(|other| format!("{root}: {module} imports {other}")));
        }
    }
    check("move the shared code into the lower layer", offences);
}

#[test]
fn no_modules_import_each_other_in_a_cycle() {
    let sources = sources();
    let mut offences = Vec::new();
    for root in [SERVER, OPERATOR, "bench/src/", "e2e/src/", "e2e/differential/src/"] {
        let graph = imports(&sources, root);
        assert!(graph.values().any(|imported| !imported.is_empty()), "no import was found below {root}");
        offences.extend(in_cycles(&graph).into_iter().map(|module| format!("{root}: {module}")));
    }
    check("move the shared code into a file below its users", offences);
}

#[test]
fn a_cycle_is_found_through_relative_and_grouped_imports() {
    let file = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned(), test_only: false };
    let sources = [
        file("src/a/mod.rs", ""),
        file("src/a/one.rs", "use super::super::b::Item;"),
        file("src/b.rs", "use crate::{c, a::one::Item};"),
        file("src/c.rs", ""),
    ];
    assert_eq!(in_cycles(&imports(&sources, "src/")), ["a::one", "b"]);
}

/// The modules that import themselves, directly or indirectly.
fn in_cycles(graph: &Graph) -> Vec<&str> {
    let reaches_itself = |module: &&String| {
        let (mut reached, mut next) = (BTreeSet::new(), vec![*module]);
        while let Some(one) = next.pop() {
            next.extend(graph[one].iter().filter(|imported| reached.insert(*imported)));
        }
        reached.contains(module)
    };
    graph.keys().filter(reaches_itself).map(String::as_str).collect()
}

/// The imports of the production code of a library. A module's ancestors are left out, because they re-export their other
/// children. `compat` is left out, because it only holds the former paths of items.
fn imports(sources: &[Source], root: &str) -> Graph {
    let code_of = |source: &Source| {
        let path = source.path.strip_prefix(root)?.strip_suffix(".rs")?;
        let is_module = !["lib", "main", "compat"].contains(&path) && !path.starts_with("bin/") && !source.is_test();
        is_module.then(|| (path.trim_end_matches("/mod").replace('/', "::"), source.code()))
    };
    let modules: BTreeMap<String, String> = sources.iter().filter_map(code_of).collect();
    let is_within = |path: &str, module: &str| format!("{path}::").starts_with(&format!("{module}::"));
    let imported_by = |(module, code): (&String, &String)| {
        let mut paths = Vec::new();
        for (word, base) in [("crate::", ""), ("super::", module), ("self::", module)] {
            for start in words(code, word).filter(|start| !code[..*start].ends_with("::")) {
                expand(base, &code[start..], &mut paths);
            }
        }
        // The last match is the innermost module.
        let paths = paths.iter().map(|path| resolve(path));
        let imported = paths.filter_map(|path| modules.keys().rfind(|other| is_within(&path, other)));
        (module.clone(), imported.filter(|other| !is_within(module, other)).cloned().collect())
    };
    modules.iter().map(imported_by).collect()
}

/// Resolves `crate`, `self` and `super` in a path.
fn resolve(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split("::") {
        match name {
            "crate" | "self" => {}
            "super" => names.truncate(names.len().saturating_sub(1)),
            name => names.push(name),
        }
    }
    names.join("::")
}
