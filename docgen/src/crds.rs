//! The reference of the custom resources, from their OpenAPI schemas.

use quorate_operator::crd::schema;
use serde_json::Value;

use crate::markdown::{Page, code, inline};

/// Fields with a Kubernetes type, whose own fields the Kubernetes API reference describes.
const KUBERNETES_FIELDS: [&str; 6] =
    ["affinity", "conditions", "env", "resources", "tolerations", "topologySpreadConstraints"];

pub(crate) fn page() -> Page {
    let mut page = Page::new("Custom resources", "operator/src/crd");
    page.block("`kubectl explain` shows the same descriptions. See also [conditions and reasons](conditions.md).");
    for crd in [
        schema::quorate_cluster(),
        schema::quorate_user(),
        schema::quorate_operation(),
        schema::quorate_backup(),
        schema::quorate_backup_schedule(),
    ] {
        let (kind, version) = (text(&crd["spec"]["names"]["kind"]), &crd["spec"]["versions"][0]);
        let root = &version["schema"]["openAPIV3Schema"];
        page.block(&format!("## {kind}\n\n`apiVersion: {}/{}`", text(&crd["spec"]["group"]), text(&version["name"])));
        for part in ["spec", "status"] {
            let (object, mut rows) = (&root["properties"][part], Vec::new());
            collect("", object, &mut rows);
            page.block(format!("### {kind} {part}\n\n{}", inline(text(&object["description"]))).trim_end());
            page.table(["Field", "Type", "Default", "Description"], rows);
        }
    }
    page
}

fn collect(prefix: &str, object: &Value, rows: &mut Vec<[String; 4]>) {
    for (name, field) in object["properties"].as_object().into_iter().flatten() {
        let is_required = object["required"].as_array().into_iter().flatten().any(|required| required == name);
        let default = match field.get("default").filter(|default| !default.is_object() && !default.is_null()) {
            Some(default) => code(default),
            None if is_required => "required".to_owned(),
            None => String::new(),
        };
        rows.push([format!("`{prefix}{name}`"), type_name(field), default, text(&field["description"]).to_owned()]);
        if field["properties"]["s3"].is_object() && prefix != "backup." {
            let description = "The same fields as `backup.destination` of a [QuorateCluster](#quoratecluster-spec).";
            rows.push([format!("`{prefix}{name}.*`"), String::new(), String::new(), description.to_owned()]);
        } else if !KUBERNETES_FIELDS.contains(&name.as_str()) {
            collect(&format!("{prefix}{name}."), field, rows);
            collect(&format!("{prefix}{name}[]."), &field["items"], rows);
        }
    }
}

fn type_name(field: &Value) -> String {
    if let Some(values) = field["enum"].as_array() {
        return values.iter().filter(|value| !value.is_null()).map(code).collect::<Vec<_>>().join(", ");
    }
    match text(&field["type"]) {
        "array" => format!("list of {}", type_name(&field["items"])),
        "object" if field["additionalProperties"].is_object() => "map".to_owned(),
        "" if field["x-kubernetes-int-or-string"] == true => "integer or string".to_owned(),
        "" => "any".to_owned(),
        name => name.to_owned(),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
