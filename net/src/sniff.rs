//! Detects a client's protocol by its first bytes. As in etcd, one port serves gRPC and HTTP/1.
//!
//! This is a pure function of the received bytes. While the result is [`Sniffed::More`], the caller
//! reads on, for as long as it is willing to wait. A decision needs at most as many bytes as
//! [`PREFACE`] has. Not handled here: TLS, where ALPN names the version of HTTP.
//!
//! Worked example: `P` can begin the preface or an HTTP/1 method, so the result is `More`. The
//! whole preface is `Http2`, `GET ` is `Http1`, and a TLS handshake on a port without TLS is `Tls`.

/// The first bytes of every HTTP/2 connection (RFC 9113, 3.4).
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const METHODS: [&[u8]; 9] =
    [b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"OPTIONS", b"PATCH", b"TRACE", b"CONNECT"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sniffed {
    /// There are not enough bytes for a decision.
    More,
    /// HTTP/2 with prior knowledge: gRPC.
    Http2,
    /// An HTTP/1 request line.
    Http1,
    /// A TLS handshake on a port without TLS: the client's URL says https.
    Tls,
    /// An unknown protocol. The caller closes the connection.
    Garbage,
}

pub fn sniff(bytes: &[u8]) -> Sniffed {
    let common = bytes.len().min(PREFACE.len());
    if bytes[..common] == PREFACE[..common] {
        return if common == PREFACE.len() { Sniffed::Http2 } else { Sniffed::More };
    }
    if bytes[0] == 0x16 {
        return match bytes.get(1) {
            None => Sniffed::More,
            Some(0x03) => Sniffed::Tls,
            Some(_) => Sniffed::Garbage,
        };
    }
    let begins = |method: &&[u8]| {
        let common = bytes.len().min(method.len());
        bytes[..common] == method[..common] && matches!(bytes.get(common), None | Some(b' '))
    };
    match METHODS.iter().copied().find(|method| begins(method)) {
        Some(method) if bytes.len() > method.len() => Sniffed::Http1,
        Some(_) => Sniffed::More,
        None => Sniffed::Garbage,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_preface_is_detected_as_http2() {
        for length in 0..PREFACE.len() {
            assert_eq!(sniff(&PREFACE[..length]), Sniffed::More, "{length} bytes");
        }
        assert_eq!(sniff(PREFACE), Sniffed::Http2);
        assert_eq!(sniff(&[&PREFACE[..], b"\0\0\0\x04"].concat()), Sniffed::Http2);
    }

    #[test]
    fn http_methods_are_detected_as_http1() {
        for line in
            ["GET /health HTTP/1.1\r\n", "POST /v3/kv/put", "PUT /", "PATCH /", "OPTIONS * "]
        {
            assert_eq!(sniff(line.as_bytes()), Sniffed::Http1, "{line}");
        }
        assert_eq!(sniff(b"PUT"), Sniffed::More);
    }

    #[test]
    fn other_protocols_are_refused_after_few_bytes() {
        assert_eq!(sniff(b"PRI * HTTP/1.1"), Sniffed::Garbage);
        assert_eq!(sniff(b"get /"), Sniffed::Garbage);
        assert_eq!(sniff(b" "), Sniffed::Garbage);
        assert_eq!(sniff(b"INVALID CONNECTION PREFACE"), Sniffed::Garbage);
        assert_eq!(sniff(b"GETS /"), Sniffed::Garbage);
        assert_eq!(sniff(&[0x16, 3, 1]), Sniffed::Tls);
        assert_eq!(sniff(&[0x16, 9]), Sniffed::Garbage);
        assert_eq!(sniff(&[0xF5, b'H', b'F', b'P']), Sniffed::Garbage, "a peer on the client port");
    }

    #[test]
    fn a_decision_comes_within_the_preface_length() {
        let mut bytes = [0u8; 24];
        for seed in 0..200_000u32 {
            let mut x = seed;
            for byte in &mut bytes {
                x = x.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                *byte = if seed % 2 == 0 { b'A' + (x >> 24) as u8 % 26 } else { (x >> 24) as u8 };
            }
            assert_ne!(sniff(&bytes), Sniffed::More, "{bytes:?}");
        }
    }
}
