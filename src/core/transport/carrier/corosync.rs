//! Corosync's closed process groups, by `libcpg`, which is loaded when it is needed. Servers have
//! the numbers of their machines in `corosync.conf`.

use super::deadline::Deadline;
use super::{Arrival, Carrier, failed};
use crate::gcs::streams::Node;
use bytes::Bytes;
use libloading::Library;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::{c_int, c_uint, c_void};
use std::io;
use std::os::fd::{BorrowedFd, RawFd};
use std::time::Duration;

const LIBRARY: &str = "libcpg.so.4";
const PAUSE: Duration = Duration::from_millis(50);
/// `CPG_MAX_NAME_LENGTH`
const NAME_BYTES_MAX: usize = crate::gcs::options::COROSYNC_GROUP_BYTES_MAX;

// corotypes.h
const OK: c_int = 1;
const TRY_AGAIN: c_int = 6;
const DISPATCH_ALL: c_int = 2;
/// `CPG_TYPE_AGREED`
const AGREED: c_int = 2;

type Handle = u64;

/// `cpg_name`
#[repr(C)]
struct Name {
    length: u32,
    value: [u8; NAME_BYTES_MAX],
}

/// `cpg_address`
#[repr(C)]
struct Address {
    node: u32,
    pid: u32,
    reason: u32,
}

type Deliver = extern "C" fn(Handle, *const Name, u32, u32, *mut c_void, usize);
type Change = extern "C" fn(
    Handle,
    *const Name,
    *const Address,
    usize,
    *const Address,
    usize,
    *const Address,
    usize,
);

/// `cpg_callbacks_t`
#[repr(C)]
struct Callbacks {
    deliver: Deliver,
    change: Change,
}

/// Functions of the library.
struct Functions {
    initialize: unsafe extern "C" fn(*mut Handle, *mut Callbacks) -> c_int,
    finalize: unsafe extern "C" fn(Handle) -> c_int,
    fd_get: unsafe extern "C" fn(Handle, *mut c_int) -> c_int,
    local_get: unsafe extern "C" fn(Handle, *mut c_uint) -> c_int,
    join: unsafe extern "C" fn(Handle, *const Name) -> c_int,
    dispatch: unsafe extern "C" fn(Handle, c_int) -> c_int,
    mcast_joined: unsafe extern "C" fn(Handle, c_int, *const libc::iovec, c_uint) -> c_int,
    /// The functions are valid as long as it is loaded.
    _library: Library,
}

impl Functions {
    fn load() -> io::Result<Functions> {
        let failed = |e: libloading::Error| {
            io::Error::other(format!(
                "could not load {LIBRARY}, is Corosync installed? {e}"
            ))
        };
        // SAFETY: the library's initialization has no effects on this process. The types are those
        // of cpg.h, which has kept them since version 4 of the library.
        unsafe {
            let library = Library::new(LIBRARY).map_err(failed)?;
            Ok(Functions {
                initialize: *library.get(b"cpg_initialize\0").map_err(failed)?,
                finalize: *library.get(b"cpg_finalize\0").map_err(failed)?,
                fd_get: *library.get(b"cpg_fd_get\0").map_err(failed)?,
                local_get: *library.get(b"cpg_local_get\0").map_err(failed)?,
                join: *library.get(b"cpg_join\0").map_err(failed)?,
                dispatch: *library.get(b"cpg_dispatch\0").map_err(failed)?,
                mcast_joined: *library.get(b"cpg_mcast_joined\0").map_err(failed)?,
                _library: library,
            })
        }
    }
}

// Both are empty outside of `Group::receive`. So groups can share a thread, and move to another
// one.
thread_local! {
    /// What the callbacks have got since the call of `cpg_dispatch`.
    static ARRIVED: RefCell<Vec<Arrival>> = const { RefCell::new(Vec::new()) };
    /// Numbers of machines that have two processes in the group, if its members have changed.
    static CROWDED: RefCell<Option<BTreeSet<Node>>> = const { RefCell::new(None) };
}

extern "C" fn deliver(
    _handle: Handle,
    _group: *const Name,
    node: u32,
    _pid: u32,
    message: *mut c_void,
    bytes: usize,
) {
    // SAFETY: the message has this size, and lasts as long as the call.
    let message = unsafe { std::slice::from_raw_parts(message.cast::<u8>(), bytes) };
    let arrival = Arrival::Message(node, Bytes::copy_from_slice(message));
    ARRIVED.with_borrow_mut(|arrived| arrived.push(arrival));
}

extern "C" fn change(
    _handle: Handle,
    _group: *const Name,
    members: *const Address,
    members_count: usize,
    left: *const Address,
    left_count: usize,
    _joined: *const Address,
    _joined_count: usize,
) {
    let nodes = |list: *const Address, count: usize| {
        let list = if count == 0 {
            &[]
        } else {
            // SAFETY: a list of this length, which lasts as long as the call.
            unsafe { std::slice::from_raw_parts(list, count) }
        };
        list.iter().map(|address| address.node)
    };
    let mut present = BTreeSet::new();
    let crowded = nodes(members, members_count).filter(|node| !present.insert(*node));
    CROWDED.set(Some(crowded.collect()));
    let arrival = Arrival::Servers(present, nodes(left, left_count).collect());
    ARRIVED.with_borrow_mut(|arrived| arrived.push(arrival));
}

