//! Earlier paths of public items, so that programs that use these paths keep compiling.

pub mod twin {
    pub use holdfast_jepsen::twin::client::{self as side, schema};
    pub use holdfast_jepsen::twin::differences::{known, names, report, rules};
    pub use holdfast_jepsen::twin::script::{self as table, step};
    pub use holdfast_jepsen::twin::{FLAGS, Options, Twins, certificates, generate, run, shrink};
}

/// The module `compare` re-exports these items.
pub(crate) mod in_compare {
    pub use crate::compare::render::{chart, page, svg, table};

    pub mod etcd {
        pub use holdfast_jepsen::harness::{build_etcd as build, version};
    }

    pub mod json {
        use std::fmt;

        use serde::{Serialize, Serializer};
        use serde_json::Value;

        use crate::compare::outcome::Outcome;

        #[derive(Clone, Debug)]
        pub enum Json {
            Null,
            Number(f64),
            Text(String),
            List(Vec<Json>),
            Object(Vec<(&'static str, Json)>),
        }

        impl Json {
            pub fn text(text: impl Into<String>) -> Json {
                Json::Text(text.into())
            }

            pub fn number(number: Option<f64>) -> Json {
                number.map_or(Json::Null, Json::Number)
            }

            pub fn list(values: impl IntoIterator<Item = Json>) -> Json {
                Json::List(values.into_iter().collect())
            }
        }

        impl Serialize for Json {
            fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                match self {
                    Json::Null => out.serialize_unit(),
                    // Readers expect a count without a decimal point.
                    Json::Number(number) if *number as i64 as f64 == *number => {
                        out.serialize_i64(*number as i64)
                    }
                    Json::Number(number) => out.serialize_f64(*number),
                    Json::Text(text) => out.serialize_str(text),
                    Json::List(values) => out.collect_seq(values),
                    Json::Object(fields) => {
                        out.collect_map(fields.iter().map(|(name, it)| (name, it)))
                    }
                }
            }
        }

        impl fmt::Display for Json {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
            }
        }

        impl Outcome {
            #[doc(hidden)]
            pub fn json(&self) -> Json {
                convert(self.to_json())
            }
        }

        /// Leaks the names of the fields, because [`Json::Object`] needs static ones.
        fn convert(value: Value) -> Json {
            match value {
                Value::String(text) => Json::Text(text),
                Value::Array(values) => Json::list(values.into_iter().map(convert)),
                Value::Object(fields) => Json::Object(
                    fields.into_iter().map(|(name, it)| (&*name.leak(), convert(it))).collect(),
                ),
                other => Json::number(other.as_f64()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::in_compare::json::Json;

    #[test]
    fn texts_are_escaped_and_what_is_not_finite_is_null() {
        let json = Json::Object(vec![
            ("a", Json::list([Json::Number(1.5), Json::Number(f64::NAN)])),
            ("b", Json::text("x\"\\\n")),
            ("c", Json::list([])),
        ]);
        assert_eq!(json.to_string(), r#"{"a":[1.5,null],"b":"x\"\\\n","c":[]}"#);
    }
}
