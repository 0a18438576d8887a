//! Describes the state of an executor's roles in one line, for the thread dump.

use std::rc::Rc;

use data_dir::host::Host;
use process::dump::DumpEntry;
use runtime::clock::Now;

use super::ExecutorState;

impl<H: Host> ExecutorState<H> {
    /// Spawns the task that answers thread dump requests for this executor's roles.
    pub(super) fn serve_thread_dumps(&self, place: DumpEntry) {
        let roles = self.roles.clone();
        let log = self.log.as_ref().map(|role| Rc::clone(&role.log));
        let links = self.links.clone();
        let say = move || {
            let mut parts = Vec::new();
            if let Some(roles) = &roles {
                parts
                    .extend(roles.has_frontend().then(|| format!("serve: {}", roles.frontend().describe(Now::read()))));
                parts.extend(roles.has_replica().then(|| format!("replica: {}", roles.replica().status_line())));
            }
            if let Some(log) = log.as_ref().map(|log| log.log()) {
                parts.push(format!(
                    "log: {} bytes awaiting sync, durable up to 0x{:x}",
                    log.pending(),
                    log.durable_seq()
                ));
            }
            parts.extend(links.as_ref().map(|links| format!("link: {} connections to members", links.connections())));
            parts.join("; ")
        };
        runtime::spawn(place.answer(say)).detach();
    }
}
