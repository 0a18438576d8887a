//! Compares a pipeline with a sequential model: a list of requests, whose replies are its longest prefix that is ready.

use proptest::prelude::*;
use proptest::sample::Index;
use proto::opcode::OpCode;

use super::*;
use crate::frontend::request::Op;

const SHORT_READ: RequestKind = RequestKind::Read(Op::ZooKeeper(OpCode::GetData));
const LONG_READ: RequestKind = RequestKind::Read(Op::ZooKeeper(OpCode::MultiRead));
const WRITE: RequestKind = RequestKind::Write(Op::ZooKeeper(OpCode::SetData));
const WRITE_LEN: usize = 100;

/// The state of a request in the model. Its xid is its position, counted from 1. A request that waits for the replica
/// has its id.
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
    /// The client sends a request, which is ignored if it may not start.
    Request(RequestKind),
    /// The oldest write is applied.
    Commit,
    /// The replica completes a sync, or refuses another request.
    Result(Index),
    /// The replica drops a write.
    Drop(Index),
    /// The oldest request, a long read, gets the memory for which it has waited.
    EndWait,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let kinds = &[SHORT_READ, LONG_READ, WRITE, RequestKind::Sync, RequestKind::Control];
    let event = prop_oneof![
        40 => proptest::sample::select(kinds).prop_map(Event::Request),
        10 => Just(Event::Commit),
        30 => any::<Index>().prop_map(Event::Result),
        1 => any::<Index>().prop_map(Event::Drop),
        20 => Just(Event::EndWait),
    ];
    proptest::collection::vec(event, 0..200)
}

fn request(xid: usize, kind: RequestKind) -> RequestContext {
    RequestContext {
        xid: xid as i32,
        kind,
        received: Instant::now(),
    }
}

fn large(body_len: usize) -> RequestSize {
    RequestSize {
        body_len,
        is_large: true,
    }
}

fn read_answer() -> Answer {
    Answer::Read {
        body: Bytes::new(),
        identities: Arc::default(),
        is_exclusive: false,
    }
}

/// A pipeline and its model, which get the same events.
struct ModelledPipeline {
    pipeline: Pipeline,
    /// The xids of the pipeline's replies.
    replies: Vec<i32>,
    model: Vec<State>,
}

impl ModelledPipeline {
    fn new(totals: &Rc<Cell<Backlog>>) -> ModelledPipeline {
        ModelledPipeline {
            pipeline: Pipeline::new(totals),
            replies: Vec::new(),
            model: Vec::new(),
        }
    }

    /// Returns the number of requests that the model has answered.
    fn answered(&self) -> usize {
        self.model.iter().take_while(|state| **state == State::Ready).count()
    }

    /// Returns the position of an unanswered request, or the position after the last one.
    fn pick_unanswered(&self, index: Index) -> usize {
        let first = self.answered();
        first + index.index(self.model.len() - first + 1)
    }

    fn reply(&mut self, permit: ReplyPermit) {
        let request = self.pipeline.end(permit);
        self.replies.push(request.xid);
    }

    /// Applies an event, unless no request is in the state that it needs.
    fn step(&mut self, event: Event) {
        match event {
            Event::Request(kind) => self.start(kind),
            Event::Commit => self.commit_oldest_write(),
            Event::Result(index) => self.resolve(self.pick_unanswered(index)),
            Event::Drop(index) => self.drop_write(self.pick_unanswered(index)),
            Event::EndWait => self.end_wait(),
        }
    }

    fn start(&mut self, kind: RequestKind) {
        let must_wait = matches!(self.model.last(), Some(State::Control(_)));
        assert_eq!(self.pipeline.may_start(), !must_wait);
        if must_wait {
            return;
        }

        let request = request(self.model.len() + 1, kind);
        let state = match kind {
            WRITE => State::Write(self.pipeline.submit(request, large(WRITE_LEN))),
            RequestKind::Sync => State::Sync(self.pipeline.submit_sync(request, &Bytes::new())),
            RequestKind::Control => {
                let id = self.pipeline.submit(request, RequestSize::ordinary(0));
                self.pipeline.make_last_exclusive();
                State::Control(id)
            }
            LONG_READ => {
                self.pipeline.push(request, read_answer());
                State::LongRead
            }
            _ => {
                match self.pipeline.begin(request) {
                    Some(permit) => self.reply(permit),
                    None => self.pipeline.push(request, read_answer()),
                }
                State::Ready
            }
        };
        self.model.push(state);
    }

