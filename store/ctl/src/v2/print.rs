//! The output formats of the v2 commands.

use quorate_v2::json::{self, Node};

use super::client::Keys;
use crate::go::json::{Object, array, string};

/// The paths that `ls` prints.
pub(super) fn listing(node: &Node, marks_dirs: bool) -> String {
    let mut lines = if node.dir { String::new() } else { format!("{}\n", node.key) };
    for child in &node.nodes {
        let slash = if child.dir && marks_dirs { "/" } else { "" };
        let contents = if child.dir { listing(child, marks_dirs) } else { String::new() };
        lines.push_str(&format!("{}{slash}\n{contents}", child.key));
    }
    lines
}

pub(super) fn response((response, index): &Keys, format: &str) -> String {
    let json::Response { action, node, prev_node } = response;
    let value = |node: &Option<Node>| node.as_ref().and_then(|node| node.value.clone()).unwrap_or_default();
    let previous = prev_node.as_ref().map_or(String::new(), |_| format!("PrevNode.Value: {}\n", value(prev_node)));
    match format {
        "simple" if action == "delete" => previous,
        "simple" => format!("{}\n", value(node)),
        "extended" => {
            let Node { key, created_index, modified_index, ttl, .. } = node.clone().unwrap_or_default();
            let value = if action == "delete" { String::new() } else { format!("\n{}\n", value(node)) };
            format!(
                "Key: {key}\nCreated-Index: {created_index}\nModified-Index: {modified_index}\n{previous}TTL: {ttl}\nIndex: {index}\n{value}"
            )
        }
        "json" => {
            let [node, previous] = [node, prev_node].map(|node| node.as_ref().map_or("null".to_owned(), object));
            Object::new().text("action", action).always("node", node).always("prevNode", previous).finish() + "\n"
        }
        _ => {
            eprintln!("Unsupported output format: {format}");
            String::new()
        }
    }
}

/// The Go client's node has other fields than the server's.
fn object(node: &Node) -> String {
    Object::new()
        .always("key", string(&node.key))
        .boolean("dir", node.dir)
        .always("value", string(node.value.as_deref().unwrap_or_default()))
        .always("nodes", if node.nodes.is_empty() { "null".to_owned() } else { array(node.nodes.iter().map(object)) })
        .always("createdIndex", node.created_index)
        .always("modifiedIndex", node.modified_index)
        .optional("expiration", node.expiration.map(|time| string(&time.to_string())))
        .number("ttl", node.ttl)
        .finish()
}
