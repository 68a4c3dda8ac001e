//! Tests of `get --decode`, with values that a real Kubernetes API server has stored.

use crate::world::{Cluster, ctl};

const POD: &[u8] = include_bytes!("../../kubernetes-yaml/tests/fixtures/pod.bin");
const POD_YAML: &str = include_str!("../../kubernetes-yaml/tests/fixtures/pod.yaml");
const SECRET: &[u8] = include_bytes!("../../kubernetes-yaml/tests/fixtures/secret.bin");
const SECRET_YAML: &str = include_str!("../../kubernetes-yaml/tests/fixtures/secret.yaml");

#[test]
fn get_decodes_objects_and_shows_secrets_only_on_request() {
    let cluster = Cluster::start("decode", 1);
    for (key, value) in [("/pod", POD), ("/secret", SECRET), ("other", b"\xff{")] {
        assert_eq!(ctl(&["--endpoints", &cluster.endpoints_from(0), "put", key], value).code, 0);
    }
    let run = |line: &str| cluster.run(line);
    assert_eq!(run("get /pod --print-value-only").out, [POD, b"\n"].concat());
    assert_eq!(run("get /pod --decode").text(), format!("/pod\n{POD_YAML}"));
    assert_eq!(run("get other --decode").out, b"other\n\xff{\n");

    let hidden = run("get /secret --decode");
    assert!(hidden.text().contains("  password: <hidden>\n"), "{hidden:?}");
    assert!(!hidden.text().contains("hunter2") && hidden.err.contains("--show-secrets"));
    assert_eq!(run("get /secret --decode --stream"), hidden);
    let shown = run("get / --prefix --decode --show-secrets --print-value-only");
    assert_eq!(shown.text(), format!("{POD_YAML}---\n{SECRET_YAML}"));
    assert_eq!(shown.err, "");

    let flags = ["--show-secrets", "--decode -w json", "--decode --hex"];
    let refused = flags.map(|flags| run(&format!("get /secret {flags}")));
    for ended in refused.into_iter().chain([cluster.ctl(&["txn"], "\nget /secret --decode\n\n\n")])
    {
        assert!(ended.code != 0 && ended.out.is_empty(), "{ended:?}");
        assert!(ended.err.contains("`--decode`"), "{ended:?}");
    }
}
