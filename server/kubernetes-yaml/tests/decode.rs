//! Tests the decoder with values that a real API server has stored, and with hostile values.

use std::fs;
use std::path::Path;

use holdfast_kubernetes_yaml::{Object, Secrets, decode, ownership};
use serde_json::json;

const POD: &[u8] = include_bytes!("fixtures/pod.bin");
const SECRET: &[u8] = include_bytes!("fixtures/secret.bin");

fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for mut varint in [usize::from(number) * 8 + 2, content.len()] {
        while varint >= 0x80 {
            bytes.push(varint as u8 | 0x80);
            varint >>= 7;
        }
        bytes.push(varint as u8);
    }
    [&bytes, content].concat()
}

fn stored(api_version: &str, kind: &str, message: &[u8]) -> Vec<u8> {
    let type_meta = [field(1, api_version.as_bytes()), field(2, kind.as_bytes())].concat();
    [b"k8s\0".to_vec(), field(1, &type_meta), field(2, message)].concat()
}

fn shown(value: &[u8]) -> String {
    decode(value, Secrets::Shown).expect("an object").yaml
}

/// Decodes a value, and checks that no secret appears, as text or at any offset in base64.
fn hidden(value: &[u8]) -> Object {
    let object = decode(value, Secrets::Hidden);
    let object = object.unwrap_or_else(|| panic!("no object: {}", value.escape_ascii()));
    for secret in ["hunter2", "aHVudGVy", "dW50ZXIy", "bnRlcjIt", "top-secret", "dG9wLXNl"] {
        assert!(!object.yaml.contains(secret), "{}", object.yaml);
    }
    object
}

#[test]
fn recorded_objects_look_as_in_kubectl() {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures"));
    let paths = files.expect("the fixtures").map(|file| file.expect("a fixture").path());
    let paths: Vec<_> = paths.filter(|path| path.extension() == Some("bin".as_ref())).collect();
    assert!(paths.len() >= 8);
    for path in paths {
        let value = fs::read(&path).expect("a fixture");
        let expected = fs::read_to_string(path.with_extension("yaml")).expect("its pair");
        assert_eq!(shown(&value), expected, "{}", path.display());
        let object = hidden(&value);
        assert_eq!(object.has_hidden_values, value == SECRET);
        assert_eq!(object.yaml != expected, value == SECRET);
        assert!(expected.contains(&format!("apiVersion: {}\n", object.api_version)));
        assert!(expected.contains(&format!("\nkind: {}\n", object.kind)));
    }
}

#[test]
fn values_that_are_not_kubernetes_objects_are_not_decoded() {
    let json = [r#"{"apiVersion":"v1","data":{}}"#, r#"{"apiVersion":"v1","kind":"Pod"}"#];
    for value in ["", "k8s", "k8s:enc:aescbc:v1:key:x", "{", "[]"].iter().chain(&json) {
        assert_eq!(decode(value.as_bytes(), Secrets::Hidden), None, "{value}");
    }
}

#[test]
fn unknown_fields_and_kinds_are_shown_by_number() {
    let message =
        [field(1, &field(1, b"web")), field(90, b"\x08\x07"), field(90, b"\xff")].concat();
    let unknown = "\"90\":\n- \"1\": 7\n- /w==\n";
    let expected = format!("{unknown}apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\n");
    assert_eq!(hidden(&stored("v1", "Pod", &message)).yaml, expected);
    let expected = format!("\"1\":\n  \"1\": web\n{unknown}apiVersion: a/v1\nkind: New\n");
    assert_eq!(hidden(&stored("a/v1", "New", &message)).yaml, expected);
}

#[test]
fn a_truncated_object_shows_its_readable_part() {
    let yaml = hidden(&POD[..100]).yaml;
    assert!(yaml.starts_with("# This object is damaged") && yaml.contains("  name: web\n"));
}

#[test]
fn a_secret_shows_its_name_and_its_keys() {
    let yaml = hidden(SECRET).yaml;
    for line in ["  password: <hidden>\n", "  name: db\n", "type: Opaque\n", "f:token: {}\n"] {
        assert!(yaml.contains(line), "{yaml}");
    }
}

#[test]
fn secrets_are_hidden_in_every_form() {
    let (unknown, data) = (field(90, b"hunter2"), json!({"a": "hunter2"}));
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "stringData": data, "b": data});
    let metadata = json!({"annotations": data});
    let holder = json!({"apiVersion": "a/v1", "kind": "B", "metadata": metadata, "c": [secret]});
    for value in [
        stored("v1", "Secret", &unknown),
        stored("v1", "Secret", &field(1, &unknown)),
        stored("v1", "Secret", &field(1, &field(17, &unknown))),
        stored("v1", "Secret", &field(4, &[field(1, b"a"), field(2, b"hunter2")].concat())),
        stored("v1", "SecretList", &unknown),
        secret.to_string().into(),
        holder.to_string().into(),
    ] {
        assert!(hidden(&value).has_hidden_values && shown(&value).contains("hunter2"));
    }
}

