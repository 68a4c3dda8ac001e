//! Makes a client from flags of `holdfast ctl`, which the gRPC proxy shares with that tool.
//!
//! The environment is ignored: `ETCDCTL_` variables are for people's terminals.
//!
//! Worked example: the flags `--endpoints=a:2379` and `--cacert=ca.crt` give a client that connects
//! to `a` with TLS.

use crate::ctl::client::Client;
use crate::ctl::settings::Settings;
use crate::ctl::{Session, command_line};

/// A client whose calls have no time limit.
///
/// # Errors
/// A flag is wrong, or a file that it names cannot be used.
pub async fn client(flags: Vec<Vec<u8>>) -> Result<Client, String> {
    // The parser needs a command, so `get` stands in. All commands that connect accept these flags.
    let mut words = vec![b"get".to_vec(), b"-".to_vec()];
    // Drops flags with an empty value. They mean "not given", but the client would refuse some.
    let has_value =
        |flag: &Vec<u8>| flag.iter().position(|byte| *byte == b'=') != flag.len().checked_sub(1);
    words.extend(flags.into_iter().filter(has_value));
    let client = match command_line::parse(&words) {
        Ok(command_line::Parsed::Run(invocation)) => {
            let mut session = Session { invocation, env: Vec::new() };
            Settings::of(&mut session).await.and_then(Client::quiet)
        }
        Ok(command_line::Parsed::Help(_)) => return Err("the flags ask for a help page".to_owned()),
        Err(exit) => Err(exit),
    };
    client.map(|client| client.patient()).map_err(|exit| exit.sentence().to_owned())
}

#[cfg(test)]
mod tests {
    use holdfast_client::options::Caller;

    use super::*;

    #[tokio::test]
    async fn a_flag_value_may_end_with_an_equals_sign() {
        let flags = ["--endpoints=a:1", "--user=m1", "--password=cHc=", "--cert="];
        let client = client(flags.map(|flag| flag.as_bytes().to_vec()).to_vec()).await;
        let caller = client.expect("it is understood").settings.caller.clone();
        let Caller::User(name, password) = caller else { panic!("it is a user: {caller:?}") };
        assert_eq!((&name[..], &password.0[..]), (&b"m1"[..], &b"cHc="[..]));
    }
}
