//! The output formats of etcdutl.
//!
//! Worked example: the fields `Hash` 5 and `Revision` 7 become `5, 7` in the format simple, and
//! `{"hash":5,"revision":7}` in JSON.

use holdfast_client::exit::Exit;
use serde_json::Value;

use super::Failure;
use crate::ctl::print::Format;
use crate::ctl::print::table::draw;

pub(super) fn unsupported(sentence: &str) -> Failure {
    Failure { code: Exit::BAD_FEATURE, sentence: sentence.to_owned() }
}

pub(super) struct Field {
    /// The column title in a table.
    pub title: &'static str,
    /// The name in the format `fields`.
    pub name: &'static str,
    /// The key in JSON.
    pub key: &'static str,
    /// The value for people.
    pub text: String,
    /// The value for programs.
    pub value: Value,
}

pub(super) fn print(fields: &[Field], form: Format) -> Result<String, Failure> {
    let texts = || fields.iter().map(|field| field.text.clone()).collect::<Vec<_>>();
    Ok(match form {
        Format::Simple => texts().join(", ") + "\n",
        Format::Table => {
            let titles: Vec<&str> = fields.iter().map(|field| field.title).collect();
            draw(&titles, &[texts()])
        }
        Format::Json => {
            let pairs = fields.iter().map(|field| format!("\"{}\":{}", field.key, field.value));
            format!("{{{}}}\n", pairs.collect::<Vec<_>>().join(","))
        }
        Format::Fields => {
            let line = |field: &Field| match &field.value {
                Value::String(text) => format!("\"{}\" : {text}\n", field.name),
                value => format!("\"{}\" : {value}\n", field.name),
            };
            fields.iter().map(line).collect()
        }
        Format::Protobuf => return Err(unsupported("protobuf not supported as output format")),
    })
}
