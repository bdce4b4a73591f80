//! Deserializers for fields that have several spellings. Each yields one form, so that the spelling changes no template hash.

use schemars::{Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::pods::QuantityText;
use super::quantity;

/// A quantity or a number, as text.
pub(super) fn quantity<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(QuantityText::deserialize(deserializer)?.0)
}

pub(super) fn optional_quantity<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<QuantityText>::deserialize(deserializer)?.map(|text| text.0))
}

/// A quantity or an integer, in bytes. The range is checked by `desired`.
pub(super) fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let text = quantity(deserializer)?;
    text.parse().or_else(|_| quantity::bytes(&text)).map_err(D::Error::custom)
}

/// A list of object names, each as `NAME` or `{name: NAME}`.
pub(super) fn names<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a name, or an object with the field name")]
    enum Name {
        Plain(String),
        Reference { name: String },
    }
    let all = Vec::<Name>::deserialize(deserializer)?.into_iter();
    Ok(all.map(|(Name::Plain(name) | Name::Reference { name })| name).collect())
}

/// A structural schema has no unions, so the items have no type. Each constraint applies to values of its own type.
pub(super) fn names_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array", "maxItems": 16,
        "items": {"x-kubernetes-preserve-unknown-fields": true, "minLength": 1, "maxLength": 253, "required": ["name"]},
    })
}
