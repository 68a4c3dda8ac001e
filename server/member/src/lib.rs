//! A member as the simulator runs it. Its disk, network and clock are interfaces.
//!
//! [`member`] starts the parts. The [`driver`] passes inputs to the core and turns its effects into
//! orders, and [`driver_loop`] carries them out. [`services`] decodes the calls of clients, and an
//! [`edge`] answers them. [`peers`] connects to the other members.
//!
//! Leaves out flags, folders, signals, HTTP/1 and S3. `holdfast-host` adds them.

pub mod archive;
pub mod auth;
pub mod backup;
pub mod config;
pub mod driver;
pub mod driver_loop;
pub mod edge;
pub mod further_edge;
pub mod identity;
pub mod member;
pub mod peers;
pub mod reception;
pub mod restore;
pub mod router;
pub mod services;
pub mod takeover;
pub mod telemetry;
