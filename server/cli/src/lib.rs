//! The programs in the binary `holdfast` beside the server: [`ctl`] is etcdctl, [`etcdutl`] works on
//! files, and [`proxy`] has the TCP proxy and the gRPC proxy. [`dispatch`] selects one of them.

mod bar;
pub mod ctl;
pub mod dispatch;
pub mod etcdutl;
pub mod proxy;
mod work_dir;
