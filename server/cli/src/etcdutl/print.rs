//! The output formats of etcdutl.
//!
//! Worked example: the fields `Hash` 5 and `Revision` 7 become `5, 7` in the format simple, and
//! `{"hash":5,"revision":7}` in JSON.

use holdfast_client::exit::Exit;
use serde_json::Value;

use super::Failure;
use crate::ctl::print::table::draw;

/// `--write-out`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// One line for each field.
    Fields,
    Json,
    /// No command supports this format, as in etcd.
    Protobuf,
    /// Values with commas between them.
    Simple,
    Table,
}

impl Form {
    /// Parses `--write-out`. As in etcdutl, commands that ignore this flag do not check its value.
    pub(crate) fn named(name: &str) -> Result<Form, Failure> {
        match name {
            "fields" => Ok(Form::Fields),
            "json" => Ok(Form::Json),
            "protobuf" => Ok(Form::Protobuf),
            "simple" => Ok(Form::Simple),
            "table" => Ok(Form::Table),
            _ => Err(unsupported("unsupported output format: use fields, json, simple or table")),
        }
    }
}

fn unsupported(sentence: &str) -> Failure {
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

pub(super) fn print(fields: &[Field], form: Form) -> Result<String, Failure> {
    let texts = || fields.iter().map(|field| field.text.clone()).collect::<Vec<_>>();
    Ok(match form {
        Form::Simple => texts().join(", ") + "\n",
        Form::Table => {
            let titles: Vec<&str> = fields.iter().map(|field| field.title).collect();
            draw(&titles, &[texts()])
        }
        Form::Json => {
            let pairs = fields.iter().map(|field| format!("\"{}\":{}", field.key, field.value));
            format!("{{{}}}\n", pairs.collect::<Vec<_>>().join(","))
        }
        Form::Fields => {
            let line = |field: &Field| match &field.value {
                Value::String(text) => format!("\"{}\" : {text}\n", field.name),
                value => format!("\"{}\" : {value}\n", field.name),
            };
            fields.iter().map(line).collect()
        }
        Form::Protobuf => return Err(unsupported("protobuf not supported as output format")),
    })
}