    fn commit_oldest_write(&mut self) {
        let oldest = self.model.iter().enumerate().find_map(|(at, state)| match state {
            State::Write(id) => Some((at, *id)),
            _ => None,
        });
        let Some((at, id)) = oldest else { return };
        if let Some((permit, _)) = self.pipeline.on_committed(id) {
            self.reply(permit);
        }
        // A write that is applied before an earlier request is answered gets no reply.
        self.model[at] = if at > self.answered() {
            State::Dropped
        } else {
            State::Ready
        };
    }

    fn resolve(&mut self, at: usize) {
        match self.model.get(at) {
            Some(&State::Sync(id)) => self.pipeline.on_synced(id),
            Some(&(State::Write(id) | State::Control(id))) => {
                self.pipeline.resolve(id, Some(Answer::Refusal(Code::SystemError)));
            }
            _ => return,
        }
        self.model[at] = State::Ready;
    }

    fn drop_write(&mut self, at: usize) {
        if let Some(&State::Write(id)) = self.model.get(at) {
            self.pipeline.resolve(id, None);
            self.model[at] = State::Dropped;
        }
    }

    fn end_wait(&mut self) {
        let oldest = self.answered();
        if self.model.get(oldest) != Some(&State::LongRead) {
            return;
        }
        if let Some((permit, _)) = self.pipeline.next() {
            self.reply(permit);
        }
        self.model[oldest] = State::Ready;
    }

    /// Answers the pipeline's requests that are ready, up to a long read.
    fn answer_ready(&mut self) {
        while self.pipeline.next_read().is_none_or(|read| read.kind != LONG_READ)
            && let Some((permit, _)) = self.pipeline.next()
        {
            self.reply(permit);
        }
    }
}

proptest! {
    #[test]
    fn replies_are_those_of_a_sequential_server(events in events()) {
        let totals = Rc::default();
        let mut subject = ModelledPipeline::new(&totals);
        for event in events {
            subject.step(event);
            subject.answer_ready();

            let answered = subject.answered();
            prop_assert_eq!(&subject.replies, &Vec::from_iter(1..=answered as i32));
            prop_assert_eq!(subject.pipeline.has_ended(), subject.model.get(answered) == Some(&State::Dropped));
            prop_assert_eq!(totals.get().requests, subject.model.len() - answered);
            Pipeline::check([&subject.pipeline].into_iter(), totals.get());
        }
        drop(subject);
        prop_assert_eq!(totals.get(), Backlog::default());
    }
}

#[test]
fn no_reply_follows_a_turn_that_was_dropped() {
    let mut pipeline = Pipeline::new(&Rc::default());
    let permit = pipeline.begin(request(1, SHORT_READ));
    assert!(permit.is_some());

    // The permit is never returned.
    let later = request(2, SHORT_READ);
    assert!(pipeline.begin(later).is_none());
    pipeline.push(later, Answer::Refusal(Code::NoAuth));
    assert!(pipeline.next().is_none());
}

#[test]
fn totals_cover_exactly_the_live_pipelines() {
    const LARGE_LEN: usize = 10;
    const ORDINARY_LEN: usize = 7;
    let totals = Rc::default();
    let mut full = Pipeline::new(&totals);
    let mut other = Pipeline::new(&totals);

    while full.may_start() {
        full.submit(request(1, WRITE), large(LARGE_LEN));
    }
    // Without a positive xid, a request counts only for its queue and its memory.
    other.submit(request(0, WRITE), RequestSize::ordinary(ORDINARY_LEN));
    assert_eq!(totals.get().requests, LEN_MAX);
    assert_eq!(totals.get().writes, LEN_MAX);
    assert_eq!(totals.get().queues, 2);
    assert_eq!(totals.get().large_bytes, LARGE_LEN * LEN_MAX);

    drop(full);
    let remaining = Backlog {
        queues: 1,
        held_bytes: size_of::<Entry>() + ORDINARY_LEN,
        ..Backlog::default()
    };
    assert_eq!(totals.get(), remaining);
}