/// A group that this process has joined.
struct Group {
    functions: Functions,
    handle: Handle,
    fd: RawFd,
    me: Node,
    /// Whether another process of this machine is in the group.
    is_crowded: bool,
    /// What arrived while the group was joined.
    first: Vec<Arrival>,
}

impl Group {
    fn join(name: &str, deadline: Deadline) -> io::Result<Group> {
        let functions = Functions::load()?;
        let mut callbacks = Callbacks { deliver, change };
        let mut handle = 0;
        patiently(deadline, "connect with Corosync", || {
            // SAFETY: both pointers are valid during the call.
            unsafe { (functions.initialize)(&raw mut handle, &raw mut callbacks) }
        })?;
        let joining = format!("join group \"{name}\" of Corosync");
        let mut group = Group {
            functions,
            handle,
            fd: -1,
            me: 0,
            is_crowded: false,
            first: Vec::new(),
        };
        let mut to = Name {
            length: name.len() as u32,
            value: [0; NAME_BYTES_MAX],
        };
        to.value[..name.len()].copy_from_slice(name.as_bytes());
        let Functions {
            fd_get,
            local_get,
            join,
            ..
        } = group.functions;
        // SAFETY: all pointers are valid during the calls.
        unsafe {
            patiently(deadline, "watch Corosync", || {
                fd_get(group.handle, &raw mut group.fd)
            })?;
            patiently(deadline, "ask Corosync for this machine's number", || {
                local_get(group.handle, &raw mut group.me)
            })?;
            patiently(deadline, &joining, || join(group.handle, &raw const to))?;
        }
        group
            .await_place(deadline)
            .map_err(|e| failed(&joining, &e))?;
        Ok(group)
    }

    /// Waits until this process is the only one of its machine. An earlier one of this server may
    /// still be leaving.
    fn await_place(&mut self, deadline: Deadline) -> io::Result<()> {
        let mut first = Vec::new();
        while first.is_empty() || self.is_crowded {
            // Messages so far were meant for the other process.
            first.retain(|arrival| matches!(arrival, Arrival::Servers(..)));
            match deadline.wait(self.fd()) {
                Ok(()) => self.receive(&mut first)?,
                Err(_) if self.is_crowded => {
                    let message = "another server of this machine is in it: name another group";
                    return Err(io::Error::new(io::ErrorKind::AddrInUse, message));
                }
                Err(e) => return Err(e),
            }
        }
        self.first = first;
        Ok(())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // SAFETY: nobody uses the handle any more.
        unsafe { (self.functions.finalize)(self.handle) };
    }
}

impl Carrier for Group {
    fn me(&self) -> Node {
        self.me
    }

    fn fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the library keeps it open until the end of the handle.
        unsafe { BorrowedFd::borrow_raw(self.fd) }
    }

    fn multicast(&mut self, message: &[u8]) -> io::Result<bool> {
        let part = libc::iovec {
            iov_base: message.as_ptr().cast_mut().cast(),
            iov_len: message.len(),
        };
        // SAFETY: the message is only read, during the call.
        match unsafe { (self.functions.mcast_joined)(self.handle, AGREED, &raw const part, 1) } {
            TRY_AGAIN => Ok(false),
            code => check("send by Corosync", code).map(|()| true),
        }
    }

    fn receive(&mut self, out: &mut Vec<Arrival>) -> io::Result<()> {
        // SAFETY: calls the callbacks, in this thread.
        let code = unsafe { (self.functions.dispatch)(self.handle, DISPATCH_ALL) };
        out.append(&mut self.first);
        out.append(&mut ARRIVED.take());
        if let Some(nodes) = CROWDED.take() {
            self.is_crowded = nodes.contains(&self.me);
        }
        match code {
            TRY_AGAIN => Ok(()),
            code => check("receive from Corosync", code),
        }
    }
}

/// Repeats a request while Corosync refuses it for the moment.
fn patiently(deadline: Deadline, what: &str, mut request: impl FnMut() -> c_int) -> io::Result<()> {
    loop {
        match request() {
            // Nothing tells when it is ready.
            TRY_AGAIN if deadline.left().is_ok() => std::thread::sleep(PAUSE),
            code => return check(what, code),
        }
    }
}

fn check(what: &str, code: c_int) -> io::Result<()> {
    let reason = match code {
        OK => return Ok(()),
        2 => "its daemon does not answer",
        TRY_AGAIN => "timed out while it was busy",
        11 => "this user may not, see uidgid.d in corosync.conf(5)",
        14 => "this server is in it already",
        _ => "see cs_error_t in corotypes.h",
    };
    let message = format!("could not {what}: {reason} (error {code})");
    Err(io::Error::other(message))
}

/// Joins a group.
///
/// # Errors
/// If Corosync can't be used.
pub fn join(group: &str, deadline: Deadline) -> io::Result<Box<dyn Carrier + Send>> {
    Ok(Box::new(Group::join(group, deadline)?))
}
