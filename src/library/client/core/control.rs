//! Submits control requests, Ringkeeper's extension of the protocol for operators.

use ids::Millis;
use proto::record::ControlRequest;

use super::frames::control_frame;
use super::pending::{Extension, PendingRequest, UnsentRequest};
use super::{Action, Core, Failure, Phase, RequestId};

impl Core {
    /// Like [`submit`](Core::submit), for a control request.
    pub(crate) fn submit_control(&mut self, request: &ControlRequest, now: Millis, out: &mut Vec<Action>) -> RequestId {
        let id = self.next_request_id();
        if self.phase == Phase::Ended {
            out.push(Action::Answer(id, Err(Failure::SessionLost)));
            return id;
        }

        self.unsent.push_back(UnsentRequest {
            frame: control_frame(request),
            extension: Some(Extension::Control),
            request: PendingRequest::opaque(id),
        });
        self.send_waiting(now, out);
        id
    }
}
