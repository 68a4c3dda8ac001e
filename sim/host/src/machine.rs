//! Implements [`Machine`] for the production startup code, on top of a [`SimHost`].

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_archive::catalog::Catalog;
use holdfast_core::id::ClusterId;
use holdfast_core::store::{Cause, Fault, FaultKind};
use holdfast_host::start::control::{Control, Failure};
use holdfast_host::start::machine::{Directory, Machine};
use holdfast_host::start::serving::serve_until_stopped;
use holdfast_member::config::MemberConfig;
use holdfast_member::member::Disks;
use holdfast_member::reception::HttpHandler;
use holdfast_net::grpc::Sleep;
use holdfast_net::runtime::Runtime;
use holdfast_net::tls::MaybeTls;
use holdfast_settings::config::{ArchiveFlags, Config};
use holdfast_sim_common::disk::SimDisk;
use holdfast_storage::disk::{Completion, Disk, DiskOp, DiskQueue, Token};
use holdfast_tls::{Credentials, MemberTls, Side, TlsSettings};
use tokio::sync::Notify;

use crate::SimHost;

#[derive(Clone, Copy)]
pub(crate) struct SimMachine<H>(pub H);

pub(crate) struct SimDirectory<H> {
    host: H,
    disk: Arc<SimDisk>,
}

impl<H: SimHost> Machine for SimMachine<H> {
    type Runtime = H::Runtime;
    type Directory = SimDirectory<H>;

    async fn apart<T: Send + 'static>(
        self,
        _: &Config,
        _: &Control,
        work: impl AsyncFnOnce(H::Runtime) -> T + Send + 'static,
    ) -> Result<Option<T>, Fault> {
        Ok(Some(work(self.0.runtime()).await))
    }

    fn open_directory(self, _: &Config) -> Result<SimDirectory<H>, Failure> {
        match self.0.mark() {
            Some(fault) => Err(FaultKind::Disowned
                .because(fault)
                .at("cannot open the data directory", "its mark")
                .into()),
            None => Ok(SimDirectory { host: self.0, disk: self.0.disk() }),
        }
    }

    /// Unlike a real machine, this one starts no thread that watches the TLS files.
    fn open_tls(self, config: &Config) -> Result<MemberTls, Fault> {
        let open = |side| {
            let (options, hosts) = config.wanted(side)?;
            let opened = Credentials::open(options.clone(), &config.data_dir, &hosts);
            Some(opened.expect("the certificates of a seed are valid"))
        };
        Ok(MemberTls { clients: open(Side::Clients), peers: open(Side::Peers) })
    }

    async fn list_archive(self, _: &ArchiveFlags, cluster: ClusterId) -> Result<Catalog, Cause> {
        self.0.list_archive(cluster).map_err(|why| FaultKind::Other.because(why))
    }

    async fn probe_archive(
        self,
        _: &ArchiveFlags,
        cluster: ClusterId,
    ) -> Result<Vec<(ClusterId, Catalog)>, Cause> {
        self.0.probe_archive(cluster).map_err(|why| FaultKind::Other.because(why))
    }

    async fn serve(
        self,
        _: &Config,
        config: MemberConfig,
        directory: &SimDirectory<H>,
        control: &Arc<Control>,
    ) -> Result<(), Failure> {
        let SimDirectory { host, ref disk } = *directory;
        let (runtime, wake, ended) = (host.runtime(), Arc::new(Notify::new()), Rc::default());
        let queue = SimQueue { host, runtime: runtime.clone(), ended, wake: wake.clone() };
        let disks = Disks { disk: disk.clone(), queue: Rc::new(queue), wake, archive: None };
        let serve = async {
            let (member, edges) = host.start_member(runtime.clone(), disks, config).await?;
            let serving = member.serve_clients(Rc::new(GrpcOnly), edges.clone());
            serve_until_stopped(&member, serving, &*edges, control, || ()).await
        };
        let ended = serve.await;
        host.end_tasks(&runtime);
        if !disk.is_cut() {
            disk.kill();
        }
        host.member_ended();
        // Yield, because the ended tasks close their listeners only when they are next scheduled.
        host.sleep(Duration::ZERO).await;
        ended
    }
}

impl<H: SimHost> Directory for SimDirectory<H> {
    fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    fn give_up_files(self) -> Result<(), Fault> {
        self.host.give_up_files();
        Ok(())
    }

    fn mark_unusable(&self, why: &Fault) -> io::Result<()> {
        self.host.set_mark(why);
        Ok(())
    }
}

/// Runs the disk operations of one process. Each takes as long as the disk says, and takes effect at
/// its end.
struct SimQueue<H: SimHost> {
    host: H,
    runtime: H::Runtime,
    ended: Rc<RefCell<Vec<Completion>>>,
    wake: Arc<Notify>,
}

impl<H: SimHost> DiskQueue for SimQueue<H> {
    fn submit(&self, token: Token, op: DiskOp) {
        let (disk, end) = (self.host.disk(), self.host.begin(token, op));
        let (ended, wake) = (self.ended.clone(), self.wake.clone());
        self.runtime.spawn(async move {
            end.await;
            if let Some(completion) = disk.finish(token) {
                ended.borrow_mut().push(completion);
                wake.notify_one();
            }
        });
    }

    fn reap(&self, into: &mut Vec<Completion>) {
        into.append(&mut self.ended.borrow_mut());
    }
}

/// Closes the connections that are not gRPC.
struct GrpcOnly;

impl<S> HttpHandler<S> for GrpcOnly {
    fn serve(&self, _: MaybeTls<S>, _: Bytes) -> Sleep {
        Box::pin(async {})
    }
}
