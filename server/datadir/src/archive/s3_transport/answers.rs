//! Checks the answers of servers before the S3 client (the crate `object_store`) reads them.
//!
//! That client trusts its servers. It panics on some answers, and a panic ends the process:
//!
//! | answer | what the client would do |
//! |---|---|
//! | a pagination token or upload id too long for a URL | panic |
//! | a failed delete of a key that it has not asked for | panic |
//! | a token or role name with a line end | panic |
//! | a listing with a foreign key such as `a//b` | fail every listing |
//! | a web page, or a truncated listing without a pagination token | take it for a whole listing |
//! | an error | repeat its text, in which S3 quotes the session token |
//!
//! Worked example: of an error of S3, only `ExpiredToken: The provided token has expired.` remains.

use std::ops::Range;

use bytes::Bytes;
use holdfast_core::store::{Cause, FaultKind};
use http::{Method, Response, StatusCode};
use object_store::client::HttpRequest;
use object_store::path::Path;
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

use super::Service;

/// What is kept of a request to check its answer.
pub(super) struct Asked {
    kind: Kind,
    /// The credentials that the request contains.
    secrets: Vec<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    List,
    DeleteOne,
    DeleteMany,
    BeginUpload,
    /// Credentials for S3 Express.
    Session,
    /// A token or a role name from the instance metadata service.
    Word,
    Other,
}

impl Asked {
    pub(super) fn of(request: &HttpRequest, service: &Service) -> Asked {
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
        let pairs = || url::form_urlencoded::parse(query.as_bytes());
        let has = |wanted: &str| pairs().any(|(name, _)| name == wanted);
        let is_word = path.ends_with("/api/token") || path.ends_with("/security-credentials/");
        let kind = match service {
            Service::Credentials { .. } if is_word => Kind::Word,
            Service::Credentials { .. } => Kind::Other,
            Service::Store if has("list-type") => Kind::List,
            Service::Store if has("delete") => Kind::DeleteMany,
            Service::Store if has("uploads") => Kind::BeginUpload,
            Service::Store if has("session") => Kind::Session,
            Service::Store if request.method() == Method::DELETE => Kind::DeleteOne,
            Service::Store => Kind::Other,
        };
        let is_secret =
            |name: &str| ["authorization", "token", "-key"].iter().any(|end| name.ends_with(end));
        let headers = request.headers().iter().filter(|(name, _)| is_secret(name.as_str()));
        let mut secrets: Vec<_> = headers.map(|(_, value)| value.as_bytes().to_vec()).collect();
        let token = pairs().find(|(name, _)| name == "WebIdentityToken");
        secrets.extend(token.map(|(_, value)| value.as_bytes().to_vec()));
        Asked { kind, secrets }
    }

    /// Checks an answer. Returns the answer to pass to the S3 client, or why the request failed.
    pub(super) fn checked(&self, answer: Response<Bytes>) -> Result<Response<Bytes>, Cause> {
        let (mut head, body) = answer.into_parts();
        if !head.status.is_success() {
            let reason = self.reason(&elements(&body).unwrap_or_default());
            // Some stores refuse to delete an object that does not exist.
            let is_gone = head.status == StatusCode::NOT_FOUND && !reason.contains("NoSuchBucket");
            if self.kind == Kind::DeleteOne && is_gone {
                head.status = StatusCode::NO_CONTENT;
            }
            return Ok(Response::from_parts(head, reason.into()));
        }
        let body = match self.kind {
            Kind::List => listing(&body, &self.document(&body, "List")?)?,
            Kind::DeleteMany => self.deleted(&self.document(&body, "Delete")?)?,
            Kind::BeginUpload => self.document(&body, "").map(|_| body.clone())?,
            Kind::Session => session(&self.document(&body, "")?).map(|()| body.clone())?,
            Kind::Word => word(&body)?,
            Kind::DeleteOne | Kind::Other => body,
        };
        Ok(Response::from_parts(head, body))
    }

    /// The elements of a document whose root's name begins with `root`.
    fn document(&self, body: &[u8], root: &str) -> Result<Vec<Element>, Cause> {
        let foreign = || rejected("the answer is not one of S3: check AWS_ENDPOINT_URL");
        let elements = elements(body).ok_or_else(foreign)?;
        if elements.iter().any(|element| element.text.len() > TEXT_BYTES_MAX) {
            return Err(rejected(format!(
                "the answer has a value of more than {TEXT_BYTES_MAX} bytes"
            )));
        }
        match elements.last().map(|root| root.name.as_str()) {
            Some("Error") => Err(rejected(self.reason(&elements))),
            Some(name) if name.starts_with(root) => Ok(elements),
            _ => Err(foreign()),
        }
    }

