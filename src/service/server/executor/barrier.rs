//! Confirms for a backup that this member is up to date, by a sync with the leader.
//!
//! The member's mode does not prove this: a follower that is cut off from a Java leader stays a follower for
//! `syncLimit` ticks.
//!
//! Each pending request from the admin port has one task, which ends when the request times out.

use std::rc::Rc;

use futures_channel::oneshot::Sender;
use futures_lite::future;
use ids::Zxid;
use runtime::clock::Now;
use runtime::request_channel::RequestChannel;
use runtime::sleep;

use super::turn::Roles;
use crate::log::backup_source::POLL_INTERVAL;

/// Serves requests on the replica's executor until it stops.
pub(crate) async fn serve(roles: Rc<Roles>, channel: RequestChannel<(), Zxid>) {
    loop {
        let request = channel.next().await;
        runtime::spawn(serve_request(Rc::clone(&roles), request.reply)).detach();
    }
}

/// Replies with the zxid of a completed sync, unless the caller gives up first.
async fn serve_request(roles: Rc<Roles>, mut caller: Sender<Zxid>) {
    let timed_out = async {
        caller.cancellation().await;
        None
    };
    if let Some(zxid) = future::or(sync(&roles), timed_out).await {
        // The caller may have timed out since.
        _ = caller.send(zxid);
    }
}

/// Syncs with the leader, waiting until the replica can start a sync. Returns `None` if the sync is abandoned.
async fn sync(roles: &Roles) -> Option<Zxid> {
    loop {
        let now = Now::read();
        match roles.with_replica(now, |replica| replica.begin_backup_sync(now)) {
            Some(synced) => return synced.await.ok(),
            None => sleep(POLL_INTERVAL).await,
        }
    }
}
