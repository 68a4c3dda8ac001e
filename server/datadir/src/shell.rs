//! Quotes the arguments of shell commands that error messages print.

/// The word, quoted for a shell if necessary. No argument can have a NUL, so such a word is left out.
pub(crate) fn quoted(word: &str) -> String {
    shlex::try_quote(word).unwrap_or_default().into_owned()
}
