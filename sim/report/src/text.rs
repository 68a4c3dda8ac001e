//! Turns the caller's texts and numbers into HTML text.
//!
//! Laws:
//! 1. No result has a character that HTML interprets, in an element or in a quoted attribute.
//! 2. Control characters, characters that change the direction of writing, and bytes that are not
//!    UTF-8 appear as escapes.
//! 3. A long text is shortened in the middle, because an operation's answer stands at its end.
//!
//! Worked example: the bytes `<b>`, 0 and 255 become `&lt;b&gt;\x00\xff`.

use std::time::Duration;

/// The most bytes of a name, and of the text in a tooltip.
pub(crate) const SHORT: usize = 96;
/// The most bytes of a text in a table.
pub(crate) const LONG: usize = 600;
const PARAGRAPH: usize = 8000;

/// Escapes keys and values. A backslash is doubled, so that no key looks like the escape of another.
pub(crate) fn data(bytes: &[u8], bytes_max: usize) -> String {
    shortened(bytes, bytes_max, &[])
}

/// Escapes one line of a program's output.
pub(crate) fn line(text: &str, bytes_max: usize) -> String {
    shortened(text.as_bytes(), bytes_max, &['\\'])
}

/// Escapes several lines of a program's output.
pub(crate) fn paragraph(text: &str) -> String {
    shortened(text.as_bytes(), PARAGRAPH, &['\\', '\n'])
}

fn shortened(bytes: &[u8], bytes_max: usize, verbatim: &[char]) -> String {
    if bytes.len() <= bytes_max {
        return escaped(bytes, verbatim);
    }
    // A character of UTF-8 has at most three bytes after its first.
    let start_of_character = |at: usize| {
        (at.saturating_sub(3)..=at).rev().find(|at| bytes[*at] & 0xc0 != 0x80).unwrap_or(at)
    };
    let head = start_of_character(bytes_max / 2);
    let tail = start_of_character(bytes.len() - bytes_max / 2);
    let (begin, end) = (escaped(&bytes[..head], verbatim), escaped(&bytes[tail..], verbatim));
    format!("{begin} [… {} …] {end}", counted(tail - head, "byte"))
}

fn escaped(bytes: &[u8], verbatim: &[char]) -> String {
    let mut html = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '&' => html += "&amp;",
                '<' => html += "&lt;",
                '>' => html += "&gt;",
                '"' => html += "&quot;",
                '\'' => html += "&#39;",
                _ if verbatim.contains(&character) => html.push(character),
                _ if character.is_ascii() => html += &(character as u8).escape_ascii().to_string(),
                // `escape_debug` escapes invisible and combining characters.
                _ => html.extend(character.escape_debug()),
            }
        }
        html += &chunk.invalid().escape_ascii().to_string();
    }
    html
}

/// A number with commas: `12,345`.
pub(crate) fn number(count: usize) -> String {
    match count {
        0..1000 => count.to_string(),
        _ => format!("{},{:03}", number(count / 1000), count % 1000),
    }
}

/// A number with its noun: `1 fault`, `2 faults`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", number(count), if count == 1 { "" } else { "s" })
}

/// A time since the start of the run, to the microsecond.
pub(crate) fn moment(at: Duration) -> String {
    format!("{}.{:06} s", at.as_secs(), at.subsec_micros())
}

/// A length of time, with its unit.
pub(crate) fn length(time: Duration) -> String {
    let (value, unit) = match time.as_secs_f64() {
        seconds @ 1.0.. => (seconds, "s"),
        seconds @ 0.001.. => (seconds * 1e3, "ms"),
        seconds => (seconds * 1e6, "µs"),
    };
    format!("{} {unit}", (value * 10.0).round() / 10.0)
}

/// A note that `count` items are left out. Empty if `count` is 0.
pub(crate) fn left_out(count: usize, noun: &str) -> String {
    match count {
        0 => String::new(),
        _ => format!("<p class='note'>Left out: {}.</p>\n", counted(count, noun)),
    }
}
