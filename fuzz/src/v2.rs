//! Fuzzes the requests of the v2 API. Each line is a method, a path with a query, and a body. The writes are applied to a tree.

use quorate_v2::{Form, Method, Path, Request, Tree, escape, json};

pub fn run(data: &[u8]) {
    let mut tree = Tree::default();
    for line in data.split(|byte| *byte == b'\n') {
        let mut words = line.splitn(3, |byte| *byte == b' ');
        let [method, target, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        let mut parts = target.splitn(2, |byte| *byte == b'?');
        let [path, query] = [(); 2].map(|()| parts.next().unwrap_or_default());
        let Some(method) = Method::parse(&json::text(method)) else { continue };
        match Form::parse(body, query).and_then(|form| Request::parse(method, path, &form, 1)) {
            Ok(Request::Write { write, .. }) => {
                let again = Request::parse(Method::Get, escape(write.path.as_bytes()).as_bytes(), &Form::default(), 1);
                assert!(matches!(again, Ok(Request::Get(get)) if get.path == write.path), "a path survives escaping");
                let _ = tree.apply(&write);
            }
            Ok(Request::Get(_) | Request::Wait(_)) => {}
            Err(error) => {
                assert!(serde_json::from_slice::<json::Error>(&json::encode(&json::Error::from(error))).is_ok())
            }
        }
    }
    tree.expire(i64::MAX - 1);
    for node in tree.contents(&Path::default()) {
        assert!(
            node.path.parents().all(|parent| tree.get(&parent).is_some_and(|parent| parent.is_dir())),
            "{node:?} has no parent"
        );
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    [
        "PUT /a/b?ttl=5&prevExist=false value=%3C1+\nPUT /a/b?prevValue=%3C1+&prevIndex=1 value=2\nDELETE /a?dir=true&recursive=true",
        "POST /q/../_r%2F value=v\nPUT /_r?refresh=true&ttl=1&prevExist=true\nGET /?wait=true&waitIndex=1&stream=t&sorted=1&quorum=0",
    ]
    .map(Vec::from)
    .to_vec()
}
