//! Seeds that failed in long runs. A change to the server or the simulator can alter a run, so that the seed no longer
//! tests its bug. Each bug of the product therefore also has a scenario or a unit test, unless its comment says
//! otherwise.

use sim::ensemble::disaster::DisasterTrial;
use sim::ensemble::keeper::KeeperTrial;
use sim::ensemble::overload::OverloadTrial;
use sim::ensemble::proxied::trial::ProxyTrial;
use sim::ensemble::trial::EnsembleTrial;
use sim::ensemble::users::Recipe;
use sim::ensemble::users::trial::RecipeTrial;
use sim::faults::Profile;
use sim::run::assert_passes;

fn ensemble(profile: Profile) -> EnsembleTrial {
    EnsembleTrial { profile }
}

fn disaster(profile: Profile) -> DisasterTrial {
    DisasterTrial { profile }
}

fn barrier(profile: Profile) -> RecipeTrial {
    RecipeTrial {
        recipe: Some(Recipe::Barrier),
        profile,
        bug: None,
    }
}

#[test]
fn a_member_with_an_edited_list_does_not_elect_a_second_leader() {
    assert_passes(&ensemble(Profile::Members), [51_200_843]);
}

#[test]
fn a_barrier_does_not_count_a_participant_again_in_its_next_session() {
    assert_passes(&barrier(Profile::Elections), [51_100_366, 51_200_130, 51_200_626]);
}

#[test]
fn a_busy_leader_keeps_followers_that_are_equally_slow() {
    assert_passes(&OverloadTrial, [51_100_078]);
}

#[test]
fn a_session_does_not_expire_while_a_busy_server_reads_its_large_request() {
    assert_passes(&OverloadTrial, [51_200_531, 51_200_613]);
}

#[test]
fn a_leader_hears_its_followers_while_it_closes_many_expired_sessions() {
    assert_passes(&OverloadTrial, [52_000_150]);
}

#[test]
fn a_write_waits_for_filtered_lists_of_a_znode_that_was_missing() {
    assert_passes(&KeeperTrial::new(Profile::Calm, None), [123]);
}

/// These seeds failed because a check was wrong.
#[test]
fn a_client_may_pass_a_barrier_after_the_rest_of_its_group_has_gone() {
    assert_passes(&barrier(Profile::Disks), [51_100_750]);
    assert_passes(&barrier(Profile::Partitions), [51_200_470]);
    assert_passes(&barrier(Profile::Wipes), [51_200_529]);
}

#[test]
fn a_new_session_may_expire_if_its_client_still_presents_a_lost_zxid() {
    assert_passes(&disaster(Profile::Partitions), [51_100_778]);
    assert_passes(&disaster(Profile::Isolation), [51_100_044]);
}

#[test]
fn an_auth_packet_that_a_move_repeats_is_not_taken_for_the_first() {
    assert_passes(&ProxyTrial::new(Profile::Partitions, None), [51_200_092]);
}

#[test]
fn a_local_session_may_be_resumed_with_the_lost_zxid_of_an_earlier_session() {
    assert_passes(&disaster(Profile::Chaos), [349_449]);
    assert_passes(&disaster(Profile::Elections), [361_016]);
}

#[test]
fn a_proxys_late_handshake_may_close_a_direct_connection() {
    assert_passes(&ProxyTrial::new(Profile::Wipes, None), [354_511, 357_810]);
}

#[test]
fn a_repair_may_wait_after_its_snapshot_has_failed() {
    assert_passes(&ensemble(Profile::Disks), [369_571]);
}

#[test]
fn a_burst_of_local_sessions_may_exceed_the_limit() {
    assert_passes(&ensemble(Profile::Disks), [417_471]);
}

#[test]
fn a_member_that_can_lead_only_after_the_faults_is_no_candidate() {
    assert_passes(&KeeperTrial::new(Profile::Lasting, None), [407_139]);
}

#[test]
fn founders_may_give_up_for_a_member_with_data() {
    assert_passes(&KeeperTrial::new(Profile::Wipes, None), [347_014]);
}