    /// The code and the message of an error, unless they quote a credential.
    fn reason(&self, elements: &[Element]) -> String {
        let parts = ["Code", "Message"].into_iter().filter_map(|name| text_of(elements, name));
        let parts = parts.map(|text| text.chars().take(REASON_CHARS_MAX).collect::<String>());
        let quotes = |text: &str, secret: &[u8]| {
            let length = secret.len().clamp(1, QUOTE_BYTES_MIN);
            secret.windows(length).any(|part| text.as_bytes().windows(length).any(|it| it == part))
        };
        let parts = parts.filter(|text| !self.secrets.iter().any(|secret| quotes(text, secret)));
        parts.collect::<Vec<_>>().join(": ")
    }

    /// Checks the answer to a bulk delete. Fails if any existing object was not deleted.
    fn deleted(&self, elements: &[Element]) -> Result<Bytes, Cause> {
        let mut failed = items(elements).filter(|item| {
            text_of(item, "Error").is_some() && text_of(item, "Code") != Some("NoSuchKey")
        });
        match failed.next() {
            None => Ok("<DeleteResult><Deleted><Key>all</Key></Deleted></DeleteResult>".into()),
            Some(first) => Err(rejected(format!(
                "{} objects were not deleted, such as {}: {}",
                failed.count() + 1,
                text_of(first, "Key").unwrap_or_default(),
                self.reason(first)
            ))),
        }
    }
}

/// Removes the keys that the S3 client cannot represent from a page of a listing. No object of an
/// archive has such a key.
fn listing(body: &[u8], elements: &[Element]) -> Result<Bytes, Cause> {
    let has_token = text_of(elements, "NextContinuationToken").is_some_and(|it| !it.is_empty());
    if text_of(elements, "IsTruncated") == Some("true") && !has_token {
        return Err(rejected("a listing is cut off: the store must support ListObjectsV2"));
    }
    let (mut kept, mut from) = (Vec::with_capacity(body.len()), 0);
    for item in items(elements) {
        let key = text_of(item, "Key").or_else(|| text_of(item, "Prefix"));
        if let Some(whole) = item.last().filter(|_| key.is_some_and(|it| Path::parse(it).is_err()))
        {
            kept.extend_from_slice(&body[from..whole.span.start]);
            from = whole.span.end;
        }
    }
    kept.extend_from_slice(&body[from..]);
    Ok(kept.into())
}

fn session(elements: &[Element]) -> Result<(), Cause> {
    let is_header = |one: &&Element| matches!(&*one.name, "SessionToken" | "AccessKeyId");
    match elements.iter().filter(is_header).any(|one| one.text.contains(char::is_control)) {
        true => Err(rejected("the credentials of the session have a control character")),
        false => Ok(()),
    }
}

/// Checks that a token or role name is safe to put into a header or a URL.
fn word(body: &[u8]) -> Result<Bytes, Cause> {
    let word = body.trim_ascii();
    let fits = |byte: &u8| byte.is_ascii_alphanumeric() || b"+=,.@_-/:~".contains(byte);
    match word.len() <= TEXT_BYTES_MAX && word.iter().all(fits) {
        true => Ok(Bytes::copy_from_slice(word)),
        false => Err(rejected("the answer is neither a token nor the name of a role")),
    }
}

fn rejected(why: impl std::fmt::Display) -> Cause {
    FaultKind::Protocol.because(why)
}

struct Element {
    name: String,
    /// 0 for the root.
    depth: usize,
    text: String,
    /// Its bytes in the document, with the tags.
    span: Range<usize>,
}

