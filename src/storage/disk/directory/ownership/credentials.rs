//! The credentials of the calling thread. On Linux, each thread has its own, and a new thread gets those of its creator.
//!
//! Only the effective ids change. The real user stays root, so the thread can return, and the other user can't trace it.

use std::io;
use std::marker::PhantomData;
use std::sync::OnceLock;

use rustix::process::{Gid, Uid, getegid, geteuid, getgroups};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, set_capabilities, set_thread_groups, set_thread_res_gid,
    set_thread_res_uid,
};

/// The credentials before the first switch of this process.
static OF_ROOT: OnceLock<ThreadCredentials> = OnceLock::new();

#[derive(Clone, Debug)]
pub(super) struct ThreadCredentials {
    pub user: Uid,
    pub group: Gid,
    pub further_groups: Vec<Gid>,
    /// The thread gets only those that the process is permitted to have.
    pub capabilities: CapabilitySet,
}

impl ThreadCredentials {
    fn for_thread() -> io::Result<ThreadCredentials> {
        let capabilities = capabilities(None)?.effective;
        Ok(ThreadCredentials { user: geteuid(), group: getegid(), further_groups: getgroups()?, capabilities })
    }

    /// After an error, the thread has its earlier credentials.
    pub fn switch_to(&self) -> io::Result<Switch> {
        let before = ThreadCredentials::for_thread()?;
        OF_ROOT.get_or_init(|| before.clone());
        let switch = Switch { before, _same_thread: PhantomData };
        self.apply()?;
        Ok(switch)
    }

    /// Skips each step without an effect. A container may forbid a step, and the way back must not fail on it too.
    fn apply(&self) -> io::Result<()> {
        if !geteuid().is_root() {
            set_thread_res_uid(None, Uid::ROOT, None)?;
            set_effective(CapabilitySet::all())?;
        }
        if getgroups()? != self.further_groups {
            set_thread_groups(&self.further_groups)?;
        }
        if getegid() != self.group {
            set_thread_res_gid(None, self.group, None)?;
        }
        if !self.user.is_root() {
            set_thread_res_uid(None, self.user, None)?;
        }
        set_effective(self.capabilities)
    }
}

fn set_effective(wanted: CapabilitySet) -> io::Result<()> {
    let present = capabilities(None)?;
    let effective = wanted & present.permitted;
    if effective != present.effective {
        set_capabilities(None, CapabilitySets { effective, ..present })?;
    }
    Ok(())
}

/// Gives the thread its earlier credentials when it is dropped.
pub(super) struct Switch {
    before: ThreadCredentials,
    _same_thread: PhantomData<*const ()>,
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.before.apply().expect("a thread whose real user is root can undo each step of a switch");
    }
}

/// Runs `work` with root's rights if this thread has exchanged them for [`OwnerRights`](super::OwnerRights). This is for files
/// outside the data directory that root has named, such as a key.
pub fn as_root<T>(work: impl FnOnce() -> T) -> T {
    // If the switch fails, `work` reports the access that it lacks.
    let _switch = OF_ROOT.get().filter(|_| !geteuid().is_root()).map(ThreadCredentials::switch_to);
    work()
}
