//! Makes the linker redirect liburing's ring setup to the wrapper in `tuning`, so that `tuning::set_cooperative` can
//! add flags.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-link-arg-bins=-Wl,--wrap=__sys_io_uring_setup");
}
