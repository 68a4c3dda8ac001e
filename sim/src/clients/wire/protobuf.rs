//! Encodes and decodes protobuf, as far as etcd's messages use it: varints and byte strings.
//!
//! Law: the writer leaves out zeros and empty bytes, except in members of a `oneof`.
//!
//! Worked example: field 3 with the number 300 is `18 ac 02`.

use super::Breach;

/// Encodes a message, field by field.
#[derive(Clone, Debug, Default)]
pub(crate) struct Writer(pub Vec<u8>);

impl Writer {
    /// Adds a number, unless it is 0.
    pub(crate) fn int(&mut self, field: u32, value: i64) -> &mut Writer {
        if value != 0 {
            self.present_int(field, value);
        }
        self
    }

    /// Adds a number, even if it is 0.
    pub(crate) fn present_int(&mut self, field: u32, value: i64) -> &mut Writer {
        self.varint(u64::from(field) << 3);
        self.varint(value as u64);
        self
    }

    /// Adds a boolean, unless it is false.
    pub(crate) fn flag(&mut self, field: u32, value: bool) -> &mut Writer {
        self.int(field, value.into())
    }

    /// Adds bytes, unless there are none.
    pub(crate) fn bytes(&mut self, field: u32, value: &[u8]) -> &mut Writer {
        if !value.is_empty() {
            self.present_bytes(field, value);
        }
        self
    }

    /// Adds bytes or a nested message, even if it is empty.
    pub(crate) fn present_bytes(&mut self, field: u32, value: &[u8]) -> &mut Writer {
        self.varint(u64::from(field) << 3 | 2);
        self.varint(value.len() as u64);
        self.0.extend_from_slice(value);
        self
    }

    fn varint(&mut self, mut value: u64) {
        while value > 0x7f {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    Int(u64),
    /// A length-delimited value.
    Bytes(&'a [u8]),
}

impl<'a> Value<'a> {
    /// The value as a number.
    ///
    /// # Errors
    /// The value is not a number.
    pub(crate) fn int(self) -> Result<i64, Breach> {
        match self {
            Value::Int(number) => Ok(number as i64),
            Value::Bytes(_) => Err("bytes where a number belongs".into()),
        }
    }

    /// The value as bytes.
    ///
    /// # Errors
    /// The value is a number.
    pub(crate) fn bytes(self) -> Result<&'a [u8], Breach> {
        match self {
            Value::Bytes(bytes) => Ok(bytes),
            Value::Int(_) => Err("a number where bytes belong".into()),
        }
    }

    /// The value as text.
    ///
    /// # Errors
    /// The value is a number, or is not UTF-8.
    pub(crate) fn text(self) -> Result<String, Breach> {
        let text = std::str::from_utf8(self.bytes()?);
        text.map(str::to_string).map_err(|_| "text that is not UTF-8".into())
    }
}

/// Calls `visit` for each field of a message, in order.
///
/// # Errors
/// The message is malformed, or `visit` returns an error.
pub(crate) fn fields<'a>(
    mut message: &'a [u8],
    mut visit: impl FnMut(u32, Value<'a>) -> Result<(), Breach>,
) -> Result<(), Breach> {
    while !message.is_empty() {
        let (tag, rest) = varint(message)?;
        let (value, rest) = match tag & 7 {
            0 => {
                let (number, rest) = varint(rest)?;
                (Value::Int(number), rest)
            }
            2 => {
                let (length, rest) = varint(rest)?;
                let length = usize::try_from(length).unwrap_or(usize::MAX);
                let split = rest.split_at_checked(length);
                let (bytes, rest) = split.ok_or("a field is longer than its message")?;
                (Value::Bytes(bytes), rest)
            }
            other => return Err(format!("wire type {other}")),
        };
        visit((tag >> 3) as u32, value)?;
        message = rest;
    }
    Ok(())
}

fn varint(bytes: &[u8]) -> Result<(u64, &[u8]), Breach> {
    let mut number = 0;
    for (place, byte) in bytes.iter().enumerate().take(10) {
        number |= u64::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return Ok((number, &bytes[place + 1..]));
        }
    }
    Err("a varint has no end".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_as_they_were_written() {
        let mut writer = Writer::default();
        writer.int(1, -1).int(2, 0).present_int(3, 300).bytes(4, b"").present_bytes(5, b"ab");
        let mut seen = Vec::new();
        fields(&writer.0, |field, value| {
            seen.push((field, value));
            Ok(())
        })
        .expect("it is well formed");
        let wanted =
            [(1, Value::Int(u64::MAX)), (3, Value::Int(300)), (5, Value::Bytes(&b"ab"[..]))];
        assert_eq!(seen, wanted);
        assert!(fields(&writer.0[..writer.0.len() - 1], |_, _| Ok(())).is_err());
    }
}