/// The elements in the order of their end tags, so each follows its children. `None` for malformed XML.
fn elements(body: &[u8]) -> Option<Vec<Element>> {
    // The reader's positions do not count a byte order mark.
    let document = holdfast_settings::without_byte_order_marks(str::from_utf8(body).ok()?);
    let mark = body.len() - document.len();
    let mut reader = Reader::from_str(document);
    reader.config_mut().expand_empty_elements = true;
    let (mut open, mut closed) = (Vec::<Element>::new(), Vec::new());
    while open.len() + closed.len() < ELEMENTS_MAX {
        let start = mark + usize::try_from(reader.buffer_position()).ok()?;
        let text = match reader.read_event().ok()? {
            Event::Start(tag) => {
                let name = String::from_utf8_lossy(tag.local_name().as_ref()).into_owned();
                open.push(Element { name, depth: open.len(), text: String::new(), span: start..0 });
                continue;
            }
            Event::End(_) => {
                let mut element = open.pop()?;
                element.span.end = mark + usize::try_from(reader.buffer_position()).ok()?;
                closed.push(element);
                match open.is_empty() {
                    true => return Some(closed),
                    false => continue,
                }
            }
            Event::Text(text) => text.decode().ok()?.into_owned(),
            Event::CData(text) => text.decode().ok()?.into_owned(),
            Event::GeneralRef(name) => {
                // XML has no way to write some characters that a key may have.
                let reference = format!("&{};", name.decode().ok()?);
                unescape(&reference).map_or_else(|_| "\0".to_owned(), Into::into)
            }
            // A DOCTYPE is refused, because it can define further entities.
            Event::Eof | Event::DocType(_) => return None,
            _ => continue,
        };
        if let Some(element) = open.last_mut().filter(|element| element.depth > 0) {
            element.text.push_str(&text);
        }
    }
    None
}

/// Splits `elements` into one slice per child of the root: its descendants, then the child.
fn items(elements: &[Element]) -> impl Iterator<Item = &[Element]> {
    elements.split_inclusive(|element| element.depth <= 1)
}

fn text_of<'a>(elements: &'a [Element], name: &str) -> Option<&'a str> {
    elements.iter().find(|element| element.name == name).map(|element| element.text.as_str())
}

/// The length limit for a value in an answer. The value may become part of a URL, which may have 64
/// KiB, and percent-encoding can triple its length.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// A page of a listing has about 10,000 elements.
const ELEMENTS_MAX: usize = 200_000;

const REASON_CHARS_MAX: usize = 300;

/// A message counts as quoting a credential if the two have this many bytes in common.
const QUOTE_BYTES_MIN: usize = 12;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn checked(kind: Kind, body: &str) -> Result<Bytes, Cause> {
        let answer = Response::new(Bytes::copy_from_slice(body.as_bytes()));
        Asked { kind, secrets: vec![Vec::new()] }.checked(answer).map(Response::into_body)
    }

    #[test]
    fn a_value_that_becomes_a_header_has_no_line_end() {
        assert_eq!(checked(Kind::Word, "role-1\r\n"), Ok("role-1".into()));
        assert!(checked(Kind::Word, "one\ntwo").is_err());
        let session = |token| format!("<R><C><SessionToken>{token}</SessionToken></C></R>");
        assert!(checked(Kind::Session, &session("ab")).is_ok());
        assert!(checked(Kind::Session, &session("a&#10;b")).is_err());
    }

    proptest! {
        #[test]
        fn only_keys_that_the_client_cannot_represent_are_removed_from_a_listing(
            keys in prop::collection::vec("(a|é|/|\\.|&amp;|&#1;){1,4}", 0..6),
            head in "(\u{feff})?(<\\?xml version=\"1.0\"\\?>\n)?",
        ) {
            let page = |keys: &[String]| {
                let items = keys.iter().map(|key| format!("<Contents><Key>{key}</Key><a/></Contents>"));
                format!("{head}<ListBucketResult>{}</ListBucketResult>", items.collect::<String>())
            };
            let mut kept = keys.clone();
            kept.retain(|key| !key.contains("&#1;") && Path::parse(key).is_ok());
            prop_assert_eq!(checked(Kind::List, &page(&keys)), Ok(page(&kept).into()));
        }

        #[test]
        fn no_answer_causes_a_panic(
            body in "\u{feff}{0,2}(<List>|<Delete>)?(</?(Key|Error|Code|List|Delete)/?>|//|&|;|é|<!--|-->|<){0,12}",
        ) {
            for kind in [Kind::List, Kind::DeleteMany, Kind::BeginUpload, Kind::Session, Kind::Word] {
                prop_assert!(checked(kind, &body).err().is_none_or(|why| why.text.len() < 1000));
            }
        }
    }
}