#[test]
fn a_stalled_thread_may_answer_a_ping_before_it_closes_the_connection() {
    let trial = RecipeTrial {
        recipe: None,
        profile: Profile::Chaos,
        bug: None,
    };
    assert_passes(&trial, [345_851]);
}

/// A single voter elected itself again after its log had ended, and ordered a transaction.
#[test]
fn a_member_that_has_stopped_begins_no_term() {
    assert_passes(&ensemble(Profile::Crashes), [320_761]);
}

/// The voter kept electing the second best candidate at once. Each new round restarted the final wait of the other
/// members' election.
#[test]
fn a_voter_that_cannot_hear_the_best_candidate_causes_no_storm() {
    assert_passes(&ensemble(Profile::Members), [325_358]);
}

/// The reply to a consumer was lost. Before that consumer looked at the item again, another consumer had claimed the
/// item's name. This bug still needs a scenario or a unit test.
#[test]
fn a_consumer_knows_that_it_has_completed_an_item_whose_name_is_claimed_again() {
    let trial = RecipeTrial {
        recipe: None,
        profile: Profile::Failovers,
        bug: None,
    };
    assert_passes(&trial, [166_762]);
}

/// The member suggested a member list that was only proposed. With that list, the member elected itself without a
/// quorum of the list in effect.
#[test]
fn a_member_at_other_addresses_suggests_the_committed_list() {
    assert_passes(&ProxyTrial::new(Profile::Members, None), [195_751]);
}

#[test]
fn an_interrupted_change_that_adds_an_edited_member_does_not_prevent_an_election() {
    assert_passes(&KeeperTrial::new(Profile::Members, None), [346_096, 347_294]);
}

#[test]
fn a_cache_does_not_keep_a_znode_that_was_hidden_and_deleted_during_its_reads() {
    let trial = RecipeTrial {
        recipe: None,
        profile: Profile::Clocks,
        bug: None,
    };
    assert_passes(&trial, [417_797]);
}

#[test]
fn a_leader_is_elected_while_one_member_restarts_and_the_next_is_unreachable() {
    let trial = RecipeTrial {
        recipe: None,
        profile: Profile::Lasting,
        bug: None,
    };
    assert_passes(&trial, [426_930]);
}

/// A multiRead with 48 operations advanced steadily, but for longer than `progress` allowed.
#[test]
fn a_long_multi_read_may_take_its_time_in_a_run_with_slow_work() {
    assert_passes(&KeeperTrial::new(Profile::Rolling, None), [426_322]);
}

#[test]
fn a_snapshot_that_a_failed_truncation_has_removed_does_not_return() {
    assert_passes(&KeeperTrial::new(Profile::Disks, None), [515_342]);
}

#[test]
fn an_unreachable_winner_yields_although_it_is_cut_off_from_an_empty_voter() {
    assert_passes(&KeeperTrial::new(Profile::Lasting, None), [539_948]);
}

/// The server and its clients were correct in these runs, but a check failed. A short stall of the leader delayed a
/// report of sessions, a streamed reply arrived for longer than a second, and voters were wiped just after their promise.
#[test]
fn late_reports_long_streams_and_wipes_after_a_promise_are_no_violations() {
    assert_passes(&disaster(Profile::Clocks), [706_375]);
    assert_passes(&KeeperTrial::new(Profile::Lasting, None), [742_945]);
    assert_passes(&KeeperTrial::new(Profile::Wipes, None), [778_856]);
}

/// No session was on a member while that failed, and a leader with a hung disk had nothing to write for seven seconds.
#[test]
fn faults_that_no_client_or_write_meets_are_no_violations() {
    assert_passes(&KeeperTrial::new(Profile::Rolling, None), [835_878]);
    let trial = RecipeTrial {
        recipe: None,
        profile: Profile::Lasting,
        bug: None,
    };
    assert_passes(&trial, [802_907]);
}

/// A former leader received its own proposals again after a snapshot, and the checks took them for new ones.
#[test]
fn a_former_leader_may_receive_its_own_proposals() {
    assert_passes(&KeeperTrial::new(Profile::Partitions, None), [871_262]);
}

/// The leader refused a session that had timed out, while its close still waited behind those of other sessions.
#[test]
fn a_session_may_be_refused_before_its_expiry_is_proposed() {
    assert_passes(&KeeperTrial::new(Profile::Members, None), [1_416_774]);
}

