//! Decodes Kubernetes objects, and checks the output with an independent YAML parser.

use holdfast_kubernetes_yaml::{Secrets, decode, ownership};
use saphyr_parser::{Event, Parser};
use serde_json::json;

/// Decodes the input as a stored value, and as a key and a string within an object.
pub fn kubernetes(data: &[u8]) {
    let [hidden, shown] = [Secrets::Hidden, Secrets::Shown].map(|secrets| decode(data, secrets));
    if hidden.as_ref().is_none_or(|object| !object.has_hidden_values) {
        assert_eq!(hidden, shown, "an object says if something is hidden");
    }
    assert!(shown.is_some() || ownership(data).is_none(), "only an object has owners");
    for object in hidden.iter().chain(&shown) {
        scalars(&object.yaml);
    }
    let text = &*String::from_utf8_lossy(&data[..data.len().min(2000)]);
    let value = json!({"apiVersion": "a", "kind": "B", "metadata": {text: [text]}, "z": text});
    let object = decode(value.to_string().as_bytes(), Secrets::Shown).expect("it is an object");
    let expected = ["apiVersion", "a", "kind", "B", "metadata", text, text, "z", text];
    assert_eq!(scalars(&object.yaml), expected, "text stays text");
}

fn scalars(yaml: &str) -> Vec<String> {
    assert!(!yaml.contains(|c: char| c.is_control() && c != '\n'), "a terminal is safe");
    let scalars = Parser::new_from_str(yaml).filter_map(|event| match event {
        Ok((Event::Scalar(text, ..), _)) => Some(text.into_owned()),
        Ok(_) => None,
        Err(error) => panic!("{error}:\n{yaml}"),
    });
    scalars.collect()
}

pub(crate) fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    vec![
        ("pod", include_bytes!("../../server/kubernetes-yaml/tests/fixtures/pod.bin").to_vec()),
        (
            "secret",
            include_bytes!("../../server/kubernetes-yaml/tests/fixtures/secret.bin").to_vec(),
        ),
        ("json", br#"{"apiVersion":"v1","data":{"a":"Yg=="},"kind":"Secret"}"#.to_vec()),
        ("text", b" a: 'b' #c\n\n- d\n".to_vec()),
    ]
}
