//! Finds the process that has opened a TCP connection within this machine.
//!
//! The kernel names the socket's inode through `sock_diag(7)`. `/proc/net/tcp` has the same number,
//! but reading it takes so long on a busy machine that members give up and dial again.

use std::path::Path;
use std::{fs, io};

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// The offset of `idiag_inode` in an answer, after the header of the netlink message.
const INODE_OFFSET: usize = 16 + 68;

/// The inode of the socket that is connected from port `local` to port `remote` on 127.0.0.1.
pub(super) fn inode(local: u16, remote: u16) -> io::Result<u32> {
    let address = [127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let request = [
        // nlmsghdr: length, type, flags, sequence number and port id.
        &72_u32.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &[0; 8],
        // inet_diag_req_v2: family, protocol, no extensions, and all states.
        &[libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &[0xff; 4],
        // inet_diag_sockid: ports, addresses, any interface, and no cookie.
        &local.to_be_bytes(),
        &remote.to_be_bytes(),
        &address,
        &address,
        &[0; 4],
        &[0xff; 8],
    ];
    let (family, protocol) = (AddressFamily::NETLINK, Some(netlink::SOCK_DIAG));
    let kernel =
        rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    rustix::net::send(&kernel, &request.concat(), SendFlags::empty())?;
    let mut answer = [0; 512];
    rustix::net::recv(&kernel, &mut answer[..], RecvFlags::empty())?;
    if answer[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "sock_diag knows no such socket"));
    }
    Ok(u32::from_ne_bytes(std::array::from_fn(|at| answer[INODE_OFFSET + at])))
}

/// Whether a process has a descriptor for the socket with this inode.
pub(super) fn is_open_in(inode: u32, pid: u32) -> bool {
    let socket = format!("socket:[{inode}]");
    let mut descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    descriptors.any(|entry| fs::read_link(entry.path()).is_ok_and(|is| is == Path::new(&socket)))
}

/// Checks that the kernel answers, with a connection of this process to itself.
pub(super) fn probe() -> io::Result<()> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let stream = std::net::TcpStream::connect(listener.local_addr()?)?;
    inode(stream.local_addr()?.port(), stream.peer_addr()?.port()).map(drop)
}
