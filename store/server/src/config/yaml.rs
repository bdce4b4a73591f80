//! Parses YAML as etcd's parser does: UTF-8 or UTF-16, only the first document, merge keys, and the last of two equal keys.

use std::fmt;

use serde::de::{self, Deserialize, EnumAccess, IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde_yaml::{Deserializer, Error, Mapping, Value};

/// The top-level mapping of a file; empty if the file is.
pub(super) fn parse(bytes: &[u8]) -> Result<Mapping, Error> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    let text =
        text.ok_or_else(|| <Error as de::Error>::custom("it is neither UTF-8 nor UTF-16 with a byte order mark"))?;
    let Node(top) = Deserializer::from_str(&text).next().map_or(Ok(Node(Value::Null)), Node::deserialize)?;
    serde_yaml::from_value::<Option<Mapping>>(top).map(Option::unwrap_or_default)
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (units, []) = bytes.as_chunks() else { return None };
    char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok).collect()
}

/// A `Value` whose mappings may repeat a key.
struct Node(Value);

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: de::Deserializer<'de>>(deserializer: D) -> Result<Node, D::Error> {
        deserializer.deserialize_any(NodeVisitor).map(Node)
    }
}

struct NodeVisitor;

macro_rules! scalars {
    ($($method:ident: $type:ty),+) => {
        $(fn $method<E>(self, value: $type) -> Result<Value, E> {
            Ok(value.into())
        })+
    };
}

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a YAML value")
    }

    scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    /// etcd ignores an unknown tag.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        Ok(tagged.variant::<IgnoredAny>()?.1.newtype_variant::<Node>()?.0)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element::<Node>().transpose()).map(|item| Ok(item?.0)).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut mapping = Mapping::new();
        while let Some((Node(key), Node(value))) = entries.next_entry()? {
            if key != "<<" {
                mapping.insert(key, value);
                continue;
            }
            // In etcd a merge replaces the keys before it, and the first mapping of a list wins.
            let sources = if let Value::Sequence(sources) = value { sources } else { vec![value] };
            for source in sources.into_iter().rev() {
                let Value::Mapping(source) = source else {
                    return Err(de::Error::custom("`<<` needs a mapping or a list of mappings"));
                };
                mapping.extend(source);
            }
        }
        Ok(Value::Mapping(mapping))
    }
}
