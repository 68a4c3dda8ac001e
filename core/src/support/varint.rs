//! The varints of protobuf and of the files: seven bits in each byte, the lowest first.
//!
//! Worked example: 300 is `ac 02`.

#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Bytes that a varint takes: one for each seven significant bits, at least one.
#[inline]
pub(crate) fn varint_len(value: u64) -> usize {
    (64 - (value | 1).leading_zeros() as usize).div_ceil(7)
}

/// Reads a varint off the front; `None` if it is cut off or has more than 64 bits.
#[inline]
pub fn take_varint(data: &mut &[u8]) -> Option<u64> {
    take(data, 1)
}

/// Appends bytes behind their length.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Reads what [`put_bytes`] has written.
#[inline]
pub(crate) fn take_bytes<'a>(data: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take_varint(data)?).ok()?;
    let (head, rest) = data.split_at_checked(len)?;
    *data = rest;
    Some(head)
}

/// Like [`take_varint`], but drops the bits above the 64th.
#[inline]
pub fn take_wrapping_varint(data: &mut &[u8]) -> Option<u64> {
    take(data, 0x7f)
}

#[inline]
fn take(data: &mut &[u8], tenth_byte_max: u8) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *data.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return (shift < 63 || byte <= tenth_byte_max).then_some(value);
        }
    }
    None
}
