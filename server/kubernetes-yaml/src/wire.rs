//! Splits a protobuf message into its numbered fields, without a schema.
//!
//! prost refuses a damaged message as a whole. This reader keeps the fields before the damage.

use prost::encoding::decode_varint;

use crate::limits::Budget;

#[derive(Clone, Copy)]
pub(crate) enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

#[derive(Default)]
pub(crate) struct Fields<'a> {
    pub(crate) all: Vec<(u64, Wire<'a>)>,
    /// Whether the message has more bytes that were not read, or ends within its last field.
    pub(crate) is_partial: bool,
}

impl<'a> Fields<'a> {
    pub(crate) fn of(mut bytes: &'a [u8], budget: &mut Budget) -> Fields<'a> {
        let mut fields = Fields::default();
        while !bytes.is_empty() && !fields.is_partial {
            if !budget.spend(1) || fields.read_one(&mut bytes).is_none() {
                fields.is_partial = true;
            }
        }
        fields
    }

    fn read_one(&mut self, bytes: &mut &'a [u8]) -> Option<()> {
        let key = decode_varint(bytes).ok().filter(|key| (1..1 << 29).contains(&(key >> 3)))?;
        let value = match key & 7 {
            0 => Wire::Number(decode_varint(bytes).ok()?),
            1 => Wire::Number(little_endian(bytes.split_off(..8)?)),
            5 => Wire::Number(little_endian(bytes.split_off(..4)?)),
            2 => {
                let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
                self.is_partial = length > bytes.len();
                Wire::Bytes(bytes.split_off(..length.min(bytes.len()))?)
            }
            _ => return None,
        };
        self.all.push((key >> 3, value));
        Some(())
    }

    /// The content of a field. It is empty if the field is missing.
    pub(crate) fn bytes(&self, number: u64) -> &'a [u8] {
        if let Some(Wire::Bytes(bytes)) = self.get(number) { bytes } else { &[] }
    }

    /// The value of a field. It is 0 if the field is missing.
    pub(crate) fn integer(&self, number: u64) -> i64 {
        if let Some(Wire::Number(value)) = self.get(number) { value as i64 } else { 0 }
    }

    pub(crate) fn get(&self, number: u64) -> Option<Wire<'a>> {
        self.all.iter().find(|(found, _)| *found == number).map(|(_, value)| *value)
    }
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |sum, byte| (sum << 8) | u64::from(*byte))
}
