//! Tests `export` and `import` against real servers.

use super::history::{fails, run};
use super::side::Side;

#[test]
fn a_prefix_moves_from_etcd_to_another_prefix_in_every_format() {
    let (etcd, server, dir) = (Side::etcd_with_quoratectl(), Side::quorate(), tempfile::tempdir().unwrap());
    run(&etcd, &["put /from/a 1", "put /from/a/b 2", "put /other 3"]);
    for name in ["keys.json", "keys.yaml", "keys/"] {
        let path = format!("{}/{name}", dir.path().display());
        run(&etcd, &[&format!("export /from/ {path}"), &format!("import /copy/ {path} --yes")]);
        assert!(fails(&etcd, &format!("export /from/ {path}"), 1).contains("exists already"));
        let plan = run(
            &server,
            &["del / --prefix", "put /to/a old", "put /to/extra x", &format!("import /to/ {path} --prune --yes")],
        );
        assert_eq!(plan, "update  /to/a\ncreate  /to/a/b\ndelete  /to/extra\n");
        assert_eq!(run(&server, &["get / --prefix"]), "/to/a\n1\n/to/a/b\n2\n");
    }
    assert!(fails(&server, "import /to/ /dev/null --prune --yes", 1).contains("empty"));
    assert!(fails(&server, "export /mistyped/", 1).contains("no key has this prefix"));
}
