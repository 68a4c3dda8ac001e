//! One step of a script: the request, the member that gets it, and the client that sends it.
//!
//! ```text
//! [CALLER] METHOD MESSAGE           a call; its answer is awaited
//! [CALLER] NAME = METHOD MESSAGE    a call that goes on: a stream, or an answer that may take long
//! [CALLER] POST PATH JSON           posts JSON to the gateway unchanged; its answer is awaited
//! NAME + MESSAGE                    a further message of a stream that goes on
//! NAME .                            the client sends no more messages
//! NAME !                            the client cancels the call
//! gather                            collects all messages that have come on calls that go on
//! ctl COMMAND WORDS INPUT           runs a command line; `util` likewise. The last two are JSON
//! wait MILLISECONDS                 waits for events that only time brings
//! ```
//!
//! A caller is any of `@N`, `as TOKEN`, `by NAME` and `hasleader`. `@2` is the second member.
//! Without `@N`, the step goes to the first member, which leads when a script begins. `by alice`
//! presents alice's certificate, if the script's servers use TLS. `by none` presents no
//! certificate. In messages `$NAME` stands for a value that a server has chosen
//! ([`crate::twin::differences::names`]), and `$fill(N)` for N letters `x`.
//!
//! Law: a printed step is parsed back into the same step.

use std::fmt;

use serde_json::json;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// The number of the member, from 0.
    pub member: usize,
    pub token: Option<String>,
    /// The name of the certificate for TLS. `None`: the certificate without a user's name.
    pub certificate: Option<String>,
    /// Whether `hasleader: true` is sent.
    pub require_leader: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// A call whose answer is awaited.
    Call {
        /// The method's short name.
        method: String,
        message: String,
    },
    /// Starts a call that runs in the background.
    Open {
        /// The call's name for later steps.
        name: String,
        /// The method's short name.
        method: String,
        message: String,
    },
    /// JSON for the gateway.
    Post {
        /// `/v3/kv/range`
        path: String,
        /// The text to post, on one line.
        body: String,
    },
    /// A further message of a background call.
    Send {
        name: String,
        message: String,
    },
    /// The client sends no more messages on this call.
    Close(String),
    Cancel(String),
    /// Collects all messages that background calls have received.
    Gather,
    /// Waits for this number of milliseconds.
    Wait(u64),
    Run(CommandLine),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tool {
    Ctl,
    Util,
}

impl Tool {
    pub(crate) fn name(self) -> &'static str {
        if self == Tool::Ctl { "ctl" } else { "util" }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandLine {
    pub tool: Tool,
    /// The full name of the command, which the words may abbreviate.
    pub meant: String,
    /// The arguments. `$port` is the member's port.
    pub words: Vec<String>,
    pub input: String,
}

impl CommandLine {
    fn parse(tool: Tool, text: &str) -> Option<CommandLine> {
        let (meant, rest) = text.split_at(text.find('[')?);
        let mut values = serde_json::Deserializer::from_str(rest).into_iter();
        let words = values.next()?.ok()?;
        let input = serde_json::from_str(&rest[values.byte_offset()..]).ok()?;
        Some(CommandLine { tool, meant: meant.trim().to_owned(), words, input })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub caller: Caller,
    pub act: Act,
}

impl Step {
    /// A call to the first member, without a token or a certificate.
    pub fn call(method: &str, message: impl Into<String>) -> Step {
        Act::Call { method: method.to_owned(), message: message.into() }.into()
    }

    /// Like [`Step::call`], for a call that runs in the background.
    pub fn open(name: &str, method: &str, message: impl Into<String>) -> Step {
        let (name, method) = (name.to_owned(), method.to_owned());
        Act::Open { name, method, message: message.into() }.into()
    }

    /// Opens a background call, gathers its messages, and cancels it.
    pub fn briefly(name: &str, method: &str, message: String) -> Vec<Step> {
        vec![Step::open(name, method, message), Act::Gather.into(), Act::Cancel(name.into()).into()]
    }

    /// A further message of a background call.
    pub fn send(name: &str, message: impl Into<String>) -> Step {
        Act::Send { name: name.to_owned(), message: message.into() }.into()
    }

    pub fn with_token(mut self, token: &str) -> Step {
        self.caller.token = Some(token.to_owned());
        self
    }

    pub fn at(mut self, member: usize) -> Step {
        self.caller.member = member;
        self
    }

    /// The called method, or the command. `None` if the step calls none.
    pub fn method(&self) -> Option<&str> {
        match &self.act {
            Act::Call { method, .. } | Act::Open { method, .. } => Some(method),
            Act::Run(line) => Some(&line.meant),
            _ => None,
        }
    }

