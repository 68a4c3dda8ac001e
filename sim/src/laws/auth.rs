//! The laws of users, permissions and tokens.

pub(super) mod a1_rights;
pub(super) mod a4_watch_rights;
pub(super) mod a5_local_rights;
pub(super) mod a6_logins;
pub(super) mod a7_tokens_end;
