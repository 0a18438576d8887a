//! The zxid from which a move asks for events.

use super::*;

/// Regression: the replay began at the last reply. A watch that its member had ended for lack of permission fired again, with an
/// older change than the last event.
#[test]
fn a_replay_begins_with_the_transaction_of_the_last_event() {
    let mut rig = Rig::new(RINGKEEPER);
    rig.call(&read(1, OpCode::GetData, "/hidden"), 20);
    rig.call(&read(2, OpCode::GetData, "/fired"), 20);
    rig.receive(&event(30, CHANGED, "/fired"));
    rig.kill_member();
    let sent = rig.attach();
    assert_eq!(
        decode::<ResumeRequest<'_>>(&sent[0][REQUEST_HEADER_LEN..])
            .unwrap()
            .watches
            .relative_zxid,
        29
    );
}
