//! `chart report`: tells the other members what only this pod knows. It runs beside the server.
//!
//! Each connection gets one JSON object, and nothing is read from it.

use std::io::Write;
use std::net::TcpListener;
use std::path::PathBuf;

use clap::Args;
use serde::{Deserialize, Serialize};

use super::release::{Release, Stages};
use crate::error::CommandError;

/// The port next to the quorum port.
pub(super) const PORT: u16 = 2889;

/// The state of a pod.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(super) struct Report {
    /// The stages of this pod, which differ from those of the release during a rollout.
    pub stages: Stages,
    /// Whether the pod is terminating, and has had to wait for the others.
    pub is_waiting: bool,
}

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// This member's id.
    #[arg(long)]
    id: u8,
    #[command(flatten)]
    stages: Stages,
    /// The file that delay-stop creates.
    #[arg(long, value_name = "FILE")]
    waiting_file: PathBuf,
}

/// Answers connections until the process is killed.
pub(super) fn serve(arguments: &Arguments, release: &Release) -> Result<(), CommandError> {
    // The pod's /etc/hosts has this name.
    let pod = release.pod(arguments.id);
    let listener = TcpListener::bind((pod.as_str(), PORT)).map_err(|error| {
        format!("cannot listen on {pod}:{PORT}, so the other members cannot check this one: {error}")
    })?;

    for mut stream in listener.incoming().flatten() {
        let report = Report {
            stages: arguments.stages,
            is_waiting: arguments.waiting_file.exists(),
        };
        let json = serde_json::to_vec(&report).expect("a report has only names and flags");
        // The report fits into the socket's buffer. A caller that has left needs no answer.
        drop(stream.write_all(&json));
    }
    Ok(())
}
