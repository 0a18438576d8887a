//! Tests which servers get the extensions.

use ids::SessionId;
use proto::record::{ControlRequest, GetChildrenRequest, NO_MEMBER};

use super::*;

/// Regression: every server got them, and ClickHouse Keeper closed the connection.
#[test]
fn each_handshake_decides_whether_queued_requests_keep_their_extensions() {
    let list = Request::GetChildren(GetChildrenRequest {
        path: "/".into(),
        watch: false,
    });
    let status = ControlRequest::Status {
        member: NO_MEMBER,
        session: NO_SESSION,
    };
    let derived = tree::password::computed(SessionId::new(SESSION));
    let secret = *b"RK and 14 others";

    let mut fixture = Fixture::new(1);
    for password in [derived, [0; PASSWORD_LEN], secret, [7; PASSWORD_LEN]] {
        fixture.finish_backoff();
        let Fixture { core, now, out } = &mut fixture;
        let xid = core.next_xid;
        core.submit_with(&list, b"page", *now, out);
        let control = core.submit_control(&status, *now, out);
        core.on_connected(*now, out);
        let response = ConnectResponse {
            timeout_ms: TIMEOUT_MS as i32,
            session_id: SESSION,
            password: Some(&password),
            ..ConnectResponse::refused(None)
        };
        let actions = fixture.receive(&with_len(encode(&response)));

        let [.., for_list, for_control] = &actions[..] else {
            panic!("{actions:?}")
        };
        if password == derived || password == secret {
            assert_eq!(*for_list, Action::Send(framed_with(xid, &list, b"page")));
            assert!(matches!(for_control, Action::Send(_)), "{for_control:?}");
        } else {
            let unimplemented = Failure::Code(Code::Unimplemented.to_i32());
            assert_eq!(*for_list, Action::Send(framed(xid, &list)));
            assert_eq!(*for_control, Action::Answer(control, Err(unimplemented)));
        }
        fixture.drop_connection();
    }
}