    /// The message that is sent, or nothing.
    pub fn message(&self) -> &str {
        match &self.act {
            Act::Call { message, .. } | Act::Open { message, .. } | Act::Send { message, .. } => {
                message
            }
            Act::Post { body, .. } => body,
            _ => "",
        }
    }

    /// Parses one line of a script.
    ///
    /// # Errors
    /// The line is not a valid step.
    pub fn parse(line: &str) -> Result<Step, String> {
        let mut caller = Caller::default();
        let mut rest = line.trim();
        loop {
            let (word, behind) = split_word(rest);
            let (value, after) = split_word(behind);
            match word {
                "as" => (caller.token, rest) = (Some(value.to_owned()), after),
                "by" => (caller.certificate, rest) = (Some(value.to_owned()), after),
                "hasleader" => (caller.require_leader, rest) = (true, behind),
                _ if word.starts_with('@') => {
                    let member = word[1..].parse::<usize>().ok().and_then(|it| it.checked_sub(1));
                    caller.member = member.ok_or_else(|| format!("no member: {line}"))?;
                    rest = behind;
                }
                _ => break,
            }
        }
        Ok(Step { caller, act: parse_act(rest).ok_or_else(|| format!("no step: {line}"))? })
    }
}

fn parse_act(text: &str) -> Option<Act> {
    let (word, rest) = split_word(text);
    match word {
        "gather" => return rest.is_empty().then_some(Act::Gather),
        "wait" => return rest.parse().ok().map(Act::Wait),
        "ctl" => return CommandLine::parse(Tool::Ctl, rest).map(Act::Run),
        "util" => return CommandLine::parse(Tool::Util, rest).map(Act::Run),
        "POST" => {
            let (path, body) = split_word(rest);
            let (path, body) = (path.to_owned(), body.to_owned());
            return path.starts_with('/').then_some(Act::Post { path, body });
        }
        _ => {}
    }
    if word.contains('.') && word.len() > 1 && !word.ends_with('.') {
        return Some(Act::Call { method: word.to_owned(), message: rest.to_owned() });
    }
    let name = word.to_owned();
    match split_word(rest) {
        (".", "") => Some(Act::Close(name)),
        ("!", "") => Some(Act::Cancel(name)),
        ("+", message) => Some(Act::Send { name, message: message.to_owned() }),
        ("=", call) => {
            let (method, message) = split_word(call);
            let (method, message) = (method.to_owned(), message.to_owned());
            (!method.is_empty()).then_some(Act::Open { name, method, message })
        }
        _ => None,
    }
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim_start())
}

impl From<Act> for Step {
    fn from(act: Act) -> Step {
        Step { caller: Caller::default(), act }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.caller.member > 0 {
            write!(f, "@{} ", self.caller.member + 1)?;
        }
        if let Some(token) = &self.caller.token {
            write!(f, "as {token} ")?;
        }
        if let Some(name) = &self.caller.certificate {
            write!(f, "by {name} ")?;
        }
        if self.caller.require_leader {
            f.write_str("hasleader ")?;
        }
        let text = match &self.act {
            Act::Call { method, message } => format!("{method} {message}"),
            Act::Open { name, method, message } => format!("{name} = {method} {message}"),
            Act::Post { path, body } => format!("POST {path} {body}"),
            Act::Send { name, message } => format!("{name} + {message}"),
            Act::Close(name) => format!("{name} ."),
            Act::Cancel(name) => format!("{name} !"),
            Act::Gather => "gather".to_owned(),
            Act::Wait(ms) => format!("wait {ms}"),
            Act::Run(CommandLine { tool, meant, words, input }) => {
                format!("{} {meant} {} {}", tool.name(), json!(words), json!(input))
            }
        };
        f.write_str(text.trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_step_is_parsed_back_unchanged() {
        let lines = [
            r#"KV.Put key:"a b",value:"x . ! = + y""#,
            "@3 as $token1 hasleader KV.Range key:\"a\"",
            r#"as $token1 by alice POST /v3/kv/range {"key": "YQ=="} x"#,
            "as nonsense w1 = Watch.Watch create_request:{key:\"a\"}",
            "w1 + progress_request:{}",
            "w1 .",
            "w1 !",
            "gather",
            "wait 250",
            r#"ctl lease grant ["le","g","[ \"] "] "a\n""#,
            "Maintenance.Status",
        ];
        for line in lines {
            let step = Step::parse(line).expect(line);
            assert_eq!(step.to_string(), line);
        }
        let call = Step::call("KV.Range", "key:\"a\"").with_token("t").at(1);
        assert_eq!(Step::parse(&call.to_string()), Ok(call));
    }

    #[test]
    fn an_invalid_step_is_refused() {
        for line in
            ["", "w1", "w1 ?", "@0 KV.Put", "@x KV.Put", "wait", "w1 =", "gather now", "POST x"]
        {
            assert!(Step::parse(line).is_err(), "{line}");
        }
    }
}
