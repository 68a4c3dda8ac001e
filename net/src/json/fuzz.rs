//! The fuzz target `json`.

use super::{to_json, to_message};
use crate::gateway::Route;

const PATHS: [&str; 6] = [
    "/v3/kv/txn",
    "/v3/kv/range",
    "/v3/watch",
    "/v3/lease/grant",
    "/v3/maintenance/alarm",
    "/v3/auth/role/grant",
];

/// Parses `data` as JSON of several request types, and as encoded messages. Panics only if an
/// accepted request does not survive a round trip through JSON.
pub fn fuzz_json(data: &[u8]) {
    for path in PATHS {
        let route = Route::find(path).expect("there is such a path");
        for kind in [&route.request, &route.answer] {
            // The result is ignored: this only checks that the call does not panic.
            drop(to_json(kind, data, &mut Vec::new()));
        }
        let Ok(message) = to_message(&route.request, data) else { continue };
        let write = |message: &[u8]| {
            let mut json = Vec::new();
            to_json(&route.request, message, &mut json).expect("what was read can be written");
            json
        };
        let json = write(&message);
        let again = to_message(&route.request, &json).expect("what was written can be read");
        assert_eq!(write(&again), json, "written, read and written again");
    }
}
