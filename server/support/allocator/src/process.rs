//! Process-wide settings of the C library.

/// Applies the settings that both programs need. Call it before any thread starts.
pub fn prepare_process() {
    #[cfg(target_env = "gnu")]
    if cfg!(target_feature = "crt-static") {
        use_builtin_name_services();
    }
}

/// Overrides `nsswitch.conf`. For any other source, a static glibc loads the system's module with a
/// second C library, which can crash the process.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "calls a C function")]
fn use_builtin_name_services() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    }
    for (database, sources) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: the signature is that of `nss.h`, and both arguments are static C strings.
        unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
    }
}
