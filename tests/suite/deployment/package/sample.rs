//! A project that compiles in a second, for the scripts of `tuning/package`.
//!
//! Its one dependency, `native`, is stored in its Cargo home. Like our real dependencies, it records the paths of its
//! Rust, C and generated code, and the date.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::command::run;
use support::needs;
use tempfile::TempDir;

use super::LIMIT;

const MANIFEST: &str = r#"
[workspace]

[package]
name = "ringkeeper"
version = "1.0.0"
edition = "2024"

[dependencies]
native = "1"
"#;
const MAIN: &str = "fn main() { native::print_origins() }";
const CARGO_CONFIG: &str = r#"
source.crates-io.replace-with = "local"
source.local.directory = "cargo-home/crates"
"#;
const NATIVE_MANIFEST: &str = r#"
[package]
name = "native"
version = "1.0.0"
edition = "2024"
"#;
const NATIVE_BUILD: &str = r##"
const SCRIPT: &str = r#"
cd "$OUT_DIR"
eval "cc $CFLAGS -fPIC -c \"\$CARGO_MANIFEST_DIR/native.c\""
ar crs libnative.a native.o
echo 'const GENERATED: &str = file!();' >generated.rs
echo "cargo:rustc-link-search=$OUT_DIR"
echo cargo:rustc-link-lib=static:+whole-archive=native
"#;
fn main() {
    assert!(std::process::Command::new("sh").args(["-ec", SCRIPT]).status().unwrap().success());
}
"##;
const NATIVE_C: &str = r#"
#include <stdio.h>
__attribute__((constructor)) static void print_origin(void) { puts(__FILE__ " " __DATE__ " " __TIME__); }
"#;
const NATIVE_RUST: &str = r#"
include!(concat!(env!("OUT_DIR"), "/generated.rs"));
/// Prints where the Rust code was compiled.
pub fn print_origins() { println!("{} {GENERATED}", file!()); }
"#;

/// The project and its Cargo home, which are deleted on drop.
pub(super) struct Sample {
    folder: TempDir,
}

impl Sample {
    /// Creates the project. `license` is the line of the dependency's manifest that declares its license.
    pub(super) fn new(license: &str) -> Sample {
        needs::programs(&["python3"]);
        // The space must survive in the compilers' flags.
        let folder = TempDir::with_prefix("ringkeeper-test- ").expect("a temporary directory can be made");
        let sample = Sample { folder };

        sample.write("source/Cargo.toml", MANIFEST);
        sample.write("source/src/main.rs", MAIN);
        for name in ["compiler.py", "licenses.py", "portable.py", "toolchain.py"] {
            let path = format!("tuning/package/{name}");
            let original = Path::new(env!("CARGO_MANIFEST_DIR")).join(&path);
            let script = fs::read_to_string(original).expect("the checkout is readable");
            sample.write(&format!("source/{path}"), &script);
        }

        sample.write("cargo-home/config.toml", CARGO_CONFIG);
        sample.add_to_dependency(".cargo-checksum.json", r#"{"files": {}}"#);
        sample.add_to_dependency("Cargo.toml", &format!("{NATIVE_MANIFEST}{license}\n"));
        sample.add_to_dependency("build.rs", NATIVE_BUILD);
        sample.add_to_dependency("native.c", NATIVE_C);
        sample.add_to_dependency("src/lib.rs", NATIVE_RUST);
        run(sample.command("cargo").arg("generate-lockfile"), LIMIT).expect_success("cargo");
        sample
    }

    /// Writes a file into the dependency.
    pub(super) fn add_to_dependency(&self, path: &str, text: &str) {
        self.write(&format!("cargo-home/crates/native/{path}"), text);
    }

    /// Returns the command for one of the Python scripts.
    pub(super) fn script(&self, name: &str) -> Command {
        let mut command = self.command("python3");
        command.arg("-B").arg(format!("tuning/package/{name}"));
        command
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.path("source"));
        command.env("CARGO_HOME", self.path("cargo-home"));
        command.env_remove("CARGO_TARGET_DIR");
        command
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.folder.path().join(inside)
    }

    fn write(&self, inside: &str, text: &str) {
        let path = self.path(inside);
        let folder = path.parent().expect("the file is in the project");
        fs::create_dir_all(folder).expect("the test owns the directory");
        fs::write(&path, text).expect("the test owns the directory");
    }
}
