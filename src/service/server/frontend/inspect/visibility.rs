//! Decides which znodes the output of a four-letter command may name: those that its connection could read.

use status::scan::Row;
use status::status_report::StatusReport;
use status::visibility::Reach;
use tree::acl::Identity;
use tree::scheme::Schemes;

use crate::frontend::connection::Conn;
use crate::frontend::context::Context;
use crate::frontend::dispatch::lacks_enforced_identity;

/// What the client of a connection may see. By default, that is nothing.
#[derive(Default)]
pub(crate) struct Visibility {
    /// `None` if the server would answer none of its reads.
    identities: Option<Vec<Identity>>,
}

impl Visibility {
    /// Returns what the client of `conn` may see.
    pub(super) fn of(conn: &Conn, context: &Context) -> Visibility {
        let is_admitted = !lacks_enforced_identity(conn, context);
        Visibility {
            identities: is_admitted.then(|| conn.identities().to_vec()),
        }
    }

    /// Removes the metrics that the client may not see.
    pub(crate) fn hide_metrics(&self, report: &mut StatusReport, schemes: &Schemes) {
        report.hide_metrics(self.identities.as_deref(), schemes);
    }

    /// Removes the watches and ephemerals whose paths the client may not see.
    pub(crate) fn hide_protected(&self, rows: &mut Vec<Row>, context: &Context) {
        rows.retain(|row| match row {
            Row::Watch(.., path) | Row::Ephemeral(_, path) => self.shows(path, context),
            _ => true,
        });
    }

    fn shows(&self, path: &str, context: &Context) -> bool {
        let identities = self.identities.as_ref();
        identities.is_some_and(|identities| !reach(path, identities, context).is_refused())
    }
}

/// Returns how far a client with `identities` can follow `path` in a frontend's tree.
pub(crate) fn reach(path: &str, identities: &[Identity], context: &Context) -> Reach {
    Reach::of(path, &context.tree.borrow(), identities, &context.settings.schemes)
}
