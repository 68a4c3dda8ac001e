//! Finds methods by their short names, and converts messages between text and bytes.
//!
//! Messages are read by the descriptors of `net/proto`, so every field is seen, and a field that
//! those files do not have is printed by its number. Text is protobuf's text format on one line.
//!
//! Worked example: `KV.Put` with `key:"a",value:"1"` is the path `/etcdserverpb.KV/Put` and the
//! bytes `0a 01 61 12 01 31`.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_net::gateway::Route;
use prost::Message;
use prost_reflect::text_format::FormatOptions;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor};

#[derive(Clone, Debug)]
pub struct Method {
    /// `KV.Put`
    pub name: String,
    /// `/etcdserverpb.KV/Put`
    pub path: String,
    /// `/v3/kv/put`, if the call is to go through the JSON gateway.
    pub json: Option<String>,
    pub input: MessageDescriptor,
    pub output: MessageDescriptor,
    /// Whether the server may answer with any number of messages.
    pub streams: bool,
    /// Whether the client may send any number of messages.
    pub takes_stream: bool,
}

impl Method {
    fn of(method: &MethodDescriptor, json: bool) -> Method {
        let service = method.parent_service();
        let path = format!("/{}/{}", service.full_name(), method.name());
        let leads_there =
            |known: &String| Route::find(known).is_some_and(|route| route.method.path() == path);
        Method {
            name: format!("{}.{}", service.name(), method.name()),
            json: if json { Route::paths().find(leads_there) } else { None },
            path,
            input: method.input(),
            output: method.output(),
            streams: method.is_server_streaming(),
            takes_stream: method.is_client_streaming(),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Schema {
    methods: BTreeMap<String, Method>,
}

impl Schema {
    /// Loads the methods of `net/proto`. With `json`, the methods that the JSON gateway supports
    /// are called through it.
    pub fn new(json: bool) -> Schema {
        let pool = DescriptorPool::decode(holdfast_net::proto::DESCRIPTORS);
        let pool = pool.expect("the build wrote descriptors");
        let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
        let methods = methods.map(|method| Method::of(&method, json));
        Schema { methods: methods.map(|method| (method.name.clone(), method)).collect() }
    }

    /// The method with this short name. A name that begins with `/` is any gRPC path, even an
    /// unknown one, and gets the message types of Range.
    ///
    /// # Errors
    /// No method has this name.
    pub fn method(&self, name: &str) -> Result<Method, String> {
        let known = |name: &str| {
            self.methods.get(name).cloned().ok_or_else(|| format!("no method is called {name}"))
        };
        match name.strip_prefix('/') {
            None => known(name),
            Some(_) => {
                let (name, path) = (name.to_owned(), name.to_owned());
                Ok(Method { name, path, json: None, ..known("KV.Range")? })
            }
        }
    }

    /// The method at a gateway path of this or an older API version. An unknown path gives Range.
    ///
    /// # Panics
    /// The schema has no method Range.
    pub fn behind(&self, path: &str) -> Method {
        let route = Route::find(&path.replacen("/v3beta/", "/v3/", 1));
        let found = route.and_then(|route| {
            self.methods.values().find(|method| method.path == route.method.path())
        });
        found.unwrap_or(&self.methods["KV.Range"]).clone()
    }

    /// All short names, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.methods.keys().map(String::as_str)
    }
}

/// Encodes a message from text. Text after the word `raw` is taken as bytes, with octal escapes
/// such as `\377`.
///
/// # Errors
/// The text is not a message of this type.
pub fn encode(text: &str, message: &MessageDescriptor) -> Result<Bytes, String> {
    if let Some(raw) = text.strip_prefix("raw ") {
        return unescape(raw).ok_or_else(|| format!("no bytes: {raw}"));
    }
    let read = DynamicMessage::parse_text_format(message.clone(), text);
    let read = read.map_err(|cause| format!("{}: {cause}: {text}", message.name()))?;
    Ok(read.encode_to_vec().into())
}

fn unescape(text: &str) -> Option<Bytes> {
    let mut parts = text.split('\\');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(3)?;
        bytes.push(u8::from_str_radix(digits, 8).ok()?);
        bytes.extend(rest.bytes());
    }
    Some(bytes.into())
}

pub fn decode(bytes: &Bytes, message: &MessageDescriptor) -> Result<DynamicMessage, String> {
    DynamicMessage::decode(message.clone(), bytes.clone())
        .map_err(|cause| format!("{}: {cause}: {bytes:?}", message.name()))
}

pub fn print(message: &DynamicMessage) -> String {
    let options =
        FormatOptions::new().skip_unknown_fields(false).print_message_fields_in_index_order(false);
    message.to_text_format_with_options(&options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_convert_between_text_and_bytes() {
        let schema = Schema::new(false);
        let put = schema.method("KV.Put").expect("a method");
        assert_eq!(put.path, "/etcdserverpb.KV/Put");
        let bytes = encode(r#"key:"a",value:"1\000""#, &put.input).expect("text");
        assert_eq!(&bytes[..], b"\x0a\x01a\x12\x021\0");
        let message = decode(&bytes, &put.input).expect("bytes");
        assert_eq!(print(&message), r#"key:"a",value:"1\000""#);
        let unknown = decode(&Bytes::from_static(b"\xf8\x01\x07"), &put.input).expect("bytes");
        assert_eq!(print(&unknown), "31:7");
        assert_eq!(encode("raw \\377a\\000", &put.input), Ok(Bytes::from_static(b"\xffa\0")));
        assert!(encode("raw \\9", &put.input).is_err());
    }

    #[test]
    fn only_methods_of_the_gateway_have_a_json_path() {
        let path = |name| Schema::new(true).method(name).expect("a method").json;
        assert_eq!(path("Lease.LeaseRevoke").as_deref(), Some("/v3/kv/lease/revoke"));
        assert_eq!((path("KV.RangeStream"), path("Health.Check")), (None, None));
    }

    #[test]
    fn every_service_is_known() {
        let schema = Schema::new(false);
        assert!(schema.names().count() >= 52, "{:?}", schema.names().collect::<Vec<_>>());
        assert!(schema.method("Watch.Watch").expect("a method").takes_stream);
        assert!(schema.method("Health.Watch").expect("a method").streams);
        assert!(schema.method("KV.Nothing").is_err());
    }
}
