//! Formats a divergence for the reader of a failed test.

use std::fmt::{Debug, Write as _};

use super::answer::Frame;
use super::report::Divergence;
use super::request::{Corruption, Request};
use super::step::Step;

/// The number of bytes that are printed of a long value.
const SHOWN_BYTES_MAX: usize = 80;
/// What `Debug` prints before the numbers of an `Option<Vec<u8>>`.
const LIST_START: &str = "Some([";

/// Formats a divergence: every remaining step, and both servers' responses to the last one. `names` are those of the
/// reference and of the subject.
pub fn describe(divergence: &Divergence, names: [&str; 2]) -> String {
    // Writing to a `String` cannot fail.
    let mut text = String::new();
    let plan = &divergence.plan;
    let _ = writeln!(text, "seed {} ({:?}): {}", plan.seed, plan.profile, divergence.problem);

    let _ = writeln!(text, "--- shortest sequence that reproduces it");
    for (index, step) in plan.steps.iter().enumerate() {
        let _ = writeln!(text, "{index}: {}", step_text(step));
    }

    for (name, outcome) in names.iter().zip(&divergence.answers) {
        let _ = writeln!(text, "--- {name} answered the last step");
        for (slot, frames) in outcome {
            for frame in frames {
                let _ = writeln!(text, "slot {slot}: {}", frame_text(frame));
            }
        }
    }
    text
}

fn step_text(step: &Step) -> String {
    match step {
        Step::Requests { slot, requests } => format!("slot {slot}: {}", requests_text(requests)),
        Step::Connect { slot, hello, requests } => {
            format!("slot {slot}: {hello:?}\n       then {}", requests_text(requests))
        }
        Step::Raw { slot, bytes, .. } => format!("slot {slot}: raw {bytes:02x?}"),
    }
}

fn requests_text(requests: &[Request]) -> String {
    let texts: Vec<String> = requests.iter().map(request_text).collect();
    texts.join("\n       ")
}

fn request_text(request: &Request) -> String {
    let xid = request.xid;
    let op = debug_with_text(&request.op);
    match &request.corruption {
        Corruption::No => format!("[{xid}] {op}"),
        corruption => format!("[{xid}] {op} {corruption:?}"),
    }
}

fn frame_text(frame: &Frame) -> String {
    match frame {
        Frame::Event(event) => debug_with_text(event),
        Frame::Reply(reply) => debug_with_text(reply),
        other => debug_with_text(other),
    }
}

/// Formats a value as `Debug` does, but prints bytes as text instead of lists of numbers.
fn debug_with_text(value: &impl Debug) -> String {
    let debug = format!("{value:?}");
    let mut text = String::new();
    let mut rest = debug.as_str();
    while let Some((before, list)) = rest.split_once(LIST_START) {
        text.push_str(before);
        if let Some((bytes, after)) = parse_bytes(list) {
            text.push_str(&bytes_text(&bytes));
            rest = after;
        } else {
            text.push_str(LIST_START);
            rest = list;
        }
    }
    text.push_str(rest);
    text
}

/// Parses the numbers at the start of `list` up to the closing `])`. Returns them with the text that follows.
fn parse_bytes(list: &str) -> Option<(Vec<u8>, &str)> {
    let (numbers, after) = list.split_once(']')?;
    let mut bytes = Vec::new();
    for number in numbers.split_terminator(", ") {
        bytes.push(number.parse().ok()?);
    }
    Some((bytes, after.strip_prefix(')').unwrap_or(after)))
}

/// Quotes `bytes` as text. A long value is cut, and followed by the number of bytes that are left out.
fn bytes_text(bytes: &[u8]) -> String {
    let (shown, omitted) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
    let shown = String::from_utf8_lossy(shown);
    if omitted.is_empty() {
        format!("{shown:?}")
    } else {
        format!("{shown:?}+{}", omitted.len())
    }
}
