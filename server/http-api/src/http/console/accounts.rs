//! Lists users and roles, with pagination.
//!
//! Law: no hash of a password leaves the member.
//!
//! Worked example: the role `app` may read from `/app/` to before `/app0`. Its row shows that range as
//! the prefix `/app/`.

use std::ops::ControlFlow::{Break, Continue};

use holdfast_core::api::auth::Permission;
use holdfast_core::machine;
use holdfast_core::store::{Table, View};
use holdfast_telemetry::metrics::after;
use holdfast_telemetry::monitor::key_text::text;
use serde_json::{Value, json};

const PAGE_ROWS: usize = 25;
/// The most roles of a user, and permissions of a role, that a row names.
const GRANTS_MAX: usize = 100;

pub(super) fn users(state: &dyn View, from: &[u8]) -> Value {
    page(state, Table::Users, from, |name| {
        let user = machine::user(state, name).unwrap_or_default();
        let roles = user.roles.iter().take(GRANTS_MAX).map(|role| text(role.as_bytes()));
        json!({
            "name": text(name), "has_password": !user.no_password,
            "roles": Value::from_iter(roles), "count": user.roles.len(),
        })
    })
}

pub(super) fn roles(state: &dyn View, from: &[u8]) -> Value {
    page(state, Table::Roles, from, |name| {
        let all =
            machine::role(state, &String::from_utf8_lossy(name)).unwrap_or_default().permissions;
        let shown = Value::from_iter(all.iter().take(GRANTS_MAX).map(permission));
        json!({ "name": text(name), "permissions": shown, "count": all.len() })
    })
}

fn page(state: &dyn View, table: Table, from: &[u8], row: impl Fn(&[u8]) -> Value) -> Value {
    let (mut rows, mut next) = (Vec::new(), None);
    state.table_scan(table, from, &mut |name, _| {
        if rows.len() == PAGE_ROWS {
            next = Some(text(name));
            return Break(());
        }
        rows.push(row(name));
        Continue(())
    });
    json!({ "rows": rows, "next": next, "is_enabled": machine::auth_state(state).enabled })
}

fn permission(Permission { key, range_end, kind }: &Permission) -> Value {
    let form = match (&key[..], &range_end[..]) {
        (_, b"") => "key",
        (b"" | b"\0", b"\0") => "all",
        (_, b"\0") => "from",
        (_, end) if after(key).is_some_and(|after| after == end) => "prefix",
        _ => "range",
    };
    json!({
        "reads": kind.reads(), "writes": kind.writes(),
        "form": form, "key": text(key), "end": text(range_end),
    })
}
