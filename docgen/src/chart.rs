//! The reference of the Helm chart: descriptions from its schema, defaults from its values.

use std::path::Path;

use serde_json::Value;

use crate::error::{Error, read_yaml};
use crate::markdown::{Page, code};

pub(crate) fn page(chart: &Path) -> Result<Page, Error> {
    let mut rows = Vec::new();
    collect("", &read_yaml(&chart.join("values.schema.json"))?, &read_yaml(&chart.join("values.yaml"))?, &mut rows)?;
    let mut page = Page::new("Helm chart values", "charts/quorate-operator");
    page.block(
        "Helm rejects unknown values and values of the wrong type. See [Install](../install.md) for the commands.",
    );
    page.table(["Value", "Default", "Description"], rows);
    Ok(page)
}

fn collect(prefix: &str, schema: &Value, defaults: &Value, rows: &mut Vec<[String; 3]>) -> Result<(), Error> {
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{prefix}{name}");
        if property["properties"].is_object() {
            collect(&format!("{path}."), property, &defaults[name], rows)?;
            continue;
        }
        let Some(description) = property["description"].as_str() else { return Err(Error::UndescribedValue(path)) };
        rows.push([code(path), defaults.get(name).map(code).unwrap_or_default(), description.to_owned()]);
    }
    Ok(())
}
