//! The reference of conditions, reasons and events, from `operator/reasons.yaml`.
//!
//! Reasons are string literals in the operator. The catalog must list exactly the CamelCase literals of its production code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;

use crate::error::{Error, read_yaml};
use crate::markdown::{Page, code};

/// The modules of the operator that choose reasons.
const MODULES: [&str; 6] = ["act", "backup", "controller", "observe", "plan", "status"];
const TEST_MODULES: [&str; 6] = ["tests", "model", "fixture", "cost", "silence", "kstatus"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Catalog {
    sections: Vec<Section>,
    /// Reasons that are defined outside these modules.
    external: BTreeSet<String>,
    /// Literals that are not reasons.
    other: BTreeSet<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    title: String,
    text: String,
    reasons: BTreeMap<String, String>,
}

pub(crate) fn page(operator: &Path) -> Result<Page, Error> {
    let catalog: Catalog = read_yaml(&operator.join("reasons.yaml"))?;
    let mut literals = catalog.external.clone();
    for module in MODULES {
        scan(&operator.join("src").join(module), &mut literals)?;
    }
    check(&catalog, &literals)?;
    let mut page = Page::new("Conditions, reasons and events", "operator/reasons.yaml");
    for section in catalog.sections {
        page.block(&format!("## {}\n\n{}", section.title, section.text.trim()));
        page.table(["Reason", "Meaning"], section.reasons.into_iter().map(|(name, meaning)| [code(name), meaning]));
    }
    Ok(page)
}

fn check(catalog: &Catalog, literals: &BTreeSet<String>) -> Result<(), Error> {
    let reasons = catalog.sections.iter().flat_map(|section| section.reasons.keys());
    let listed: BTreeSet<String> = reasons.chain(&catalog.other).cloned().collect();
    let is_condition = |name: &String| catalog.sections.iter().any(|section| section.title == *name);
    let missing: Vec<String> = literals.difference(&listed).filter(|name| !is_condition(name)).cloned().collect();
    let unused: Vec<String> = listed.difference(literals).cloned().collect();
    if missing.is_empty() && unused.is_empty() { Ok(()) } else { Err(Error::StaleReasons { missing, unused }) }
}

fn scan(path: &Path, literals: &mut BTreeSet<String>) -> Result<(), Error> {
    if TEST_MODULES.iter().any(|name| path.file_stem().is_some_and(|stem| stem == *name)) {
        return Ok(());
    }
    if path.is_dir() {
        for entry in path.read_dir().map_err(Error::io(path))? {
            scan(&entry.map_err(Error::io(path))?.path(), literals)?;
        }
    } else {
        literals.extend(camel_case_literals(&std::fs::read_to_string(path).map_err(Error::io(path))?));
    }
    Ok(())
}

fn camel_case_literals(source: &str) -> BTreeSet<String> {
    let production = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let is_camel_case = |text: &&str| matches!(text.as_bytes(), [b'A'..=b'Z', b'a'..=b'z', rest @ ..] if rest.iter().all(u8::is_ascii_alphabetic));
    production.split('"').filter(is_camel_case).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_reason_makes_the_catalog_stale() {
        let catalog = "{sections: [{title: Ready, text: '', reasons: {Old: ''}}], external: [], other: [Pod]}";
        let catalog = serde_yaml::from_str(catalog).unwrap();
        let source = r#"condition("Ready", "Old", "A message", "Pod")"#;
        check(&catalog, &camel_case_literals(source)).unwrap();
        let error = check(&catalog, &camel_case_literals(&source.replace("Old", "New"))).unwrap_err();
        assert!(error.to_string().ends_with(r#"add ["New"] and remove ["Old"]"#), "{error}");
    }
}
