//! Captured packets that ZooKeeper 3.8.0 sent or accepted on its quorum port, one line of hex each.
//!
//! The `q..` packets were exchanged between a ZooKeeper leader and a learner. The `j..` packets were sent by a
//! ZooKeeper learner.

fn bytes(digits: &str) -> Vec<u8> {
    hex::decode(digits.trim()).unwrap()
}

macro_rules! captured {
    ($($file:literal),* $(,)?) => { [$(($file, include_str!(concat!("../testdata/", $file, ".hex")))),*] };
}

/// Returns every captured packet with its name.
pub(super) fn packets() -> Vec<(&'static str, Vec<u8>)> {
    let all = captured![
        "q01_OBSERVERINFO",
        "q02_LEADERINFO",
        "q03_ACKEPOCH",
        "q04_SNAP_header",
        "q06_NEWLEADER",
        "q07_ACK_newleader",
        "q08_UPTODATE",
        "q09_PING_from_leader",
        "q10_PING_reply_empty",
        "q11_DIFF_header",
        "q12_PROPOSAL_failed_multi_from_committedLog",
        "q13_COMMIT",
        "q14_TRUNC_header",
        "q15_PROPOSAL_reconfig",
        "q16_COMMITANDACTIVATE",
        "q17_INFORMANDACTIVATE",
        "q19_SYNC_reply",
        "q20_REVALIDATE_request",
        "q21_REVALIDATE_reply_valid",
        "j01_FOLLOWERINFO_from_java_sid2",
        "j02_ACKEPOCH_from_java",
        "j03_ACK_newleader_from_java",
        "j04_ACK_after_uptodate_from_java",
        "j05_PING_reply_from_java",
        "j06_PING_reply_with_touch_from_java",
        "j07_ACK_proposal_from_java",
        "j08_REVALIDATE_from_java",
        "j1_REQUEST_type_-10_from_java",
        "j1_REQUEST_type_1_from_java",
        "j1_REQUEST_type_9_from_java",
        "j1_REQUEST_type_-11_from_java",
    ];
    all.map(|(name, hex)| (name, bytes(hex))).to_vec()
}

/// Returns the packet whose name begins with `start`.
pub(super) fn packet(start: &str) -> Vec<u8> {
    let (_, bytes) = packets().into_iter().find(|(name, _)| name.starts_with(start)).unwrap();
    bytes
}
