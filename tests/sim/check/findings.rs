//! Checks what the scrubbers report: only files that a fault has damaged, and each damage only once in a process.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::network::{NodeId, NodeSet, contains, only};

/// The damaged files of all servers, and the reports about them.
#[derive(Debug, Default)]
pub struct Findings {
    /// One entry for each time that a fault has hit a file of the server.
    damaged: BTreeMap<NodeId, Vec<DamagedFile>>,
    /// The servers whose scrubber may not read all damaged parts. It skips what a truncation has cut off. It also skips
    /// the segments before one that was missing or unreadable at the start of the process.
    may_skip_damage: NodeSet,
}

#[derive(Debug)]
struct DamagedFile {
    path: String,
    /// Whether the running process has reported this damage.
    is_reported: bool,
}

impl Findings {
    /// Records that a fault has changed or deleted files of a server.
    pub fn on_damaged(&mut self, member: NodeId, paths: &[PathBuf]) {
        let files = paths.iter().map(|path| DamagedFile {
            path: path.display().to_string(),
            is_reported: false,
        });
        self.damaged.entry(member).or_default().extend(files);
    }

    /// Records the error with which the scrubber of a server reports a file.
    ///
    /// # Errors
    /// If no fault has damaged that file, or the same process has reported its damage before.
    pub fn on_finding(&mut self, member: NodeId, text: &str) -> Result<(), String> {
        let files = self.damaged.entry(member).or_default();
        let is_named = |file: &DamagedFile| text.contains(&file.path);
        if !files.iter().any(is_named) {
            return Err(format!("scrubbing: n{member} reports an intact file: {text}"));
        }

        let Some(file) = files.iter_mut().find(|file| is_named(file) && !file.is_reported) else {
            return Err(format!("scrubbing: n{member} repeats its report: {text}"));
        };
        file.is_reported = true;
        Ok(())
    }

    /// Returns whether the scrubber of a server still has to report a file, provided that one is damaged.
    pub fn owes_report(&self, member: NodeId) -> bool {
        let mut files = self.damaged.get(&member).into_iter().flatten();
        let has_reported = files.any(|file| file.is_reported);
        !has_reported && !contains(self.may_skip_damage, member)
    }

    /// Records a truncation of a member's log. The truncation may reopen a damaged segment.
    pub fn on_truncation(&mut self, member: NodeId) {
        self.may_skip_damage |= only(member);
        self.forget_reports(member);
    }

    /// Records that a server has loaded its files at its start.
    pub fn on_start(&mut self, member: NodeId) {
        if self.damaged.contains_key(&member) {
            self.may_skip_damage |= only(member);
        }
    }

    /// Allows a server to report each damaged file again.
    pub fn forget_reports(&mut self, member: NodeId) {
        for file in self.damaged.get_mut(&member).into_iter().flatten() {
            file.is_reported = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: NodeId = 1;

    fn with_damaged(paths: &[&str]) -> Findings {
        let paths: Vec<PathBuf> = paths.iter().map(PathBuf::from).collect();
        let mut findings = Findings::default();
        findings.on_damaged(MEMBER, &paths);
        findings
    }

    #[test]
    fn a_report_must_name_a_damaged_file_of_that_server() {
        let mut findings = with_damaged(&["log/segment.1"]);
        assert!(findings.on_finding(MEMBER, "log/segment.2 is damaged").is_err());
        assert!(findings.on_finding(MEMBER + 1, "log/segment.1 is damaged").is_err());
        assert!(findings.on_finding(MEMBER, "log/segment.1 is damaged").is_ok());
    }

    #[test]
    fn a_process_reports_each_damage_once() {
        let mut findings = with_damaged(&["log/segment.1", "log/segment.2"]);
        assert!(findings.on_finding(MEMBER, "log/segment.1 is damaged").is_ok());
        assert!(findings.on_finding(MEMBER, "log/segment.2 is damaged").is_ok());
        assert!(findings.on_finding(MEMBER, "log/segment.1 is damaged").is_err());

        findings.forget_reports(MEMBER);
        assert!(findings.on_finding(MEMBER, "log/segment.1 is damaged").is_ok());
    }

    #[test]
    fn damage_under_a_running_server_must_be_reported() {
        let mut findings = Findings::default();
        findings.on_start(MEMBER);
        findings.on_damaged(MEMBER, &["log/segment.1".into()]);
        assert!(findings.owes_report(MEMBER));

        findings.on_finding(MEMBER, "log/segment.1 is damaged").unwrap();
        assert!(!findings.owes_report(MEMBER));
    }

    #[test]
    fn no_report_is_required_after_a_restart_or_a_truncation() {
        for event in [Findings::on_start, Findings::on_truncation] {
            let mut findings = with_damaged(&["log/segment.1"]);
            event(&mut findings, MEMBER);
            assert!(!findings.owes_report(MEMBER));
        }
    }
}
