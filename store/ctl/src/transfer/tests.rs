//! Round trips of hostile keys, and files as editors save them.

use super::document::Syntax::{Json, Yaml};
use super::*;

fn hostile() -> Entries {
    let texts: [&[u8]; 27] = [
        b"",
        b"/",
        b"//",
        b"a",
        b"a/",
        b"a/b",
        b"a%-",
        b"../../up",
        b"/etc/passwd",
        b".git/x",
        b"100%41",
        b"\0\xff",
        b"back\\x41",
        b"<<",
        b"no",
        b"1.10",
        b"null",
        b"a: b #c",
        b" space ",
        b"one\ntwo\n",
        b"\n\n",
        b"  indented\nline \n\n",
        b"cr\r\nlf",
        b"---\n...\n",
        b"12\n",
        b"\ttab\n",
        "\u{feff}\u{85}\u{2028}\n🔑".as_bytes(),
    ];
    texts.into_iter().map(|text| (text.into(), text.into())).collect()
}

#[test]
fn any_key_and_value_survives_every_format() {
    let (mut entries, parent) = (hostile(), tempfile::tempdir().unwrap());
    let (written, unpacked) = (parent.path().join("a/b/written"), parent.path().join("a/b/keys"));
    tree::write(&written, &entries).unwrap();
    tar::Archive::new(&tree::archive(&entries).unwrap()[..]).unpack(parent.path().join("a/b")).unwrap();
    for root in [written, unpacked] {
        assert_eq!(tree::read(&root, |path| panic!("{path:?} is ignored")).unwrap(), entries);
    }
    entries.insert("long".repeat(500).into(), "a\nb".into());
    for syntax in [Json, Yaml] {
        assert_eq!(syntax.parse(syntax.render(&entries).as_bytes()).unwrap(), entries, "{syntax:?}");
    }
}

#[test]
fn a_byte_order_mark_crlf_and_utf16_do_not_change_the_result() {
    let entries = Entries::from([("é".into(), "one\ntwo\n".into())]);
    for syntax in [Json, Yaml] {
        let saved = format!("\u{feff}{}", syntax.render(&entries).replace('\n', "\r\n"));
        let utf16 = |bytes: fn(u16) -> [u8; 2]| saved.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for file in [saved.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(syntax.parse(&file).unwrap(), entries, "{syntax:?}");
        }
    }
}

#[test]
fn an_invalid_file_names_the_cause() {
    for (syntax, file, cause) in [
        (Json, &b""[..], "empty"),
        (Json, b"\xef\xbb\xbf\r\n", "empty"),
        (Json, b"{}", "empty"),
        (Json, b"{\"a\": \"caf\xe9\"}", "UTF-8"),
        (Json, b"{\"a\": \"1\",\n\"a\": \"2\"}", "twice"),
        (Json, b"{\"a\": \"1\",\n", "line 2"),
        (Json, b"[]", "maps keys to strings"),
        (Yaml, b"version: 1.10", "\"version\" is not a string"),
        (Yaml, b"a:\n  b: c", "\"a\" is not a string"),
        (Yaml, b"a: b\na: c", "duplicate"),
        (Yaml, b"a: b\n---\nc: d", "document"),
        (Yaml, b"a: !vault secret", "tag"),
    ] {
        let error = syntax.parse(file).unwrap_err().to_string();
        assert!(error.contains(cause), "{}: {error}", file.escape_ascii());
    }
}
