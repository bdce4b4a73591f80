//! Tests how keys and values are shown. `e2e/tests/undo.rs` compares the decoded objects of a real Kubernetes with its API.

use serde_json::json;

use super::*;

fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    fields.iter().for_each(|(number, content)| prost::encoding::bytes::encode(*number, &content.to_vec(), &mut out));
    out
}

fn object(api_version: &str, kind: &str, fields: &[(u32, &[u8])]) -> Vec<u8> {
    let type_meta = message(&[(1, api_version.as_bytes()), (2, kind.as_bytes())]);
    [&b"k8s\0"[..], &message(&[(1, &type_meta), (2, &message(fields))])].concat()
}

#[test]
fn every_key_has_one_harmless_text_that_leads_back_to_it() {
    for (key, text) in [
        (&b"/plain/k\xc3\xa9y"[..], "/plain/kéy"),
        (b"\x1b[2J\n\0\xff", "\\x1b[2J\\x0a\\x00\\xff"),
        (b"a b ", "a b\\x20"),
        (b"\\x41", "\\\\x41"),
        ("a\u{202e}b".as_bytes(), "a\\xe2\\x80\\xaeb"),
    ] {
        assert_eq!((escape(key).as_str(), &unescape(text)[..]), (text, key));
    }
    assert_eq!(unescape("C:\\dir\\xg"), "C:\\dir\\xg");
}

#[test]
fn json_is_indented_without_changing_its_order_numbers_or_strings() {
    let shown =
        Document::new(b"k", br#"{"z":[1.10,{},[ ]],"a":"x\\\",{:", "n":123456789012345678901234567890}"#, false)
            .readable();
    let expected = "{\n  \"z\": [\n    1.10,\n    {},\n    []\n  ],\n  \"a\": \"x\\\\\\\",{:\",\n  \"n\": 123456789012345678901234567890\n}\n";
    assert_eq!(shown, expected);
}

#[test]
fn a_kubernetes_object_has_the_names_and_the_inlined_fields_of_its_json() {
    let metadata = message(&[(1, b"web"), (2, b""), (8, &[8, 60]), (11, &message(&[(1, b"app"), (2, b"web")]))]);
    let volume = message(&[(1, b"data"), (2, &message(&[(1, &message(&[(1, b"/data")]))]))]);
    let pod = object("v1", "Pod", &[(1, &metadata), (2, &message(&[(1, &volume), (999, b"new")]))]);
    let expected = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web", "creationTimestamp": "1970-01-01T00:01:00Z", "labels": {"app": "web"}},
        "spec": {"volumes": [{"name": "data", "hostPath": {"path": "/data"}}], "field999": ["new"]},
    });
    assert_eq!(kubernetes::decode(&pod), Some(expected));
    let unknown = kubernetes::decode(&object("new.io/v9", "Later", &[(1, &metadata), (2, &[8, 7])])).unwrap();
    assert_eq!((&unknown["metadata"]["name"], &unknown["field2"]), (&json!("web"), &json!([{"field1": [7]}])));
    (0..pod.len()).for_each(|length| drop(Document::new(b"k", &pod[..length], false).readable()));
}

#[test]
fn a_deletion_timestamp_is_found_in_protobuf_and_in_json() {
    let pod = |metadata: &[(u32, &[u8])]| object("v1", "Pod", &[(1, &message(metadata))]);
    assert!(
        is_being_deleted(&pod(&[(1, b"web"), (9, &[8, 60])])) && !is_being_deleted(&pod(&[(1, b"web"), (8, &[8, 60])]))
    );
    assert!(is_being_deleted(br#"{"apiVersion":"a/v1","metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#));
    assert!(
        !is_being_deleted(br#"{"apiVersion":"a/v1","metadata":{"deletionTimestamp":null}}"#)
            && !is_being_deleted(b"text")
    );
}

#[test]
fn no_view_of_a_secret_has_its_data_unless_it_is_revealed() {
    let copy =
        message(&[(1, b"kubectl.kubernetes.io/last-applied-configuration"), (2, br#"{"stringData":{"p":"hunter"}}"#)]);
    let protobuf =
        object("v1", "Secret", &[(1, &message(&[(12, &copy)])), (2, &message(&[(1, b"p"), (2, b"hunter")]))]);
    let in_json = br#"{"apiVersion":"v1","kind":"Secret","data":{"p":"aHVudGVy"}}"#;
    for (key, value) in
        [(&b"/any"[..], &protobuf[..]), (b"/any", in_json), (b"/registry/secrets/a/b", b"\xd9\xd9\xf7 hunter")]
    {
        let views = |reveal| {
            let document = Document::new(key, value, reveal);
            let views = [document.text(), document.hex(), document.json(), document.yaml(), Some(document.readable())];
            format!("{views:?} {:?}", diff(key, None, Some(value), reveal))
        };
        let has_data = |text: String| ["hunter", "aHVudGVy"].iter().any(|data| text.contains(data));
        assert_eq!((has_data(views(false)), has_data(views(true))), (false, true), "{}", views(false));
    }
}

#[test]
fn a_masked_difference_shows_which_entries_have_changed() {
    let secret = |password: &[u8]| {
        object("v1", "Secret", &[(2, &message(&[(1, b"p"), (2, password)])), (2, &message(&[(1, b"same"), (2, b"1")]))])
    };
    let lines = diff(b"k", Some(&secret(b"old")), Some(&secret(b"new")), false);
    let changed: Vec<_> =
        lines.iter().filter(|line| line.sign != ' ').map(|line| line.text.trim().replace('"', "")).collect();
    assert_eq!(changed, ["p: (masked, before)", "p: (masked, after)"]);
    assert!(Document::new(b"k", b"apiVersion: v1\ndata:\n  p: MQ==\nkind: Secret\n", false).is_masked());
}

#[test]
fn yaml_quotes_what_kubectl_would_read_as_another_type_and_does_not_fold_lines() {
    let long = "word ".repeat(40) + "end";
    let value = json!({"a": "yes", "b": "1:30", "c": "1_000", "d": long}).to_string();
    assert_eq!(
        Document::new(b"k", value.as_bytes(), false).yaml().unwrap(),
        format!("a: \"yes\"\nb: \"1:30\"\nc: \"1_000\"\nd: {long}\n")
    );
}

#[test]
fn a_difference_shows_the_changed_lines_with_their_context() {
    let lines = |before: &str, after: &str| -> Vec<String> {
        let lines = diff(b"k", Some(before.as_bytes()), Some(after.as_bytes()), false);
        lines.into_iter().map(|line| format!("{}{}", line.sign, line.text)).collect()
    };
    assert_eq!(lines("1\n2\n3\n4\n5\n", "1\n2\n3\n4\n\x1b\n"), ["@line 2", " 2", " 3", " 4", "-5", "+\\x1b"]);
    assert_eq!(lines("[1]", "[ 1 ]"), ["@the values differ only in masked data or in their encoding"]);
}

#[test]
fn a_custom_resource_in_cbor_is_decoded() {
    let value = b"\xd9\xd9\xf7\xa2\x4aapiVersion\x44a/v1\x48metadata\xa2\x43uid\x41u\x51deletionTimestamp\x41t";
    assert!(is_being_deleted(value) && Traits::of(value).uid.as_deref() == Some("u"));
    assert!(Document::new(b"key", value, false).readable().contains("apiVersion: a/v1"));
}
