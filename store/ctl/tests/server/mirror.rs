//! `make-mirror`: one cluster follows another.

use super::side::{Side, quoratectl};

#[test]
fn a_mirror_has_existing_and_new_keys_under_its_own_prefix() {
    let (source, destination) = (Side::quorate(), Side::quorate());
    for key in ["a/1", "a/2", "b/1"] {
        source.output(&["put", key, "before"]);
    }
    let arguments = ["make-mirror", "--prefix=a/", "--dest-prefix=copy/", "--max-txn-ops=2", &destination.address];
    let _mirror = source.start_command(&quoratectl(), &arguments);
    // Both keys have been copied, so later writes are replicated as changes.
    let mut copied = destination.watched(&["watch", "copy/", "--prefix", "--rev=2"], 6);
    copied.sort_unstable();
    assert_eq!(copied, ["PUT", "PUT", "before", "before", "copy/1", "copy/2"]);

    let ran = source.command(&["txn"]).stdin(std::process::Stdio::piped()).spawn().and_then(|mut child| {
        std::io::Write::write_all(
            &mut child.stdin.take().unwrap(),
            b"\nput a/1 x\nput a/2 y\ndel a/3\nput b/2 z\n\n\n",
        )?;
        child.wait()
    });
    assert!(ran.unwrap().success());
    source.output(&["del", "a/1"]);
    let changes = destination.watched(&["watch", "copy/", "--prefix", "--rev=4"], 9);
    assert_eq!(changes, ["PUT", "copy/1", "x", "PUT", "copy/2", "y", "DELETE", "copy/1", ""]);
    assert_eq!(destination.output(&["get", "", "--prefix"]), "copy/2\ny\n");
}
