//! The commands `auth`, `user` and `role`, which manage authentication, users and permissions.
//!
//! Laws: 1. a mistake in the operands is reported before the client connects; 2. passwords are read
//! from the terminal without being shown, or from the source that the flags name, and are never
//! printed; 3. names and passwords are UTF-8, keys are any bytes.
//!
//! Worked example: the user root lacks the role root. `auth enable` creates the role, grants it,
//! and tries again, as in etcdctl.

use std::io::{BufRead, IsTerminal};

use holdfast_client::client::text;
use holdfast_client::exit::Exit;
use holdfast_client::{method, prefix_end};
use holdfast_core::api::rejection::Rejection;
use holdfast_net::proto::{authpb, etcdserverpb as pb};

use crate::ctl::client::Client;
use crate::ctl::print::{Answer, Format};
use crate::ctl::{Session, complain};

/// Enables authentication. If only the role root is missing, creates it and grants it.
pub(crate) async fn enable(mut session: Session) -> Result<(), Exit> {
    session.require(0..=0, "auth enable command does not accept any arguments")?;
    let client = Client::of(&mut session).await?;
    while let Err(failure) = client.ask(&method::AUTH_ENABLE, &pb::AuthEnableRequest {}).await {
        if !failure.is(Rejection::RootRoleNotExist) {
            return Err(failure.into());
        }
        let (name, role) = ("root".to_owned(), "root".to_owned());
        client.ask(&method::ROLE_ADD, &pb::AuthRoleAddRequest { name }).await?;
        let grant = pb::AuthUserGrantRoleRequest { user: "root".to_owned(), role };
        client.ask(&method::USER_GRANT_ROLE, &grant).await?;
    }
    crate::ctl::say(b"Authentication Enabled\n")
}

pub(crate) async fn disable(mut session: Session) -> Result<(), Exit> {
    session.require(0..=0, "auth disable command does not accept any arguments")?;
    let client = Client::of(&mut session).await?;
    client.ask(&method::AUTH_DISABLE, &pb::AuthDisableRequest {}).await?;
    crate::ctl::say(b"Authentication Disabled\n")
}

pub(crate) async fn status(mut session: Session) -> Result<(), Exit> {
    session.require(0..=0, "auth status command does not accept any arguments")?;
    let client = Client::of(&mut session).await?;
    client.perform(&method::AUTH_STATUS, &pb::AuthStatusRequest {}, Answer::AuthStatus).await
}

/// The client, and the operands as text, because the server stores names as text.
async fn prepare<const N: usize>(session: &mut Session) -> Result<(Client, [String; N]), Exit> {
    let client = Client::of(session).await?;
    let mut words = std::array::from_fn(|_| String::new());
    for (word, operand) in words.iter_mut().zip(session.operands()) {
        *word = text(operand)?;
    }
    Ok((client, words))
}

fn done(line: impl AsRef<[u8]>, header: Option<pb::ResponseHeader>) -> Answer {
    Answer::Done(line.as_ref().to_vec(), header)
}

pub(crate) async fn user_add(mut session: Session) -> Result<(), Exit> {
    session.require(1..=1, "user add command requires user name as its argument")?;
    let (name, password) = new_user(&session)?;
    let client = Client::of(&mut session).await?;
    let no_password = session.invocation.flags.switch("no-password");
    let request = pb::AuthUserAddRequest {
        name: text(&name)?,
        password: text(&password)?,
        options: Some(authpb::UserAddOptions { no_password }),
        hashed_password: String::new(),
    };
    let line = format!("User {} created", request.name);
    client.perform(&method::USER_ADD, &request, |it| done(&line, it.header)).await
}

pub(crate) async fn user_delete(mut session: Session) -> Result<(), Exit> {
    session.require(1..=1, "user delete command requires user name as its argument")?;
    let (client, [name]) = prepare(&mut session).await?;
    let line = format!("User {name} deleted");
    let shown = |answer: pb::AuthUserDeleteResponse| done(&line, answer.header);
    client.perform(&method::USER_DELETE, &pb::AuthUserDeleteRequest { name }, shown).await
}

pub(crate) async fn user_get(mut session: Session) -> Result<(), Exit> {
    session.require(1..=1, "user get command requires user name as its argument")?;
    let detail = session.invocation.flags.switch("detail");
    let (client, [name]) = prepare(&mut session).await?;
    let request = pb::AuthUserGetRequest { name: name.clone() };
    if !detail {
        let shown = |answer| Answer::User(name.clone(), answer);
        return client.perform(&method::USER_GET, &request, shown).await;
    }
    // The permissions have no table. etcdctl, too, begins with its plain text.
    let mut printer = client.settings.printer;
    if printer.format == Format::Table {
        printer.format = Format::Simple;
    }
    let answer = client.ask(&method::USER_GET, &request).await?;
    crate::ctl::say(format!("User: {name}\n").as_bytes())?;
    for role in answer.roles {
        crate::ctl::say(b"\n")?;
        let request = pb::AuthRoleGetRequest { role: role.clone() };
        printer.show(&Answer::Role(role, client.ask(&method::ROLE_GET, &request).await?))?;
    }
    Ok(())
}

