//! The text that tells an operator why a member has its standing, and what ends it.

use ids::Sid;
use zab::peer::Wait;
use zab::standing::Damage;

/// The last resort if too few members count.
const RECOVER: &str = "stop all members, run `ringkeeper recover` on the one that is furthest ahead, and start the others \
    without data";
const PERMISSION: &str = "this member has no data and does not vote (db.autocreate=false). If the ensemble is new, create \
    an empty file called initialize in this member's dataDir and restart it";
const SURVIVOR: &str = "this member began to join a recovered member, but has not received its data, and votes only for \
    members with that data. Start the recovered member and the others. If that data is lost, move version-2 out of this \
    member's dataDir and dataLogDir, and restart it";
const FOUNDERS: &str = "this member has no data, and votes because of an initialize file. Start the other voters. If some \
    cannot start, a majority needs that file";
const SAME_RESTORE: &str = "this member was restored or detached, and votes only with members that have the same data. \
    Start a majority, each restored to the same zxid from the same backup, or detached from the same copy";
const BLANK_MEMBERS: &str = "this member was recovered, and needs the votes of members without data. Move version-2 out of \
    the dataDir and dataLogDir of the others, and start them";

/// Returns why a member waits, and the next step.
pub(super) fn explain(wait: &Wait) -> String {
    match wait {
        Wait::Answers(voters) => format!(
            "this member has no data, and waits for {}, which may have the ensemble's data. Start all voters. To create \
             an ensemble without them, put an empty file named initialize into the dataDir of a majority of the voters, \
             and restart those",
            names(voters)
        ),
        Wait::MembersWithData(holder) => format!(
            "this member has no data but another member does ({}), so it does not vote. If that member serves, give both \
             the same member list. If it was just restored, restore the same backup here. Otherwise start the other \
             members with data, or if no more of them will return, stop that one, run `ringkeeper recover` there, and \
             start it again",
            names(&[*holder])
        ),
        Wait::Permission => PERMISSION.to_owned(),
        Wait::ChoiceOfSurvivor(first, second) => format!(
            "two members were recovered separately ({}), so this empty member votes for neither. Keep the one for which \
             `ringkeeper recover` reported the higher zxid. Stop the other, move version-2 out of its dataDir and \
             dataLogDir, and start it again",
            names(&[*first, *second])
        ),
        Wait::Survivor => SURVIVOR.to_owned(),
        Wait::Founders => FOUNDERS.to_owned(),
        Wait::SameRestore => SAME_RESTORE.to_owned(),
        Wait::BlankMembers => BLANK_MEMBERS.to_owned(),
        Wait::MembersRestoredBefore(late) => format!(
            "the restored ensemble has already run, and {} has not joined it since its own restore, so it may lack \
             acknowledged writes and does not vote. Start the other members. If they are lost for good, stop a member \
             that has joined, run `ringkeeper recover` there, and start the late member without data: writes that only \
             the lost members had are then lost",
            names(&[*late])
        ),
        Wait::AllVoters => format!(
            "this member's files are a copy, and may be older than those that they have replaced. Until it has joined a \
             leader, its vote counts only if all voters vote. Start those that are stopped. If one of them is lost, blank \
             or damaged, {RECOVER}"
        ),
        Wait::Healing(damage) => format!(
            "this member's data is damaged ({}), so it does not vote until it has fetched the state from a leader that \
             the other members elect. Start those that are stopped. If too few of them are intact, {RECOVER}. A member \
             with unreadable files first needs `ringkeeper repair`, unless you restore a backup",
            cause(*damage)
        ),
        Wait::Wipe(successor) => format!(
            "{0} belongs to an ensemble that was recovered without this member, and has served since, so this member \
             neither votes nor serves. It may have writes that the other lacks. If the recovery was a mistake, stop {0} \
             and its ensemble, and restart this member. Otherwise move version-2 out of this member's dataDir and \
             dataLogDir, and start it as a new member of that ensemble",
            names(&[*successor])
        ),
    }
}

fn cause(damage: Damage) -> &'static str {
    match damage {
        Damage::Unreadable => "a file is corrupt or missing",
        Damage::ShortLog => "its log has lost its end",
        Damage::Repaired => "it has been repaired",
        Damage::Diverged => "its tree differs from a quorum's",
    }
}

fn names(members: &[Sid]) -> String {
    let names: Vec<String> = members.iter().map(|sid| format!("member {}", sid.to_u64())).collect();
    names.join(" and ")
}
