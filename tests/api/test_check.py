"""Runs the check on two small crates. The types of `deep` are reachable only through a signature of `front`."""

import tempfile
import unittest
from pathlib import Path

from check import check
from rustdoc import Workspace

MANIFEST = '[package]\nname = "{}"\nversion = "1.0.0"\nedition = "2024"\n[lib]\npath = "lib.rs"\n'
FILES = {
    "Cargo.toml": MANIFEST.format("front") + '[workspace]\n[dependencies]\ndeep.path = "deep"\n',
    "deep/Cargo.toml": MANIFEST.format("deep"),
    "lib.rs": """
        pub fn load(path: &str) -> Option<Vec<deep::Config>> { None }
        pub async fn connect(timeout: u32) {}
        pub async fn wait(path: &str) { let held = 0; connect(0).await; drop(held) }
        pub struct Old<'a>(&'a i8);
        #[doc(hidden)] pub struct Hidden(i16);
        pub fn spawn<T: Clone>(task: T) {}
        #[doc(hidden)] pub use load as old_load;
        pub trait Policy { fn pick(&self); }
    """,
    "deep/lib.rs": """
        pub struct Config { pub parts: (Limits, Mode, Error, Event, Open, Options, Closed, Moved, Literal) }
        impl Config { pub fn handle(&self) -> impl Iterator<Item = Handle> { None.into_iter() } }
        pub struct Limits { pub len: u8 }
        pub struct Literal { pub x: u8 }
        pub enum Mode { Shared }
        #[non_exhaustive] pub enum Error { Unknown }
        pub enum Event { Changed { path: u8 } }
        #[non_exhaustive] pub enum Open { First }
        #[non_exhaustive] pub struct Options { pub ttl: u8 }
        pub enum Closed { Only }
        pub struct Moved;
        #[derive(Clone)] pub struct Handle { state: u8 }
        impl Handle { pub fn id(&self) -> u32 { 0 } }
        pub struct Unreachable;
    """,
}
# The old text, the new text, and the start of the fact that is lost.
BREAKS = [
    ("pub len: u8", "pub len: u8, pub count: u8", "deep::Limits: has exactly the fields {len}"),
    ("pub x: u8", "pub x: u8, private: u8", "deep::Literal: has exactly the fields {x}"),
    ("path: u8", "path: u8, zxid: u8", "deep::Event::Changed: has exactly the fields {path}"),
    ("pub ttl: u8", "pub ttl: u16", "deep::Options: field ttl: u8"),
    ("Shared", "Shared, Exclusive", "deep::Mode: has exactly the variants {Shared}"),
    ("{ Unknown }", "{ Lost } impl Error { pub const Unknown: Self = Self::Lost; }", "deep::Error::Unknown: variant"),
    ("pub enum Closed", "#[non_exhaustive] pub enum Closed", "deep::Closed: has exactly the variants"),
    ("timeout: u32", "timeout: u64", "front::connect: async fn(u32)"),
    ("-> u32", "-> u64", "deep::Handle::id: fn(self: &Self) -> u32"),
    ("T: Clone", "T: Clone + Send", "front::spawn: fn<T>(T) -> () where T: Clone"),
    ("#[derive(Clone)]", "", "deep::Handle: implements Clone"),
    ("state: u8", "state: std::rc::Rc<u8>", "deep::Handle: implements Send"),
    ("held = 0", "held = std::rc::Rc::new(0)", "front::wait: returns a Send value"),
    ("i16", "std::cell::Cell<i16>", "front::Hidden: implements Sync"),
    ("pub use load", "use load", "front::old_load: same as front::load"),
    ("fn pick(&self);", "fn pick(&self); fn reset(&self);", "front::Policy: requires exactly {pick}"),
]
COMPATIBLE = [
    ("pub struct Old", "#[doc(hidden)] pub struct Old"),
    ("First", "First, Second"),
    ("pub ttl: u8", "pub ttl: u8, pub acl: u8"),
    ("state: u8", "state: u16, more: u8"),
    ("derive(Clone)", "derive(Clone, Debug)"),
    ("timeout: u32) {}", "timeout_ms: u32) {} pub fn added() {}"),
    ("fn pick(&self);", "fn pick(&self); fn reset(&self) {}"),
    ("pub struct Moved;", "pub mod inner { pub struct Renamed; } pub use inner::Renamed as Moved;"),
    ("pub struct Unreachable;", ""),
]


class CheckTest(unittest.TestCase):
    def directory(self) -> Path:
        return Path(self.enterContext(tempfile.TemporaryDirectory()))

    def workspace(self, edits: list[tuple[str, str]]) -> Workspace:
        directory = self.directory()
        (directory / "deep").mkdir()
        for old, _ in edits:
            self.assertEqual("".join(FILES.values()).count(old), 1, old)
        for name, text in FILES.items():
            for old, new in edits:
                text = text.replace(old, new)
            (directory / name).write_text("#![allow(warnings)]" * name.endswith(".rs") + text)
        return Workspace(directory)

    def test_breaks_are_reported_and_additions_are_allowed_and_then_protected(self) -> None:
        records, original, extended = self.directory(), self.workspace([]), self.workspace(COMPATIBLE)
        broken = self.workspace([(old, new) for old, new, _ in BREAKS])

        def problems(workspace: Workspace, write: bool = False) -> str:
            return check(workspace, ["front"], records, write) or ""

        self.assertEqual(problems(original, write=True), "")
        report = problems(broken, write=True)
        for _, _, lost in BREAKS:
            self.assertIn(f"- {lost}", report)

        self.assertIn("compatible, but not yet protected", problems(extended))
        self.assertEqual(problems(extended, write=True), "")
        self.assertEqual(problems(extended), "")
        report = problems(original)
        for lost in ("front::added: fn", "deep::Open::Second: variant", "deep::Handle: implements Debug"):
            self.assertIn(f"- {lost}", report)


if __name__ == "__main__":
    unittest.main()
