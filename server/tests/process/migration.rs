//! Tests that start Holdfast on the data of an etcd, or beside a running one.

mod etcd_histories;
mod guest;
mod import;
mod shadow;