#[test]
fn no_truncation_and_no_flipped_bit_reveals_a_secret() {
    let json = br#"{"apiVersion":"v1","data":{"a":"aHVudGVy"},"kind":"Secret","metadata":{}}"#;
    // The first `start` bytes contain nothing secret, so shorter prefixes are not tested.
    for (secret, start) in [(SECRET, 4), (json, 26)] {
        for end in start..secret.len() {
            assert!(hidden(&secret[..end]).has_hidden_values);
        }
        for bit in 0..secret.len() * 8 {
            let mut damaged = secret.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            hidden(&damaged);
        }
    }
}

#[test]
fn text_cannot_control_a_terminal() {
    let name = field(1, "\0\r\x7f\u{9b}\u{202e}\n".as_bytes());
    let yaml = shown(&stored("v1", "Pod", &field(1, &name)));
    assert!(yaml.contains(r#"name: "\x00\r\x7F\x9B\u202E\n""#), "{yaml}");
}

#[test]
fn depth_and_size_are_bounded() {
    let json = |of: String| format!(r#"{{"apiVersion":"a","kind":"B","metadata":{{"a":{of}}}}}"#);
    let nest = |depth, of: &str| json(["[".repeat(depth), of.into(), "]".repeat(depth)].concat());
    for value in [nest(10_000, ""), nest(1, &vec!["{}"; 100_000].join(","))] {
        assert_eq!(decode(value.as_bytes(), Secrets::Hidden), None);
    }
    let deep = (0..5000).fold(Vec::new(), |inner, _| field(1, &inner));
    assert!(shown(&stored("a", "B", &deep)).lines().count() < 20);
    let many_containers = stored("v1", "Pod", &field(2, &field(2, b"").repeat(100_000)));
    let indented_lines = nest(120, &format!("\"{}\"", "a\\n".repeat(30_000)));
    for yaml in [shown(&many_containers), shown(indented_lines.as_bytes())] {
        assert!(yaml.starts_with("# This object is too large") && yaml.len() <= 4 << 20);
    }
}

#[test]
fn the_owners_and_the_deletion_of_an_object_are_read_from_protobuf() {
    let pod = ownership(POD).expect("it is an object");
    assert_eq!(pod.uid, "04671911-e74a-451b-a2ee-8a09483c3361");
    assert!(pod.has_namespace && pod.owners.is_empty() && !pod.is_being_deleted, "{pod:?}");
    // In ObjectMeta, field 9 is the time of the deletion, and field 13 an owner.
    let metadata = [field(9, &[8, 1]), field(13, &field(4, b"owner"))].concat();
    let child = ownership(&stored("v1", "Pod", &field(1, &metadata))).expect("it is an object");
    assert!(
        !child.has_namespace && child.owners == ["owner"] && child.is_being_deleted,
        "{child:?}"
    );
}
