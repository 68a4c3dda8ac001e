//! Tests that start Holdfast on the data of an etcd.

mod etcd_histories;
mod takeover;
