//! Keeps keys, passwords and tokens out of messages.
//!
//! Parsers never quote the content of a secret file. But an operator can give a secret where
//! something else is expected, and errors quote wrong values. So every line of the log and every
//! error of a tool passes through [`hidden`], which recognizes secrets by their form.
//!
//! The normal output of the tools is not filtered: they print what is stored, even if that is a
//! private key.
//!
//! Worked example: `--key-file "$(cat a.key)"` gives the error
//! `--key-file [hidden]: cannot be read: …`.

use std::borrow::Cow;
use std::ffi::OsString;
use std::ops::Range;
use std::path::Path;

pub const HIDDEN: &str = "[hidden]";

/// Returns the text with private keys, JSON web tokens and the user information of URLs hidden.
pub fn hidden(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    for find in [pem_key, encoded, user_information] {
        let (mut kept, mut from) = (String::new(), 0);
        while let Some(secret) = find(&text[from..]) {
            kept.extend([&text[from..from + secret.start], HIDDEN]);
            from += secret.end;
        }
        if from > 0 {
            text = Cow::Owned(kept + &text[from..]);
        }
    }
    text
}

/// Formats the path of a secret's file for a message. Hides it if it may be the secret itself.
pub fn file(path: &Path) -> Cow<'_, str> {
    let text = path.to_string_lossy();
    let is_plain = |name: &str| {
        let has = |kind: fn(&u8) -> bool| name.as_bytes().iter().any(kind);
        let is_mixed = has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase);
        !(name.len() >= 16 && is_mixed && has(u8::is_ascii_digit))
    };
    let has_ending = path.extension().is_some_and(|ending| (2..=5).contains(&ending.len()));
    let is_path = (text.starts_with(['/', '.']) || has_ending)
        && !text.contains(['\n', '+', '='])
        && text.split(['/', '.', '-', '_']).all(is_plain);
    if is_path || path.exists() { text } else { HIDDEN.into() }
}

/// Whether the name of a flag or variable says that its value is secret, even if it is misspelt.
pub fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["pas", "pw", "secret", "token", "jwt", "cred", "auth"].iter().any(|part| name.contains(part))
}

/// The value of a flag or variable, for a message. Of `user:password`, only the user is shown.
pub fn value<'a>(name: &str, value: &'a str) -> Cow<'a, str> {
    match value.split_once(':') {
        _ if value.is_empty() => value.into(),
        _ if is_secret_name(name) => HIDDEN.into(),
        Some((user, _)) if name.to_ascii_lowercase().contains("user") => {
            format!("{user}:{HIDDEN}").into()
        }
        _ => value.into(),
    }
}

/// A malformed argument, for a message. It may be a flag's name with its value, as in
/// `-password=x` or `"--password x"`.
pub fn argument(text: &str) -> String {
    match text.find(['=', ' ', ':']) {
        Some(at) => format!("{}{}", &text[..=at], value(&text[..at], &text[at + 1..])),
        None => text.to_owned(),
    }
}

/// The arguments of a member without its password, for the HTTP endpoints that show them to any client.
pub fn command_line(words: impl Iterator<Item = OsString>) -> impl Iterator<Item = String> {
    let mut is_password = false;
    words.map(move |word| {
        let word = word.to_string_lossy();
        match (
            std::mem::replace(&mut is_password, word.ends_with("-password")),
            word.split_once('='),
        ) {
            (true, _) => HIDDEN.to_owned(),
            (_, Some((flag, _))) if flag.ends_with("-password") => format!("{flag}={HIDDEN}"),
            _ => hidden(&word).into_owned(),
        }
    })
}

/// The body of a private key in PEM. Its line ends may be missing, replaced or escaped.
fn pem_key(text: &str) -> Option<Range<usize>> {
    text.match_indices("PRIVATE KEY-").find_map(|(at, label)| {
        let start = text.len() - text[at + label.len()..].trim_start_matches('-').len();
        let rest = &text[start..];
        let before = text[..at].trim_end_matches(|it: char| it.is_ascii_uppercase() || it == ' ');
        if text[before.len()..at].starts_with("END") {
            return None;
        }
        let cut = || run(rest, |it| is_base64(it) || it.is_whitespace() || it == '\\');
        let length =
            rest.find("--END").map_or_else(cut, |end| rest[..end].trim_end_matches('-').len());
        (length > 0).then_some(start..start + length)
    })
}

