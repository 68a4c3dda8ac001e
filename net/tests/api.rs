//! Compares `proto/*.proto` with the API of etcd 3.7: the name, number, type and label of every
//! field, every enum value and every rpc. The file `api.txt` lists them.
//!
//! Each line of the list has one fact. The lines are sorted, and a message without fields has a
//! line of its own. The test fails if either side lacks a line, so it finds typing errors in the
//! .proto files.

use std::collections::BTreeSet;

use holdfast_net::proto::DESCRIPTORS;
use prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
};

const TABLE: &str = include_str!("api.txt");

#[test]
fn the_proto_files_match_etcds_api() {
    let expected: BTreeSet<&str> = TABLE.lines().collect();
    let facts = facts();
    let found: BTreeSet<&str> = facts.iter().map(String::as_str).collect();
    let missing: Vec<_> = expected.difference(&found).collect();
    let unknown: Vec<_> = found.difference(&expected).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "proto/ and tests/api.txt differ.\nonly in api.txt: {missing:#?}\nonly in proto/: {unknown:#?}"
    );
}

#[test]
fn the_table_of_etcds_api_has_all_rpcs() {
    let count = |kind: &str| TABLE.lines().filter(|line| line.starts_with(kind)).count();
    assert_eq!(count("rpc "), 49 + 3, "etcd has 49 rpcs, the health service 3");
    assert!(count("field ") > 250 && count("enum ") > 30);
}

/// All definitions in the .proto files, in the notation of the list.
fn facts() -> Vec<String> {
    let pool = DescriptorPool::decode(DESCRIPTORS).expect("the build has written them");
    let mut facts = Vec::new();
    for message in pool.all_messages().filter(|message| !message.is_map_entry()) {
        if message.fields().len() == 0 {
            facts.push(format!("message {}", message.full_name()));
        }
        facts.extend(message.fields().map(|field| field_fact(&message, &field)));
    }
    for kind in pool.all_enums() {
        facts.extend(enum_facts(&kind));
    }
    for service in pool.services() {
        facts.extend(service.methods().map(|method| rpc_fact(service.full_name(), &method)));
    }
    facts
}

fn field_fact(message: &MessageDescriptor, field: &FieldDescriptor) -> String {
    let name = field.name();
    let number = field.number();
    let label = if field.is_list() || field.is_map() { "repeated" } else { "singular" };
    let oneof = field.containing_oneof().map(|o| format!(" in {}", o.name())).unwrap_or_default();
    format!("field {}.{name} {number} {} {label}{oneof}", message.full_name(), type_name(field))
}

fn type_name(field: &FieldDescriptor) -> String {
    match field.kind() {
        Kind::Message(entry) if entry.is_map_entry() => {
            let key = entry.map_entry_key_field();
            let value = entry.map_entry_value_field();
            format!("map<{},{}>", type_name(&key), type_name(&value))
        }
        Kind::Message(message) => message.full_name().into(),
        Kind::Enum(kind) => kind.full_name().into(),
        scalar => format!("{scalar:?}").to_lowercase(),
    }
}

fn enum_facts(kind: &EnumDescriptor) -> Vec<String> {
    let name = kind.full_name();
    kind.values().map(|v| format!("enum {name}.{} {}", v.name(), v.number())).collect()
}

fn rpc_fact(service: &str, method: &MethodDescriptor) -> String {
    let stream = |is: bool| if is { "stream " } else { "" };
    format!(
        "rpc /{service}/{} {}{} -> {}{}",
        method.name(),
        stream(method.is_client_streaming()),
        method.input().full_name(),
        stream(method.is_server_streaming()),
        method.output().full_name(),
    )
}
