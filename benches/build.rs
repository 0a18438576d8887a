//! Makes the linker replace liburing's ring set-up function with the wrapper that is defined next to
//! `tuning::set_cooperative`.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-link-arg-benches=-Wl,--wrap=__sys_io_uring_setup");
}