pub(crate) async fn user_list(mut session: Session) -> Result<(), Exit> {
    session.require(0..=0, "user list command requires no arguments")?;
    let request = pb::AuthUserListRequest {};
    Client::of(&mut session).await?.perform(&method::USER_LIST, &request, Answer::Users).await
}

pub(crate) async fn user_passwd(mut session: Session) -> Result<(), Exit> {
    session.require(1..=1, "user passwd command requires user name as its argument")?;
    let password = new_password(&session, &session.operands()[0])?;
    let (client, [name]) = prepare(&mut session).await?;
    let (password, hashed_password) = (text(&password)?, String::new());
    let request = pb::AuthUserChangePasswordRequest { name, password, hashed_password };
    let line = "Password updated";
    client.perform(&method::USER_CHANGE_PASSWORD, &request, |it| done(line, it.header)).await
}

pub(crate) async fn user_grant_role(mut session: Session) -> Result<(), Exit> {
    session
        .require(2..=2, "user grant command requires user name and role name as its argument")?;
    let (client, [user, role]) = prepare(&mut session).await?;
    let line = format!("Role {role} is granted to user {user}");
    let request = pb::AuthUserGrantRoleRequest { user, role };
    client.perform(&method::USER_GRANT_ROLE, &request, |it| done(&line, it.header)).await
}

pub(crate) async fn user_revoke_role(mut session: Session) -> Result<(), Exit> {
    session.require(2..=2, "user revoke-role requires user name and role name as its argument")?;
    let (client, [name, role]) = prepare(&mut session).await?;
    let line = format!("Role {role} is revoked from user {name}");
    let request = pb::AuthUserRevokeRoleRequest { name, role };
    client.perform(&method::USER_REVOKE_ROLE, &request, |it| done(&line, it.header)).await
}

pub(crate) async fn role_add(mut session: Session) -> Result<(), Exit> {
    session.require(1..=1, "role add command requires role name as its argument")?;
    let (client, [name]) = prepare(&mut session).await?;
    let line = format!("Role {name} created");
    let shown = |answer: pb::AuthRoleAddResponse| done(&line, answer.header);
    client.perform(&method::ROLE_ADD, &pb::AuthRoleAddRequest { name }, shown).await
}

pub(crate) async fn role_delete(mut session: Session) -> Result<(), Exit> {
    session.require(1..=1, "role delete command requires role name as its argument")?;
    let (client, [role]) = prepare(&mut session).await?;
    let line = format!("Role {role} deleted");
    let shown = |answer: pb::AuthRoleDeleteResponse| done(&line, answer.header);
    client.perform(&method::ROLE_DELETE, &pb::AuthRoleDeleteRequest { role }, shown).await
}

pub(crate) async fn role_get(mut session: Session) -> Result<(), Exit> {
    session.require(1..=1, "role get command requires role name as its argument")?;
    let (client, [role]) = prepare(&mut session).await?;
    let request = pb::AuthRoleGetRequest { role: role.clone() };
    client.perform(&method::ROLE_GET, &request, |answer| Answer::Role(role.clone(), answer)).await
}

pub(crate) async fn role_list(mut session: Session) -> Result<(), Exit> {
    session.require(0..=0, "role list command requires no arguments")?;
    let request = pb::AuthRoleListRequest {};
    Client::of(&mut session).await?.perform(&method::ROLE_LIST, &request, Answer::Roles).await
}

pub(crate) async fn role_grant_permission(mut session: Session) -> Result<(), Exit> {
    session.require(
        3..,
        "role grant command requires role name, permission type, and key [endkey] as its argument",
    )?;
    let perm_type = permission_type(&String::from_utf8_lossy(&session.operands()[1]))?;
    let (key, range_end) = permission_range(&session, &session.operands()[2..])?;
    let (client, [name]) = prepare(&mut session).await?;
    let line = format!("Role {name} updated");
    let perm = authpb::Permission { perm_type, key: key.into(), range_end: range_end.into() };
    let request = pb::AuthRoleGrantPermissionRequest { name, perm: Some(perm) };
    client.perform(&method::ROLE_GRANT_PERMISSION, &request, |it| done(&line, it.header)).await
}

pub(crate) async fn role_revoke_permission(mut session: Session) -> Result<(), Exit> {
    session.require(
        2..,
        "role revoke-permission command requires role name and key [endkey] as its argument",
    )?;
    let (key, range_end) = permission_range(&session, &session.operands()[1..])?;
    let (client, [role]) = prepare(&mut session).await?;
    let line = revoked(&role, &session.operands()[1], &range_end);
    let request =
        pb::AuthRoleRevokePermissionRequest { role, key: key.into(), range_end: range_end.into() };
    client.perform(&method::ROLE_REVOKE_PERMISSION, &request, |it| done(&line, it.header)).await
}

