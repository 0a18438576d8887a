//! A client that accepts a read-only server. It visits random servers, and sends a write and a read to each.
//!
//! Invariant: a server that has granted a read-only session refuses the write, and answers the read. What it reads may be
//! stale or uncommitted, so nothing is reported to the checker.

use proto::jute::{Record as _, decode};
use proto::record::{ConnectRequest, ConnectResponse, ReplyHeader};
use tree::code::Code;

use super::frames::{self, ClientOp};
use super::{CLIENT_PORT, Process, Report};
use crate::check::{ROOT, WriteId};
use crate::schedule::{MILLI, Micros};
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// The longest time for one visit.
const VISIT_MAX: Micros = 600 * MILLI;
const WRITE_XID: i32 = 1;
const READ_XID: i32 = 2;

/// A simulated client process.
pub struct ReadOnlyClient {
    servers: usize,
    conn: Option<StreamId>,
    received: Vec<u8>,
    /// Whether the server has granted a read-only session, once it has answered.
    is_read_only: Option<bool>,
}

impl ReadOnlyClient {
    /// Starts the client process. No run waits for it.
    pub fn boot(servers: usize, context: &mut Context<'_, Process>) -> ReadOnlyClient {
        context.report(Report::Finished);
        context.timer(VISIT_MAX, 0);
        ReadOnlyClient { servers, conn: None, received: Vec::new(), is_read_only: None }
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        match event {
            Event::Timer { .. } => self.visit_next(context),
            Event::Opened { conn } if self.conn == Some(conn) => {
                let request = ConnectRequest {
                    protocol_version: 0,
                    last_zxid_seen: 0,
                    timeout_ms: 400,
                    session_id: 0,
                    password: Some(&[0; 16]),
                    read_only: Some(true),
                };
                context.send(conn, frames::frame(|writer| request.encode(writer)));
            }
            Event::Bytes { conn, bytes } if self.conn == Some(conn) => {
                self.received.extend(bytes);
                while let Some(frame) = frames::next_frame(&mut self.received) {
                    self.on_frame(conn, &frame, context);
                }
            }
            _ => {}
        }
    }

    fn visit_next(&mut self, context: &mut Context<'_, Process>) {
        self.conn.take().into_iter().for_each(|conn| context.close(conn));
        if !context.is_quiet() {
            let (server, time) = (context.random().below(self.servers), 1 + context.random().bits() % VISIT_MAX);
            (self.conn, self.is_read_only) = (Some(context.dial(server, CLIENT_PORT, VISIT_MAX)), None);
            self.received.clear();
            context.timer(time, 0);
        }
    }

    fn on_frame(&mut self, conn: StreamId, frame: &[u8], context: &mut Context<'_, Process>) {
        if self.is_read_only.is_some() {
            let ReplyHeader { xid, err, .. } = decode(frame).expect("the server sends a valid reply header");
            let expected = if xid == WRITE_XID { Code::NotReadOnly.to_i32() } else { 0 };
            return assert_eq!(err, expected, "read-only: the reply to xid {xid} has the wrong result");
        }
        let response: ConnectResponse<'_> = decode(frame).expect("the server sends a valid ConnectResponse");
        self.is_read_only = response.read_only;
        if self.is_read_only == Some(true) {
            let write = WriteId { session: response.session_id as u64, xid: WRITE_XID as u32 };
            context.send(conn, frames::encode_request(write, WRITE_XID, ClientOp::Create(0, false)));
            context.send(conn, frames::encode_request(write, READ_XID, ClientOp::List(ROOT, true)));
        }
    }
}
