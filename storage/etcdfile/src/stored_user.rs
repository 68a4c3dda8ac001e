//! Reads a user from etcd's database.
//!
//! etcd stores the options of a user as the client has sent them, including unknown fields. prost
//! refuses some such fields: wrong wire types, deeply nested groups, and numbers above 64 bits.

use prost::Message;

use crate::error::Error;
use crate::messages::{User, UserOptions};

#[derive(Message)]
struct StoredUser {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    password: Vec<u8>,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(bytes = "vec", optional, tag = "4")]
    options: Option<Vec<u8>>,
}

pub(crate) fn read(row: &[u8]) -> Result<User, Error> {
    let StoredUser { name, password, roles, options } = StoredUser::decode(row)?;
    // `no_password` is field 1. Go encodes it before unknown fields, and omits it if it is false.
    let options = options.map(|bytes| UserOptions { no_password: bytes.starts_with(&[0x08, 1]) });
    Ok(User { name, password, roles, options })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_fields_in_the_options_of_a_user_are_ignored() {
        let no_password =
            |row: &[u8]| read(row).expect("etcd reads it").options.map(|it| it.no_password);
        assert_eq!(no_password(b"\x0a\x01a"), None);
        assert_eq!(no_password(b"\x22\x04\x0b\x08\x01\x0c"), Some(false));
        assert_eq!(no_password(b"\x22\x04\x08\x01\x0a\x00"), Some(true));
    }
}