/// A session expired before the leader could notice that its link was stalled.
#[test]
fn a_session_may_expire_at_the_beginning_of_a_long_stall() {
    assert_passes(&disaster(Profile::Clocks), [1_803_371]);
}

/// The injected delays of one step added up, so the previous leader needed more than a second to catch up.
#[test]
fn slow_work_does_not_stall_a_handover() {
    assert_passes(&ensemble(Profile::Elections), [1_803_443]);
}

/// One learner answered a handshake late because of slow work, and another was behind its client.
#[test]
fn a_learner_may_lag_in_a_healthy_ensemble() {
    assert_passes(&ensemble(Profile::Chaos), [1_824_975]);
    assert_passes(&KeeperTrial::new(Profile::Calm, None), [1_830_067]);
}

/// A follower had committed a fence and a later write early, and the leader's reply to the resume was still on its way.
#[test]
fn a_write_may_overtake_a_resume_over_a_slow_link() {
    assert_passes(&ensemble(Profile::Chaos), [1132]);
}

/// The leader's only follower confirmed it by rejoining, without an ACK.
#[test]
fn a_repeated_promise_confirms_the_leader() {
    assert_passes(&ensemble(Profile::Elections), [3061]);
}

/// A member rebooted before a request was overdue, and the proxy left the session on the dead connection.
#[test]
fn a_session_leaves_a_member_that_has_rebooted_quickly() {
    assert_passes(&KeeperTrial::new(Profile::Rolling, None), [4062]);
}

#[test]
fn a_leader_that_is_stopping_grants_no_session_without_a_fence() {
    assert_passes(&KeeperTrial::new(Profile::Clocks, None), [3_106_429]);
}

#[test]
fn a_learner_takes_the_role_that_it_gets_while_it_joins() {
    assert_passes(&ensemble(Profile::Members), [3_008_707]);
}

#[test]
fn a_member_votes_after_an_idle_mark_has_synced_its_last_entries() {
    assert_passes(&ProxyTrial::new(Profile::Members, None), [3_110_738]);
}

/// This bug has no scenario or unit test.
#[test]
fn a_snapshot_waits_again_for_the_entries_that_were_truncated() {
    assert_passes(&ensemble(Profile::Members), [4_112_707]);
}

/// This bug has no scenario or unit test.
#[test]
fn a_consumer_whose_claim_was_deleted_does_not_report_a_remaining_item_as_removed() {
    let trial = RecipeTrial {
        recipe: None,
        profile: Profile::Failovers,
        bug: None,
    };
    assert_passes(&trial, [4_010_570]);
}

#[test]
fn two_candidates_that_cannot_hear_each_other_cause_no_storm() {
    assert_passes(&ProxyTrial::new(Profile::Partitions, None), [6_000_230]);
}

/// The bug was in the check, which took only the newest member list for committed.
#[test]
fn a_member_may_vote_with_a_list_that_was_replaced_while_its_snapshot_arrived() {
    assert_passes(&KeeperTrial::new(Profile::Members, None), [7_308_771]);
}

/// A bug of the check: the replica's thread had ended, and the process was still closing its connections.
#[test]
fn a_member_that_has_left_for_shutdown_follows_no_leader() {
    assert_passes(&ProxyTrial::new(Profile::Chaos, None), [92_209]);
}

#[test]
fn a_member_that_has_moved_starts_with_its_first_configuration() {
    assert_passes(&ensemble(Profile::Members), [9_308_355]);
    assert_passes(&ProxyTrial::new(Profile::Members, None), [9_304_381]);
}

/// A bug of the check, which required a replaced leader to know the contacts of its successor.
#[test]
fn recover_may_keep_an_expiry_that_a_replaced_leader_has_proposed() {
    assert_passes(&disaster(Profile::Partitions), [9_316_102]);
}

/// A bug of the check, which knew only the winners that had noticed their win.
#[test]
fn a_winner_that_needs_a_hung_voter_may_never_receive_enough_votes() {
    assert_passes(&ProxyTrial::new(Profile::Lasting, None), [9_310_466]);
}

