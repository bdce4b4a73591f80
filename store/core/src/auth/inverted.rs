//! etcd's permission check for a range whose end is before its start. Such a range has no keys, but it decides whether the other
//! operations of its transaction are applied, so a member of a mixed cluster must reach etcd's result.
//!
//! etcd keeps a user's permissions in a red-black tree, and its search for such a range may end early. The result therefore depends on the
//! shape of the tree, which is rebuilt here by the textbook's insertion (Cormen et al., 13.3).

use bytes::Bytes;
use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};

use super::Auth;
use super::ranges::end;

type Tree = Option<Box<Node>>;

struct Node {
    start: Bytes,
    /// `None` for no end.
    end: Option<Bytes>,
    is_red: bool,
    children: [Tree; 2],
}

impl Auth {
    /// Whether etcd denies this user a transaction for one of its inverted ranges. From 3.7 on, its tree orders equal starts by their ends.
    pub(crate) fn etcd_denies_inverted_range(&self, user: &str, txn: &pb::TxnRequest, orders_ends: bool) -> bool {
        let denies = |access: Type, key: &Bytes, range_end: &Bytes| {
            let is_inverted = !matches!(range_end[..], [] | [0]) && range_end < key;
            is_inverted && !self.is_root(user) && !finds(&self.tree(user, access, orders_ends), key, range_end)
        };
        let denies_op = |op: &pb::RequestOp| match &op.request {
            Some(Op::RequestRange(range)) => denies(Type::Read, &range.key, &range.range_end),
            Some(Op::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv })) => {
                denies(Type::Write, key, range_end) || (*prev_kv && denies(Type::Read, key, range_end))
            }
            Some(Op::RequestTxn(nested)) => self.etcd_denies_inverted_range(user, nested, orders_ends),
            Some(Op::RequestPut(_)) | None => false,
        };
        txn.compare.iter().any(|compare| denies(Type::Read, &compare.key, &compare.range_end))
            || txn.success.iter().chain(&txn.failure).any(denies_op)
    }

    fn tree(&self, user: &str, access: Type, orders_ends: bool) -> Tree {
        let roles = self.users.get(user).into_iter().flat_map(|user| &user.roles);
        let granted = roles.filter_map(|role| self.roles.get(role)).flatten();
        let allowed = granted.filter(|one| [access, Type::Readwrite].map(i32::from).contains(&one.perm_type));
        allowed.fold(None, |tree, one| {
            let (start, end) = (one.key.clone(), end(&one.key, &one.range_end));
            let mut root =
                insert(tree, Box::new(Node { start, end, is_red: true, children: [None, None] }), orders_ends);
            root.is_red = false;
            Some(root)
        })
    }
}

fn finds(tree: &Tree, key: &Bytes, range_end: &Bytes) -> bool {
    let Some(node) = tree else { return false };
    if *key < node.start {
        return finds(&node.children[0], key, range_end);
    }
    node.end.as_ref().is_none_or(|end| key < end)
        || (node.start < *range_end && node.children.iter().any(|child| finds(child, key, range_end)))
}

fn is_red(tree: &Tree) -> bool {
    tree.as_ref().is_some_and(|node| node.is_red)
}

fn insert(tree: Tree, new: Box<Node>, orders_ends: bool) -> Box<Node> {
    let Some(mut node) = tree else { return new };
    let order = |node: &Node| (node.start.clone(), orders_ends.then(|| (node.end.is_none(), node.end.clone())));
    let side = usize::from(order(&new) >= order(&node));
    let mut child = insert(node.children[side].take(), new, orders_ends);
    let red_side = child.children.iter().position(is_red).filter(|_| child.is_red);
    match (red_side, node.children[1 - side].as_mut().filter(|uncle| uncle.is_red)) {
        (None, _) => {}
        (Some(_), Some(uncle)) => (uncle.is_red, child.is_red, node.is_red) = (false, false, true),
        (Some(red_side), None) => {
            node.children[side] = Some(if red_side == side { child } else { raise(child, red_side) });
            node.is_red = true;
            let mut top = raise(node, side);
            top.is_red = false;
            return top;
        }
    }
    node.children[side] = Some(child);
    node
}

/// Rotates the child on this side into the node's place.
fn raise(mut node: Box<Node>, side: usize) -> Box<Node> {
    let Some(mut child) = node.children[side].take() else { return node };
    node.children[side] = child.children[1 - side].take();
    child.children[1 - side] = Some(node);
    child
}
