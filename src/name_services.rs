//! The lookup of host names in a static program. Both programs of the packages, `raftkv` and `loadgen`, include this file.

/// Looks up host names only in `/etc/hosts` and in DNS. For other sources in `nsswitch.conf`, a static glibc would load the
/// machine's modules, which can crash it.
#[allow(unsafe_code)]
// The profile of tools/package comes from a dynamic build. It fits only if `main` has the same branches in both builds.
#[inline(never)]
pub fn use_built_in_name_services() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: The declaration is that of <nss.h>. Both strings are static and end with a zero, and no other thread runs yet.
    let status = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    assert_eq!(status, 0, "glibc knows this database and both services");
}
