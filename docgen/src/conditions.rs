//! The reference of conditions, reasons and events, from `operator/reasons.yaml`.
//!
//! The catalog must list exactly the variants of the operator's reason enums.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;

use crate::error::{Error, read_yaml};
use crate::markdown::{Page, code};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Catalog {
    sections: Vec<Section>,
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
    check(&catalog, &quorate_operator::reason::names())?;
    let mut page = Page::new("Conditions, reasons and events", "operator/reasons.yaml");
    for section in catalog.sections {
        page.block(&format!("## {}\n\n{}", section.title, section.text.trim()));
        page.table(["Reason", "Meaning"], section.reasons.into_iter().map(|(name, meaning)| [code(name), meaning]));
    }
    Ok(page)
}

fn check(catalog: &Catalog, names: &BTreeSet<&str>) -> Result<(), Error> {
    let listed: BTreeSet<&str> =
        catalog.sections.iter().flat_map(|section| section.reasons.keys()).map(String::as_str).collect();
    let missing: Vec<String> = names.difference(&listed).map(|name| (*name).to_owned()).collect();
    let unused: Vec<String> = listed.difference(names).map(|name| (*name).to_owned()).collect();
    if missing.is_empty() && unused.is_empty() { Ok(()) } else { Err(Error::StaleReasons { missing, unused }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_reason_makes_the_catalog_stale() {
        let catalog = serde_yaml::from_str("{sections: [{title: Ready, text: '', reasons: {Old: ''}}]}").unwrap();
        check(&catalog, &BTreeSet::from(["Old"])).unwrap();
        let error = check(&catalog, &BTreeSet::from(["New"])).unwrap_err();
        assert!(error.to_string().ends_with(r#"add ["New"] and remove ["Old"]"#), "{error}");
    }
}
