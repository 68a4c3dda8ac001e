//! Tests of single parts of the simulator, and of the server on these parts. They are one program,
//! so that they are linked once.

mod disk;
mod full_disk;
mod illegal;
mod joined_etcd;
mod killed_log;
mod law_table;
mod power_cut;
mod program;
mod rot;
