//! The signal mask of the calling thread (`pthread_sigmask(3)`). New threads inherit it, and `exec`
//! keeps it.

use std::mem::MaybeUninit;
use std::ptr;

use rustix::process::Signal;

/// Keeps these signals pending, unless another thread accepts them.
pub fn block(signals: &[Signal]) {
    change(libc::SIG_BLOCK, signals);
}

/// Accepts these signals again, starting with those that are pending.
pub fn unblock(signals: &[Signal]) {
    change(libc::SIG_UNBLOCK, signals);
}

fn change(how: libc::c_int, signals: &[Signal]) {
    let mut set = MaybeUninit::<libc::sigset_t>::zeroed();

    // SAFETY: `set` outlives the calls, and `sigemptyset` initializes it. They fail only for an
    // invalid signal number or an invalid `how`.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        for signal in signals {
            libc::sigaddset(set.as_mut_ptr(), signal.as_raw());
        }
        libc::pthread_sigmask(how, set.as_ptr(), ptr::null_mut());
    }
}
