//! The reasons for which a control request is refused. The operator's command prints them.

/// Why a control request is not executed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("too many status requests are in progress; try again")]
    TooManyStatusRequests,
    #[error("the request is too large for another member; pass fewer credentials")]
    TooLarge,
    #[error("the server is standalone, not part of an ensemble")]
    Standalone,
    #[error("this member has no leader; try again after the election")]
    NoLeader,
    #[error(
        "no permission to write /zookeeper/config at member {member}: the credentials are missing, wrong or \
         insufficient; check --auth"
    )]
    NoPermission { member: i64 },

    // The request cannot reach the member that must handle it.
    #[error("member {member} is catching up with the leader")]
    MemberCatchingUp { member: u64 },
    #[error("member {member} is down")]
    MemberDown { member: u64 },
    #[error("member {member} runs ZooKeeper, which does not support this request")]
    UnsupportedByMember { member: u64 },
    #[error("the leader, member {member}, runs ZooKeeper, which does not support this request")]
    UnsupportedByLeader { member: u64 },
    #[error("the leader runs ZooKeeper, which cannot relay this request; pass member {member} with --server")]
    LeaderCannotRelay { member: u64 },

    // A session cannot be closed.
    #[error("there is no such session; it may have expired")]
    NoSuchSession,
    #[error("the leader is stopping, or its disk is full")]
    LeaderRefusesWrites,
    #[error("the leader or the session is changing; try again")]
    SessionChanging,

    // Leadership cannot be transferred.
    #[error("a handover is in progress; try again")]
    HandoverInProgress,
    #[error("the leader or the member list is changing; try again")]
    MembersChanging,
    #[error("too few Ringkeeper members are up and have disk space: they must form a quorum for a handover")]
    NoHandoverQuorum,
    #[error("there is no member {wanted}; the members are {}", .members.join(", "))]
    NoSuchMember { wanted: i64, members: Vec<String> },
    #[error("{}", describe(.0))]
    UnfitSuccessor(Vec<Unfit>),
    #[error("no other member can lead ({})", describe(.0))]
    NoSuccessor(Vec<Unfit>),
    #[error(
        "member {successor} would hand over to member {better}, whose priority is higher ({better_priority} against \
         {priority}); run `ringkeeper drain` on member {better}, or change ringkeeper.leaderPriority and reload the \
         configuration"
    )]
    Outranked {
        successor: i64,
        priority: i32,
        better: i64,
        better_priority: i32,
    },
}

/// A member that cannot take over as leader.
#[derive(Debug, thiserror::Error)]
#[error("member {member} {obstacle}")]
pub(crate) struct Unfit {
    pub member: i64,
    pub obstacle: Obstacle,
}

/// Why a member cannot take over. The text continues a sentence whose subject is the member.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("is an observer, which cannot lead")]
    Observer,
    #[error("has weight 0, so it cannot lead")]
    NoWeight,
    #[error("is down")]
    Down,
    #[error("is lagging by {txns} transactions, and must catch up first")]
    Lagging { txns: u64 },
    #[error("runs ZooKeeper, which does not support a handover")]
    RunsZooKeeper,
    #[error("is draining, until `ringkeeper drain --undo` is run")]
    Draining,
    #[error("lacks disk space; its log has the cause and the next step")]
    NoSpace,
    #[error("cannot be reached by member {voter}; check its address in DNS, and any firewall")]
    Unreachable { voter: i64 },
    #[error("did not report whether it is draining; try again")]
    Unchecked,
}

/// Lists the members' obstacles in alphabetical order.
fn describe(members: &[Unfit]) -> String {
    let mut reasons: Vec<String> = members.iter().map(Unfit::to_string).collect();
    reasons.sort();
    reasons.join("; ")
}