/// A bug of the check, which took a torn header for an empty batch, and then missed the batch that replaced it.
#[test]
fn a_batch_that_replaces_a_torn_header_counts_as_durable() {
    assert_passes(&ProxyTrial::new(Profile::Chaos, None), [9_407_512]);
    assert_passes(&KeeperTrial::new(Profile::Members, None), [9_409_391]);
    assert_passes(&ProxyTrial::new(Profile::Elections, None), [9_414_247]);
}

#[test]
fn a_full_member_that_is_cut_off_stops_answering() {
    assert_passes(&ensemble(Profile::Partitions), [1000, 1093]);
}

/// The request was lost when the handover closed the link, and held up its client's later requests for 3 s. Only
/// this seed tests that.
#[test]
fn a_control_request_that_a_handover_has_lost_is_answered_in_the_next_epoch() {
    assert_passes(&ensemble(Profile::Calm), [700_052]);
}

/// The member only gave up the truncation, and kept running on a disk whose sync had failed.
#[test]
fn a_failed_sync_of_the_identity_during_a_truncation_is_fatal() {
    let trial = RecipeTrial {
        recipe: None,
        profile: Profile::Chaos,
        bug: None,
    };
    assert_passes(&trial, [702_878]);
}

/// A bug of the check, which took the wait for a move as a lack of progress, although a fault had broken the link.
#[test]
fn a_request_may_wait_anew_after_the_proxy_has_lost_its_member() {
    assert_passes(&ProxyTrial::new(Profile::Crashes, None), [1_001_375, 1_001_398]);
}

#[test]
fn a_follower_rejoins_after_its_disk_has_stalled() {
    assert_passes(&ProxyTrial::new(Profile::Lasting, None), [2_027_010_502_773]);
}

/// The health check still waited at the member's previous address, so a session whose connection broke could not move.
#[test]
fn a_proxy_checks_a_member_again_that_accepts_sessions_at_a_new_address() {
    assert_passes(&ProxyTrial::new(Profile::Crashes, None), [2_027_010_600_552]);
}

/// An observer and the leader each waited for the other's notification, on a connection that was never replaced.
#[test]
fn an_observer_rejoins_under_a_leader_that_it_has_dialled_through_a_hint() {
    assert_passes(&KeeperTrial::new(Profile::Partitions, None), [2_027_010_600_945]);
}

/// A snapshot failed while another program filled the volume. Its retry delay outlasted the shortage, and blocked the
/// snapshot that would have freed the log. Only this seed tests that.
#[test]
fn a_snapshot_that_failed_on_a_full_volume_does_not_delay_one_that_frees_space() {
    assert_passes(&ensemble(Profile::Disks), [2_027_010_800_260]);
}

/// Faults broke the health connections again and again, while a session was waiting to move.
#[test]
fn a_moving_session_may_wait_anew_after_the_health_connections_have_broken() {
    assert_passes(&ProxyTrial::new(Profile::Clocks, None), [2_027_010_800_393]);
}

/// A local session with a secret password was upgraded under a leader that had not heard every member.
#[test]
fn an_upgraded_session_does_not_show_that_secret_passwords_have_begun() {
    assert_passes(&ensemble(Profile::Members), [1_220_406]);
}

/// A member kept its log paused for a lost file of the generation that it had just replaced, and wrote a snapshot ahead
/// of that log. Only this seed tests that.
#[test]
fn a_lost_file_of_a_replaced_generation_does_not_pause_the_log() {
    assert_passes(&ensemble(Profile::Crashes), [1_220_054]);
}

/// A power cut interrupted the renewal of the stamp, so a copy of those files had none, and was not recognised.
#[test]
fn a_copy_of_a_member_that_crashed_while_it_started_is_recognised() {
    assert_passes(&ensemble(Profile::Operators), [1_222_074]);
}

/// A copy whose log ended before its snapshot exited, where any other member heals.
#[test]
fn a_copy_with_a_short_log_heals() {
    assert_passes(&ensemble(Profile::Operators), [1_226_964]);
}

/// An empty member learned only after a second that a member with data had returned.
#[test]
fn an_empty_member_soon_hears_a_survivor() {
    assert_passes(&ensemble(Profile::Wipes), [23_911]);
}