/// Finds a secret by its known prefix. The secret is one long word, or several lines of such words.
fn encoded(text: &str) -> Option<Range<usize>> {
    let is_part = |it: char| is_base64(it) || matches!(it, '-' | '_' | '.');
    let is_long = |rest: &str| {
        let fits = |it: &char| if rest.starts_with('M') { is_base64(*it) } else { is_part(*it) };
        rest.chars().take(WORD_CHARS_MIN).filter(fits).count() == WORD_CHARS_MIN
    };
    let mut before = ' ';
    let start = text.char_indices().find(|(at, letter)| {
        let follows_word = std::mem::replace(&mut before, *letter).is_ascii_alphanumeric();
        let (rest, is_escaped) = (&text[*at..], text[..*at].ends_with("\\n"));
        (!follows_word || is_escaped)
            && BEGINNINGS.iter().any(|beginning| rest.starts_with(beginning))
            && is_long(rest)
    });
    let start = start?.0;
    let mut end = start + run(&text[start..], is_part);
    // A long line may continue on the next one, as in wrapped base64.
    let mut line = end - start;
    while line >= WORD_CHARS_MIN {
        let rest = text[end..].trim_start_matches("\\r").trim_start_matches("\\n").trim_start();
        line = run(rest, is_base64);
        if line > 0 {
            end = text.len() - rest.len() + line;
        }
    }
    Some(start..end)
}

/// What is before the `@` in `scheme://user:password@host`, or the password in
/// `user:password@host`.
fn user_information(text: &str) -> Option<Range<usize>> {
    let ends_word = |it: char| it.is_whitespace() || it == '"';
    let mut from = 0;
    while let Some(first) = text[from..].find('@').map(|at| from + at) {
        // A password can contain `@`, so the last one of this URL counts.
        let rest = &text[first..];
        let ends_url = |(at, it): &(usize, char)| ends_word(*it) || rest[*at..].starts_with("://");
        let end = rest.char_indices().find(ends_url).map_or(rest.len(), |(at, _)| at);
        let at = first + rest[..end].rfind('@').unwrap_or(0);
        let before = &text[from..at];
        let word = before.rsplit(ends_word).next().unwrap_or_default();
        let start = match before.rsplit_once("://") {
            Some((_, path)) if path.starts_with('/') && path.len() < word.len() => None,
            Some((_, login)) if login.len() < word.len() || has_password(login) => Some(login),
            _ if is_host(&text[at + 1..]) => word.split_once(':').map(|(_, password)| password),
            _ => None,
        };
        if let Some(secret) = start.filter(|secret| !secret.is_empty()) {
            return Some(at - secret.len()..at);
        }
        from = at + 1;
    }
    None
}

/// Whether the text after a scheme begins with `user:password`, and not with `host:port`.
fn has_password(text: &str) -> bool {
    let user = run(text, |it| it.is_alphanumeric() || matches!(it, '-' | '_' | '.'));
    text[user..].strip_prefix(':').is_some_and(|rest| {
        let digits = run(rest, |it| it.is_ascii_digit());
        !rest.starts_with(' ') && (digits == 0 || rest[digits..].starts_with(char::is_alphabetic))
    })
}

/// Whether the text after an `@` begins with a host. A log position such as `10@4` does not.
fn is_host(text: &str) -> bool {
    let rest = text.trim_start_matches(|it: char| it.is_ascii_digit());
    let is_address = rest.strip_prefix('.').is_some_and(|it| it.starts_with(char::is_numeric));
    is_address || rest.starts_with(|it: char| it.is_alphabetic() || it == '[')
}

