//! Turns an object in Kubernetes' protobuf envelope into the tree of its JSON form.
//!
//! Laws: 1. a field that the schema lacks, or that does not fit the schema, is shown under its
//! number; 2. fields out of order, and a second value for a single field, count as damage.
//! Protobuf allows both, but Kubernetes writes neither. A wrong length causes both when it moves a
//! Secret's data into the metadata.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use chrono::{DateTime, SecondsFormat};
use serde_json::{Map, Value};

use crate::json;
use crate::limits::{Budget, Flaw, MAP_COST, UNKNOWN_DEPTH_MAX};
use crate::schema::{self, Field, Rule, Shape};
use crate::wire::{Fields, Wire};

/// Decodes the message `runtime.Unknown`, whose field 1 has the type and field 2 the object.
pub(crate) fn object(envelope: &[u8], budget: &mut Budget) -> Map<String, Value> {
    let mut decoder = Decoder { budget };
    let envelope = decoder.split(envelope);
    let type_meta = decoder.split(envelope.bytes(1));
    let [api_version, kind] = [1, 2].map(|number| text(type_meta.bytes(number)));
    if !schema::is_name(&api_version) || !schema::is_name(&kind) || envelope.get(2).is_none() {
        decoder.budget.note(Flaw::Damaged);
    }
    let known = schema::message(&format!("{api_version}.{kind}")).unwrap_or_default();
    let fields = decoder.split(envelope.bytes(2));
    let mut object = decoder.message(fields, known, 0);
    object.insert("apiVersion".into(), api_version.into());
    object.insert("kind".into(), kind.into());
    object
}

struct Decoder<'a> {
    budget: &'a mut Budget,
}

impl Decoder<'_> {
    fn split<'b>(&mut self, bytes: &'b [u8]) -> Fields<'b> {
        let fields = Fields::of(bytes, self.budget);
        if fields.is_partial || !fields.all.is_sorted_by_key(|(number, _)| number) {
            self.budget.note(Flaw::Damaged);
        }
        fields
    }

    /// `depth` counts the unknown messages around this one.
    fn message(&mut self, fields: Fields, known: &[Field], depth: usize) -> Map<String, Value> {
        let mut object = Map::new();
        if !self.budget.spend(MAP_COST) {
            return object;
        }
        let mut stored: BTreeMap<u64, Vec<Wire>> = BTreeMap::new();
        for (number, value) in fields.all {
            stored.entry(number).or_default().push(value);
        }
        for field in known {
            let Some(values) = stored.get(&field.number) else {
                if field.rule == Some(Rule::Null) {
                    object.insert(field.name.into(), Value::Null);
                }
                continue;
            };
            if let Some(value) = self.field(values, field) {
                place(&mut object, field, value);
                stored.remove(&field.number);
            } else {
                self.budget.note(Flaw::Damaged);
            }
        }
        for (number, values) in stored {
            let value = match values[..] {
                [value] => self.unknown(value, depth),
                _ => values.iter().map(|value| self.unknown(*value, depth)).collect(),
            };
            object.insert(number.to_string(), value);
        }
        object
    }

    fn field(&mut self, values: &[Wire], field: &Field) -> Option<Value> {
        let type_name = field.type_name;
        match (field.shape, values) {
            (Shape::One, [value]) => self.value(*value, type_name),
            (Shape::One, _) => None,
            (Shape::List, _) => values.iter().map(|value| self.value(*value, type_name)).collect(),
            (Shape::Map, _) => values.iter().map(|value| self.entry(*value, type_name)).collect(),
        }
    }

    fn entry(&mut self, entry: Wire, type_name: &str) -> Option<(String, Value)> {
        let Wire::Bytes(entry) = entry else { return None };
        match self.split(entry).all[..] {
            [(1, Wire::Bytes(key))] => Some((text(key), "".into())),
            [(1, Wire::Bytes(key)), (2, value)] => Some((text(key), self.value(value, type_name)?)),
            _ => None,
        }
    }

    fn value(&mut self, value: Wire, type_name: &str) -> Option<Value> {
        match (value, type_name) {
            (Wire::Number(number), "bool") => Some((number != 0).into()),
            (Wire::Number(number), "int32") => Some((number as i32).into()),
            (Wire::Number(number), "int64") => Some((number as i64).into()),
            (Wire::Number(_), _) => None,
            (Wire::Bytes(bytes), "string") => Some(text(bytes).into()),
            (Wire::Bytes(bytes), "bytes") => Some(BASE64_STANDARD.encode(bytes).into()),
            (Wire::Bytes(bytes), _) => self.nested(bytes, type_name),
        }
    }

    /// Decodes a value that is a message in protobuf. Some messages, such as times, are not objects
    /// in JSON.
    fn nested(&mut self, bytes: &[u8], type_name: &str) -> Option<Value> {
        let fields = self.split(bytes);
        let instant = |format| {
            let nanos = fields.integer(2).try_into().ok()?;
            Some(DateTime::from_timestamp(fields.integer(1), nanos)?.to_rfc3339_opts(format, true))
        };
        Some(match type_name {
            "time" | "microtime" | "json" if bytes.is_empty() => Value::Null,
            "time" => instant(SecondsFormat::Secs)?.into(),
            "microtime" => instant(SecondsFormat::Micros)?.into(),
            "quantity" => text(fields.bytes(1)).into(),
            "intorstring" if fields.integer(1) == 0 => fields.integer(2).into(),
            "intorstring" => text(fields.bytes(3)).into(),
            "json" => json::parse(fields.bytes(1), self.budget)
                .unwrap_or_else(|| BASE64_STANDARD.encode(fields.bytes(1)).into()),
            "strings" => {
                return fields.all.iter().map(|(_, item)| self.value(*item, "string")).collect();
            }
            _ => self.message(fields, schema::message(type_name)?, 0).into(),
        })
    }

    /// Guesses the type. Text comes first, because many short words are also valid messages.
    fn unknown(&mut self, value: Wire, depth: usize) -> Value {
        let bytes = match value {
            Wire::Number(number) => return (number as i64).into(),
            Wire::Bytes(bytes) => bytes,
        };
        let text = str::from_utf8(bytes).ok();
        if depth < UNKNOWN_DEPTH_MAX && text.is_none_or(|text| text.contains(char::is_control)) {
            let fields = Fields::of(bytes, self.budget);
            if !fields.is_partial {
                return self.message(fields, &[], depth + 1).into();
            }
        }
        text.map_or_else(|| BASE64_STANDARD.encode(bytes), str::to_owned).into()
    }
}

fn place(object: &mut Map<String, Value>, field: &Field, value: Value) {
    match (field.rule, value) {
        (Some(Rule::Omit), Value::Null | Value::Bool(false)) => {}
        (Some(Rule::Omit), value) if value == 0 || value.as_str() == Some("") => {}
        (Some(Rule::Inline), Value::Object(inner)) => {
            for (mut name, value) in inner {
                // The parent may have an unknown field with the same number.
                if name.starts_with(|first: char| first.is_ascii_digit()) {
                    name = format!("{}.{name}", field.number);
                }
                object.insert(name, value);
            }
        }
        (_, value) => _ = object.insert(field.name.into(), value),
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
