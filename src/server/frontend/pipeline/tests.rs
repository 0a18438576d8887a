//! Compares a pipeline with a sequential model: a list of requests, whose replies are its longest prefix that is ready.

use proptest::prelude::*;
use proptest::sample::Index;
use proto::keeper::Extensions;
use tree::read_view::ReadView;

use super::*;
use crate::frontend::read::ReadPoint;
use crate::frontend::read::multi_read::PendingMultiRead;

/// The state of a request in the model. Its xid is its position, counted from 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Write(u32),
    Sync(u32),
    Control(u32),
    LongRead,
    Ready,
    Dropped,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Request(Option<OpCode>),
    /// The oldest write is applied.
    Commit,
    /// The replica completes a sync, or refuses another request.
    Result(Index),
    Drop(Index),
    EndLongReply,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let ops = &[
        Some(OpCode::GetData),
        Some(OpCode::MultiRead),
        Some(OpCode::SetData),
        Some(OpCode::Sync),
        None,
    ];
    let event = prop_oneof![
        40 => proptest::sample::select(ops).prop_map(Event::Request),
        10 => Just(Event::Commit),
        30 => any::<Index>().prop_map(Event::Result),
        1 => any::<Index>().prop_map(Event::Drop),
        20 => Just(Event::EndLongReply),
    ];
    proptest::collection::vec(event, 0..200)
}

fn request(xid: usize, op: Option<OpCode>) -> RequestContext {
    RequestContext {
        xid: xid as i32,
        op,
        extension: None,
        received: Instant::now(),
    }
}

struct Pair {
    pipeline: Pipeline,
    /// The xids of the pipeline's replies.
    replies: Vec<i32>,
    model: Vec<State>,
}

impl Pair {
    /// Returns the number of requests that the model has answered.
    fn answered(&self) -> usize {
        self.model.iter().take_while(|state| **state == State::Ready).count()
    }

    fn reply(&mut self, permit: Option<ReplyPermit>) {
        self.replies.extend(permit.map(|permit| self.pipeline.end(permit).xid));
    }

    fn start(&mut self, op: Option<OpCode>) {
        let request = request(self.model.len() + 1, op);
        let is_write = op == Some(OpCode::SetData);
        let after_control = matches!(self.model.last(), Some(State::Control(_)));
        let must_wait = after_control || (is_write && self.model.contains(&State::LongRead));
        assert_eq!(self.pipeline.may_start(|| is_write), !must_wait);
        let read = |is_long| Answer::Read {
            body: Bytes::new(),
            identities: Arc::default(),
            is_long,
        };
        let state = match op {
            _ if must_wait => return,
            Some(OpCode::SetData) => State::Write(self.pipeline.submit(request, 100, true)),
            Some(OpCode::Sync) => State::Sync(self.pipeline.submit_sync(request, &Bytes::new())),
            None => State::Control(self.pipeline.submit(request, 0, false)),
            Some(OpCode::MultiRead) => {
                self.pipeline.push(request, read(true));
                State::LongRead
            }
            Some(_) => {
                match self.pipeline.begin(request) {
                    None => self.pipeline.push(request, read(false)),
                    permit => self.reply(permit),
                }
                State::Ready
            }
        };
        self.model.push(state);
    }

    fn step(&mut self, event: Event) -> Option<()> {
        let first = self.answered();
        let at = match event {
            Event::Request(op) => {
                self.start(op);
                return None;
            }
            Event::Commit => self.model.iter().position(|state| matches!(state, State::Write(_)))?,
            Event::Result(index) | Event::Drop(index) => first + index.index(self.model.len() - first + 1),
            Event::EndLongReply => first,
        };
        match (event, *self.model.get(at)?) {
            (Event::Commit, State::Write(id)) => {
                let permit = self.pipeline.on_committed(id);
                self.reply(permit);
            }
            (Event::EndLongReply, State::LongRead) => {
                let permit = self.pipeline.take_long_reply().map(|(permit, _)| permit);
                self.reply(permit);
            }
            (Event::Result(_), State::Sync(id)) => self.pipeline.on_synced(id),
            (Event::Result(_), State::Write(id) | State::Control(id)) => {
                self.pipeline.resolve(id, Some(Answer::Refusal(Code::SystemError)));
            }
            (Event::Drop(_), State::Write(id)) => _ = self.pipeline.resolve(id, None),
            _ => return None,
        }
        let is_dropped = matches!(event, Event::Drop(_)) || (matches!(event, Event::Commit) && at > first);
        self.model[at] = if is_dropped { State::Dropped } else { State::Ready };
        Some(())
    }

    fn answer_ready(&mut self) {
        while let Some((permit, answer)) = self.pipeline.next() {
            if let Answer::Read { is_long: true, .. } = answer {
                let point = ReadPoint {
                    view: ReadView::CURRENT,
                    zxid: 0,
                    identities: Arc::default(),
                };
                let reply = Box::new(PendingMultiRead::new(
                    &[],
                    Extensions::Off,
                    config::MultiReadLimits::default(),
                    point,
                    0,
                    None,
                ));
                self.pipeline.interrupt(permit, LongReply::MultiRead(reply));
            } else {
                self.reply(Some(permit));
            }
        }
    }
}

proptest! {
    #[test]
    fn replies_are_those_of_a_sequential_server(events in events()) {
        let totals = Rc::default();
        let mut pair = Pair { pipeline: Pipeline::new(&totals), replies: Vec::new(), model: Vec::new() };
        for event in events {
            pair.step(event);
            pair.answer_ready();
            let answered = pair.answered();
            prop_assert_eq!(&pair.replies, &Vec::from_iter(1..=answered as i32));
            prop_assert_eq!(pair.pipeline.has_ended(), pair.model.get(answered) == Some(&State::Dropped));
            prop_assert_eq!(totals.get().requests, pair.model.len() - answered);
            Pipeline::check([&pair.pipeline].into_iter(), totals.get());
        }
        drop(pair);
        prop_assert_eq!(totals.get(), Backlog::default());
    }
}

#[test]
fn no_reply_follows_a_turn_that_was_dropped() {
    let mut pipeline = Pipeline::new(&Rc::default());
    assert!(pipeline.begin(request(1, None)).is_some());
    assert!(pipeline.begin(request(2, None)).is_none());
    pipeline.push(request(2, None), Answer::Refusal(Code::NoAuth));
    assert!(pipeline.next().is_none());
}

#[test]
fn totals_cover_exactly_the_live_pipelines() {
    let totals = Rc::default();
    let mut full = Pipeline::new(&totals);
    let mut other = Pipeline::new(&totals);
    while full.may_start(|| true) {
        full.submit(request(1, Some(OpCode::SetData)), 10, true);
    }
    other.submit(request(0, Some(OpCode::Delete)), 7, false);
    let Backlog {
        requests,
        writes,
        queues,
        large_bytes,
        ..
    } = totals.get();
    assert_eq!(
        (requests, writes, queues, large_bytes),
        (LEN_MAX, LEN_MAX, 2, 10 * LEN_MAX)
    );
    drop(full);
    assert_eq!(
        totals.get(),
        Backlog {
            queues: 1,
            held_bytes: size_of::<Entry>() + 7,
            ..Backlog::default()
        }
    );
}