/// The length in bytes of the longest prefix of `text` whose characters all satisfy `fits`.
fn run(text: &str, fits: impl Fn(char) -> bool) -> usize {
    text.len() - text.trim_start_matches(fits).len()
}

fn is_base64(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '+' | '/' | '=')
}

/// The prefixes of secrets: a private key of the tool `age`, a JSON web token, PEM in base64, and
/// DER in base64 for keys of all sizes.
const BEGINNINGS: [&str; 10] = [
    "AGE-SECRET-KEY-1",
    "age-secret-key-1",
    "eyJ",
    "LS0tLS1CRUdJT",
    "MII",
    "MIG",
    "MIH",
    "MHc",
    "MHQ",
    "MC4CAQ",
];

/// The shortest word that counts as a secret. All known secrets, and a line of PEM, are longer.
const WORD_CHARS_MIN: usize = 40;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn secrets_are_recognized_by_their_form() {
        let line = "Ab1+".repeat(16);
        for (text, shown) in [
            (
                "a http://ann:p@s/s@h:1,https://t0k@g b",
                "a http://[hidden]@h:1,https://[hidden]@g b",
            ),
            ("\"http://ann:two words@h\": no", "\"http://[hidden]@h\": no"),
            ("dial ann:pw@10.0.0.1:2379", "dial ann:[hidden]@10.0.0.1:2379"),
            (
                "-----BEGIN EC PRIVATE KEY-----\\nab, c\\n-----END EC PRIVATE KEY-----: no",
                "-----BEGIN EC PRIVATE KEY-----[hidden]-----END EC PRIVATE KEY-----: no",
            ),
            ("BEGIN PRIVATE KEY----- ab cd: no", "BEGIN PRIVATE KEY-----[hidden]: no"),
            (&format!("\"MII{line}\\n{line} ab==\": no"), "\"[hidden]\": no"),
            (&format!("key=AGE-SECRET-KEY-1{line}: no"), "key=[hidden]: no"),
        ] {
            assert_eq!(hidden(text), shown);
        }
    }

    #[test]
    fn messages_without_secrets_stay_unchanged() {
        for text in [
            "http://a:2380 has applied 10@4, last:11@4.",
            "unix://@abstract and ann@example.org",
            "s3://bucket/a: the log ends at 10@4",
            "it must be PEM with PRIVATE KEY, RSA PRIVATE KEY or EC PRIVATE KEY",
            "expected AGE-SECRET-KEY-1...",
            "key:\"/registry/pods/MIG/a-name-with-which-the-key-has-more-than-forty\" value_size:3",
        ] {
            assert!(matches!(hidden(text), Cow::Borrowed(_)), "{text}");
        }
    }

    #[test]
    fn only_what_looks_like_a_path_is_shown_as_one() {
        for path in ["/no/such/file", "./key", "server.key", "certs/Server1.pem"] {
            assert_eq!(file(Path::new(path)), path);
        }
        for secret in ["hunter2", "/Ab1Cd2Ef3Gh4Ij5Kl6", "/a+b=", "a.pem\nb.pem"] {
            assert_eq!(file(Path::new(secret)), HIDDEN);
        }
    }

    #[test]
    fn the_password_is_hidden_in_a_command_line() {
        let words = ["--discovery-password", "a", "--name=b", "-discovery-password=c"];
        let shown: Vec<_> = command_line(words.map(OsString::from).into_iter()).collect();
        assert_eq!(shown, [words[0], HIDDEN, words[2], "-discovery-password=[hidden]"]);
    }

    proptest! {
        #[test]
        fn a_password_in_a_url_is_hidden_in_any_text(
            before in "(://|@|:|é|\"| |1|PRIVATE KEY-|--END|MII|\\\\n|[a-z]{40}){0,8}",
            after in "(://|@|:|é|\"| |1|PRIVATE KEY-|--END|MII|\\\\n|[a-z]{40}){0,8}",
        ) {
            let text = format!("{before}; http://ann:HUNTER@host {after}");
            prop_assert!(!hidden(&text).contains("HUNTER"));
        }
    }
}
