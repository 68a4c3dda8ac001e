//! The headers of requests and answers: [`Head`] keeps the needed ones (HTTP status, grpc-status,
//! grpc-message; for the null server, the path), and [`Encoder`] writes those of a request.
//!
//! A request's headers enter the server's table at their first use. After that, they take one byte
//! each, as with real clients. Leaves out HPACK's decoder, which is that of [`holdfast_net`].

use holdfast_net::http2::hpack::{Decoder, Field};

use super::frame::Call;

#[derive(Debug, Default)]
pub(in crate::loadgen) struct Head {
    pub http: Option<u32>,
    pub grpc: Option<u32>,
    pub message: Option<String>,
    pub call: Option<Call>,
}

impl Head {
    /// Decodes a header block. `decoder` must have decoded all earlier ones of the connection.
    pub(crate) fn decode(decoder: &mut Decoder, block: &[u8]) -> Result<Head, String> {
        let mut head = Head::default();
        let decoded = decoder.decode(block, usize::MAX, |field| head.take(field));
        decoded.map_err(|error| error.text().to_owned())?;
        Ok(head)
    }

    fn take(&mut self, field: Field<'_>) {
        let value = field.value;
        let number = || std::str::from_utf8(value).ok().and_then(|value| value.parse().ok());
        match field.name {
            b":status" => self.http = Some(number().unwrap_or(0)),
            b"grpc-status" => self.grpc = Some(number().unwrap_or(u32::MAX)),
            b"grpc-message" => self.message = Some(String::from_utf8_lossy(value).into_owned()),
            b":path" => self.call = Call::of(value),
            _ => {}
        }
    }
}

pub(in crate::loadgen) struct Encoder {
    /// The headers in the server's HPACK dynamic table, in the order of their insertion.
    sent: Vec<&'static str>,
    /// Whether the server's table is large enough for all headers of a request.
    pub indexing: bool,
    is_secure: bool,
    /// The token that all requests carry. It must not change after the first request.
    pub token: Option<String>,
}

impl Encoder {
    pub(crate) fn new(is_secure: bool) -> Encoder {
        Encoder { sent: Vec::new(), indexing: true, is_secure, token: None }
    }

    pub(crate) fn request(&mut self, out: &mut Vec<u8>, authority: &str, path: &'static str) {
        out.push(0x83); // :method POST
        out.push(if self.is_secure { 0x87 } else { 0x86 }); // :scheme https, or http
        self.field(out, path, Name::Static(4), path);
        self.field(out, ":authority", Name::Static(1), authority);
        self.field(out, "content-type", Name::Static(31), "application/grpc");
        self.field(out, "user-agent", Name::Static(58), "holdfast-loadgen");
        self.field(out, "te", Name::New("te"), "trailers");
        if let Some(token) = self.token.clone() {
            self.field(out, "token", Name::New("token"), &token);
        }
    }

    fn field(&mut self, out: &mut Vec<u8>, header: &'static str, name: Name, value: &str) {
        if let Some(nth) = self.sent.iter().position(|sent| *sent == header) {
            out.push(0x80 | (62 + self.sent.len() - 1 - nth) as u8);
            return;
        }
        let (flag, limit) = if self.indexing { (0x40, 63) } else { (0, 15) };
        match name {
            Name::Static(index) if index < limit => out.push(flag | index),
            Name::Static(index) => out.extend_from_slice(&[flag | limit, index - limit]),
            Name::New(name) => {
                out.push(flag);
                literal(out, name);
            }
        }
        literal(out, value);
        if self.indexing {
            self.sent.push(header);
        }
    }
}

/// A header's name: an index of the static table, or written out.
#[derive(Clone, Copy)]
enum Name {
    Static(u8),
    New(&'static str),
}

fn literal(out: &mut Vec<u8>, string: &str) {
    assert!(string.len() < 127, "paths and addresses are short");
    out.push(string.len() as u8);
    out.extend_from_slice(string.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_request_takes_seven_bytes_and_decodes_like_the_first() {
        let (mut encoder, mut decoder) = (Encoder::new(false), Decoder::default());
        let (mut first, mut second) = (Vec::new(), Vec::new());
        encoder.request(&mut first, "a", Call::Put.path());
        encoder.request(&mut second, "a", Call::Put.path());
        assert_eq!(second, [0x83, 0x86, 0xc2, 0xc1, 0xc0, 0xbf, 0xbe]);
        for block in [first, second] {
            let head = Head::decode(&mut decoder, &block).expect("our own");
            assert_eq!(head.call, Some(Call::Put));
        }
    }

    #[test]
    fn a_grpc_status_is_also_decoded_from_the_dynamic_table() {
        let mut decoder = Decoder::default();
        let mut decode = |block: &[u8]| Head::decode(&mut decoder, block);
        let mut block = vec![0x88, 0x40, 11];
        block.extend_from_slice(b"grpc-status\x015");
        assert_eq!(decode(&block).expect("a block").grpc, Some(5));
        let head = decode(&[0x88, 0xbe]).expect("a block");
        assert_eq!((head.http, head.grpc), (Some(200), Some(5)));
        assert!(decode(&[0xff]).is_err(), "it ends early");
    }
}