fn revoked(role: &str, key: &[u8], end: &[u8]) -> Vec<u8> {
    let what = match end {
        b"" => [b"key ", key].concat(),
        b"\0" => [b"range [", key, b", <open ended>"].concat(),
        _ => [b"range [", key, b", ", end, b")"].concat(),
    };
    [b"Permission of ", &what[..], b" is revoked from role ", role.as_bytes()].concat()
}

/// The name and the password of a new user.
fn new_user(session: &Session) -> Result<(Vec<u8>, Vec<u8>), Exit> {
    let flags = &session.invocation.flags;
    let given = &session.operands()[0];
    // Checked here, because a member answers an empty name with the same error as an expired login.
    // The client would retry for ever.
    if given.is_empty() {
        return Err(Exit::error("etcdserver: user name is empty"));
    }
    if flags.switch("no-password") {
        return Ok((given.clone(), Vec::new()));
    }
    match (flags.bytes("new-user-password"), given.iter().position(|byte| *byte == b':')) {
        (b"", Some(0)) => Err(Exit::bad_args("empty user name is not allowed")),
        (b"", Some(colon)) => Ok((given[..colon].to_vec(), given[colon + 1..].to_vec())),
        (b"", None) => Ok((given.clone(), new_password(session, given)?)),
        (password, _) => Ok((given.clone(), password.to_vec())),
    }
}

/// A password from the terminal, asked for twice, or the first word of the standard input.
fn new_password(session: &Session, name: &[u8]) -> Result<Vec<u8>, Exit> {
    if !session.invocation.flags.switch("interactive") {
        let mut line = Vec::new();
        // If the input cannot be read, the password is empty, as in etcdctl.
        let _ = std::io::stdin().lock().read_until(b'\n', &mut line);
        let mut words = line.split(u8::is_ascii_whitespace);
        return Ok(words.find(|word| !word.is_empty()).unwrap_or_default().to_vec());
    }
    let name = String::from_utf8_lossy(name);
    let ask = |prompt: &str| {
        ask_password(prompt).map_err(|why| Exit::bad_args(format!("failed to ask password: {why}")))
    };
    let first = ask(&format!("Password of {name}: "))?;
    if first.is_empty() {
        return Err(Exit::bad_args("empty password"));
    }
    let second = ask(&format!("Type password of {name} again for confirmation: "))?;
    if first != second {
        return Err(Exit::bad_args("given passwords are different"));
    }
    Ok(first)
}

/// Asks for a password on the terminal, without showing it. Without a terminal it is the next line
/// of the standard input.
pub(crate) fn ask_password(prompt: &str) -> std::io::Result<Vec<u8>> {
    use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
    let input = std::io::stdin();
    let mut line = Vec::new();
    complain(prompt);
    if input.is_terminal() {
        let shown = tcgetattr(&input)?;
        let mut hidden = shown.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&input, OptionalActions::Flush, &hidden)?;
        let read = input.lock().read_until(b'\n', &mut line);
        tcsetattr(&input, OptionalActions::Flush, &shown)?;
        read?;
    } else {
        input.lock().read_until(b'\n', &mut line)?;
    }
    complain("\n");
    let end = line.iter().rposition(|byte| !b"\r\n".contains(byte)).map_or(0, |last| last + 1);
    line.truncate(end);
    Ok(line)
}

fn permission_type(text: &str) -> Result<i32, Exit> {
    match text.to_ascii_uppercase().as_str() {
        "READ" => Ok(0),
        "WRITE" => Ok(1),
        "READWRITE" => Ok(2),
        _ => Err(Exit::bad_args(format!("invalid permission type: {text}"))),
    }
}

fn permission_range(session: &Session, operands: &[Vec<u8>]) -> Result<(Vec<u8>, Vec<u8>), Exit> {
    let flags = &session.invocation.flags;
    let (prefix, from_key) = (flags.switch("prefix"), flags.switch("from-key"));
    let refused = |sentence: &str| Err(Exit::bad_args(sentence));
    let (key, end) = (operands[0].clone(), operands.get(1));
    if prefix && from_key && (key.is_empty() || end.is_none()) {
        return refused("--from-key and --prefix flags are mutually exclusive");
    }
    if key.is_empty() {
        // An empty key is invalid, so the lowest key is `\0`.
        let end = if prefix || from_key { b"\0".to_vec() } else { Vec::new() };
        return Ok((b"\0".to_vec(), end));
    }
    let end = match end {
        None if prefix => prefix_end(&key),
        None if from_key => b"\0".to_vec(),
        None => Vec::new(),
        Some(_) if prefix => return refused("unexpected endkey argument with --prefix flag"),
        Some(_) if from_key => return refused("unexpected endkey argument with --from-key flag"),
        Some(end) => end.clone(),
    };
    Ok((key, end))
}
