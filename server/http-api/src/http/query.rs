//! Parses the query of a URL.
//!
//! Worked example: `exclude=a&verbose&exclude=b%20c` has `exclude` twice, as `a` and as `b c`, and
//! `verbose` with an empty value.

use percent_encoding::percent_decode_str;

/// Names and values, decoded, in order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    /// Splits and decodes a query. Pairs that cannot be decoded are left out, as in Go.
    pub(super) fn parse(text: Option<&str>) -> Query {
        let parts = text.unwrap_or("").split('&').filter(|part| !part.is_empty());
        let pairs = parts.filter(|part| !part.contains(';')).filter_map(|part| {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            Some((decode(name)?, decode(value)?))
        });
        Query(pairs.collect())
    }

    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn first(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.first(name).is_some()
    }
}

/// `None` if an escape is malformed, or if the result is not UTF-8. The crate `form_urlencoded`
/// reports neither, so it cannot leave such pairs out.
fn decode(text: &str) -> Option<String> {
    let is_hex = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    if !text.split('%').skip(1).all(|escape| escape.get(..2).is_some_and(is_hex)) {
        return None;
    }
    percent_decode_str(&text.replace('+', " ")).decode_utf8().ok().map(String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_names_may_repeat_and_values_are_decoded() {
        let query = Query::parse(Some("exclude=a&verbose&exclude=b%20c+d&&x=1;y=2&%zz=1&z=%c3"));
        assert_eq!(query.all("exclude").collect::<Vec<_>>(), ["a", "b c d"]);
        assert!(query.has("verbose"));
        assert_eq!(query.first("verbose"), Some(""));
        for absent in ["x", "y", "z", "", "%zz"] {
            assert!(!query.has(absent), "{absent}");
        }
        assert_eq!(Query::parse(None), Query::default());
        assert_eq!(Query::parse(Some("a=%&b=%4&c=%%41&d=%é")), Query::default());
        assert_eq!(Query::parse(Some("a=%2B%2541")).first("a"), Some("+%41"));
    }
}
