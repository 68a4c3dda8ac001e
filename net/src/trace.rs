//! Parses the field `traceparent` of W3C Trace Context, which names the client's span that has made
//! a call.
//!
//! Worked example: `00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01` is the span `b7ad…` of
//! the trace `0af7…`, which the client records.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    pub trace: [u8; 16],
    /// The id of the client's span in the trace.
    pub span: [u8; 8],
    /// Whether the client records the trace.
    pub is_sampled: bool,
}

pub const FIELD: &[u8] = b"traceparent";

/// The length of the part that all versions have.
const LENGTH: usize = 55;

impl TraceParent {
    /// Parses a value. `None` if it is invalid. Later versions may have more at the end, which is
    /// ignored.
    pub fn parse(value: &[u8]) -> Option<TraceParent> {
        let (known, rest) = value.split_at_checked(LENGTH)?;
        let [version] = hex(&known[..2])?;
        let has_rest = !rest.is_empty();
        if version == 0xff || (has_rest && (version == 0 || rest[0] != b'-')) {
            return None;
        }
        if [2, 35, 52].iter().any(|at| known[*at] != b'-') {
            return None;
        }
        let (trace, span, [flags]) =
            (hex(&known[3..35])?, hex(&known[36..52])?, hex(&known[53..])?);
        let is_valid = trace != [0; 16] && span != [0; 8];
        is_valid.then_some(TraceParent { trace, span, is_sampled: flags & 1 == 1 })
    }
}

/// Decodes hexadecimal digits. Only lower case is valid.
fn hex<const N: usize>(digits: &[u8]) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(digits.chunks_exact(2)) {
        for digit in pair {
            let value = match digit {
                b'0'..=b'9' => digit - b'0',
                b'a'..=b'f' => digit - b'a' + 10,
                _ => return None,
            };
            *byte = *byte << 4 | value;
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const GOOD: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn a_valid_traceparent_is_parsed() {
        let parent = TraceParent::parse(GOOD.as_bytes()).expect("it is good");
        assert_eq!((parent.trace[0], parent.trace[15]), (0x0a, 0x9c));
        assert_eq!((parent.span[0], parent.span[7], parent.is_sampled), (0xb7, 0x31, true));
        let other = GOOD.replace("-01", "-02");
        assert!(!TraceParent::parse(other.as_bytes()).expect("it is good").is_sampled);
        let later = format!("{}-more", GOOD.replacen("00", "01", 1));
        assert_eq!(TraceParent::parse(later.as_bytes()), Some(parent));
    }

    #[test]
    fn an_invalid_traceparent_is_ignored() {
        let zeros = "0".repeat(32);
        for bad in [
            "",
            "00",
            &GOOD[..54],
            &format!("{GOOD}-more"),
            &GOOD.to_uppercase(),
            &GOOD.replacen("00", "ff", 1),
            &GOOD.replace('-', "_"),
            &GOOD.replace("0af7651916cd43dd8448eb211c80319c", &zeros),
            &GOOD.replace("b7ad6b7169203331", &zeros[..16]),
            &format!("{}more", GOOD.replacen("00", "01", 1)),
        ] {
            assert_eq!(TraceParent::parse(bad.as_bytes()), None, "{bad}");
        }
    }

    proptest! {
        #[test]
        fn every_written_traceparent_is_parsed_back(trace: u128, span: u64, is_sampled: bool) {
            let text = format!("00-{trace:032x}-{span:016x}-{:02x}", u8::from(is_sampled));
            let parent = TraceParent { trace: trace.to_be_bytes(), span: span.to_be_bytes(), is_sampled };
            let expected = (trace != 0 && span != 0).then_some(parent);
            prop_assert_eq!(TraceParent::parse(text.as_bytes()), expected);
        }

        #[test]
        fn parsing_any_bytes_does_not_panic(at in 0..55_usize, byte: u8, rest: Vec<u8>) {
            let mut value = GOOD.as_bytes().to_vec();
            value[at] = byte;
            value.extend(rest);
            TraceParent::parse(&value);
        }
    }
}
