//! The settings of a member, from etcd's flags, variables and configuration files.
//!
//! [`config`] reads and checks them. [`go_notation`] reads and writes values as Go does, also for the
//! command-line tools.

pub mod archive_url;
pub mod config;
pub mod disk_backend;
pub mod go_notation;
pub mod log_options;

/// Some editors put this at the start of a file.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

pub fn without_byte_order_marks(text: &str) -> &str {
    text.trim_start_matches(BYTE_ORDER_MARK)
}
