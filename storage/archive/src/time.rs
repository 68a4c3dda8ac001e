//! Wall-clock time in the archive's names and entries.
//!
//! Worked example: 1766563200250 is `20251224T080000.250Z` in a name.

use std::fmt;

use chrono::{DateTime, NaiveDateTime, Utc};

/// Milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

/// The form of a time in an object's name.
const FORM: &str = "%Y%m%dT%H%M%S%.3fZ";

impl Time {
    pub const DAY: u64 = 24 * 60 * 60 * 1000;

    /// The milliseconds from `earlier` to `self`; 0 if `earlier` is later.
    pub fn since(self, earlier: Time) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    pub(crate) fn of_name(text: &str) -> Option<Time> {
        let time = NaiveDateTime::parse_from_str(text, FORM).ok()?.and_utc();
        let time = Time::of(time)?;
        (time.in_name().to_string() == text).then_some(time)
    }

    /// Parses a time that a person typed, such as `2026-12-24T08:00:00Z`. The seconds may be
    /// missing. The zone may not, because nobody knows which clock the person has read.
    pub fn of_text(text: &str) -> Option<Time> {
        let text = text.trim().to_uppercase().replacen(' ', "T", 1);
        let forms = ["%Y-%m-%dT%H:%M:%S%.f%#z", "%Y-%m-%dT%H:%M%#z"];
        let time = forms.iter().find_map(|form| DateTime::parse_from_str(&text, form).ok())?;
        Time::of(time.to_utc())
    }

    fn of(time: DateTime<Utc>) -> Option<Time> {
        u64::try_from(time.timestamp_millis()).ok().map(Time)
    }

    fn date(self) -> DateTime<Utc> {
        let date = i64::try_from(self.0).ok().and_then(DateTime::from_timestamp_millis);
        date.unwrap_or(DateTime::<Utc>::MAX_UTC)
    }

    /// The text for an object's name.
    pub(crate) fn in_name(self) -> impl fmt::Display {
        self.date().format(FORM).to_string()
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.date().format("%Y-%m-%dT%H:%M:%S%.3fZ"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_round_trips_in_a_name_and_as_text() {
        let time = Time(1_766_563_200_250);
        assert_eq!(time.in_name().to_string(), "20251224T080000.250Z");
        assert_eq!(Time::of_name("20251224T080000.250Z"), Some(time));
        assert_eq!(time.to_string(), "2025-12-24T08:00:00.250Z");
        assert_eq!(Time::of_text(&time.to_string()), Some(time));
    }

    #[test]
    fn a_typed_time_may_omit_the_seconds_but_not_the_zone() {
        let minute = Time(1_766_563_200_000);
        let texts = [
            "2025-12-24T08:00:00Z",
            "2025-12-24T09:00:00+01:00",
            "2025-12-24 08:00:00.000z",
            "2025-12-24T03:00-05:00",
            " 2025-12-24 09:00 +0100 ",
            "2025-12-24T08:00Z",
        ];
        for text in texts {
            assert_eq!(Time::of_text(text), Some(minute), "{text}");
        }
        for text in [
            "",
            "yesterday",
            "2025-12-24T08:00:00",
            "2025-12-24 08:00",
            "2025-12-24",
            "1900-01-01T00:00:00Z",
            "2025-13-01T00:00:00Z",
        ] {
            assert_eq!(Time::of_text(text), None, "{text}");
        }
    }
}
