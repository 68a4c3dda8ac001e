//! Writes keys as text that is safe to show, and reads that text back.
//!
//! Laws: (1) different keys have different texts; (2) a text has no character that stands alone and is
//! invisible, changes the direction of writing, or controls a terminal; (3) a slash stays a slash.
//!
//! Worked example: the bytes `a`, 0xff, `\` and a line feed are `a\xff\\\x0a`.

use std::fmt::Write;

pub fn text(key: &[u8]) -> String {
    let mut text = String::with_capacity(key.len());
    for chunk in key.utf8_chunks() {
        // The character before, unless it is escaped.
        let mut before = None;
        for letter in chunk.valid().chars() {
            before = is_visible(letter, before).then_some(letter);
            match before {
                Some('\\') => text.push_str("\\\\"),
                Some(_) => text.push(letter),
                None => escape(letter.encode_utf8(&mut [0; 4]).as_bytes(), &mut text),
            }
        }
        escape(chunk.invalid(), &mut text);
    }
    // Escape a trailing space, which would be invisible.
    if text.ends_with(' ') {
        text.pop();
        escape(b" ", &mut text);
    }
    text
}

/// Parses key text back into bytes. A backslash that begins no escape stands for itself, as people
/// type it.
pub fn bytes(text: &str) -> Vec<u8> {
    let (mut key, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
    let digit = |byte: &u8| char::from(*byte).to_digit(16).map(|digit| digit as u8);
    loop {
        let (byte, length) = match rest {
            [] => return key,
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', b'x', high, low, ..] => {
                digit(high).zip(digit(low)).map_or((b'\\', 1), |(high, low)| (high << 4 | low, 4))
            }
            [byte, ..] => (*byte, 1),
        };
        key.push(byte);
        rest = &rest[length..];
    }
}

/// Whether a character is printable, or shapes the one before it.
fn is_visible(letter: char, before: Option<char>) -> bool {
    match (letter, before) {
        (' '..='~', _) => true,
        // Joiners and variation selectors shape emoji and some scripts. Beside ASCII they would hide.
        ('\u{200c}' | '\u{200d}' | '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}', _)
        | ('\u{34f}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}', _) => {
            before.is_some_and(|before| !before.is_ascii())
        }
        // The standard library escapes a combining mark only at the start of a text.
        (_, Some(before)) if before != '/' => {
            letter.escape_debug().len() == 1 || format!("a{letter}").escape_debug().count() == 2
        }
        _ => letter.escape_debug().len() == 1,
    }
}

fn escape(bytes: &[u8], text: &mut String) {
    bytes.iter().for_each(|byte| write!(text, "\\x{byte:02x}").expect("a string takes everything"));
}

#[cfg(test)]
mod tests {
    use holdfast_core::support::rng::Rng;

    use super::*;

    #[test]
    fn every_key_survives_a_round_trip_through_text_and_every_text_can_be_parsed() {
        let parts: [&[u8]; 10] = [
            b"\\",
            b"x",
            b"4",
            b"f",
            b"/",
            b"\xff",
            b"\xc3",
            b"\x1b",
            "é".as_bytes(),
            "\u{202e}".as_bytes(),
        ];
        let mut rng = Rng::new(1);
        for _ in 0..20_000 {
            let key: Vec<u8> =
                (0..rng.below(9)).flat_map(|_| parts[rng.below(10) as usize]).copied().collect();
            assert_eq!(bytes(&text(&key)), key);
            assert!(!text(&key).contains(['\x1b', '\u{202e}']));
            let typed = String::from_utf8_lossy(&key);
            assert!(bytes(&typed).len() <= typed.len());
        }
        assert_eq!(text(b"a\xff\\\n'\xc3\xa9"), r"a\xff\\\x0a'é");
        assert_eq!(text("हिन्दी a ".as_bytes()), r"हिन्दी a\x20");
        for printable in
            ["cafe\u{301}", "❤️", "👩\u{200d}💻", "שָׁלוֹם", "می\u{200c}خواهم", "日本語", "น้ำ"]
        {
            assert_eq!(text(printable.as_bytes()), printable);
        }
        assert_eq!(text("a\u{200d}\u{301}/\u{301}".as_bytes()), r"a\xe2\x80\x8d\xcc\x81/\xcc\x81");
        assert_eq!(bytes(r"C:\xyz\"), br"C:\xyz\");
    }
}
