//! Encodes the load's requests, and turns the replies into answers.

use crate::client::{Received, Reply, Session};
use crate::history::{Answer, Request};
use crate::wire::{self, ANY_VERSION, MultiHeader, Reader, Stat, code, create_mode, opcode, record};

/// Sends a request and reads the reply. Returns `Err` if no reply arrives.
pub(super) fn call(session: &mut Session, request: &Request) -> Result<Answer, Received> {
    if let Request::Get { path, is_synced: true } = request {
        let reply = session.try_call(opcode::SYNC, &record::path(path))?;
        if reply.err != code::OK {
            return Ok(refusal(&reply));
        }
    }

    let (op, body) = encode(request);
    let reply = session.try_call(op, &body)?;
    if reply.err != code::OK {
        return Ok(refusal(&reply));
    }
    let answer = decode(request, &reply).unwrap_or_else(|| panic!("cannot decode the reply to {request:?}"));
    Ok(answer)
}

fn refusal(reply: &Reply) -> Answer {
    Answer::Refused {
        zxid: reply.zxid,
        code: reply.err,
    }
}

/// Returns the opcode and the record of a request.
fn encode(request: &Request) -> (i32, Vec<u8>) {
    match request {
        Request::Create {
            path,
            data,
            is_ephemeral,
            is_sequential,
        } => {
            let mode = match (is_ephemeral, is_sequential) {
                (false, false) => create_mode::PERSISTENT,
                (true, false) => create_mode::EPHEMERAL,
                (false, true) => create_mode::PERSISTENT_SEQUENTIAL,
                (true, true) => create_mode::EPHEMERAL_SEQUENTIAL,
            };
            (opcode::CREATE2, record::create(path, data.as_bytes(), mode))
        }
        Request::Set { path, data, version } => (opcode::SET_DATA, record::set_data(path, data.as_bytes(), *version)),
        Request::Delete { path } => (opcode::DELETE, record::delete(path, ANY_VERSION)),
        Request::SetBoth { paths, data } => {
            let set = |path: &String| (opcode::SET_DATA, record::set_data(path, data.as_bytes(), ANY_VERSION));
            (opcode::MULTI, wire::multi(paths.iter().map(set)))
        }
        Request::Get { path, .. } => (opcode::GET_DATA, record::read(path, false)),
        Request::Close => (opcode::CLOSE_SESSION, Vec::new()),
    }
}

/// Decodes a reply whose header has no error.
fn decode(request: &Request, reply: &Reply) -> Option<Answer> {
    let mut reader = Reader::new(&reply.body);
    let mut nodes = Vec::new();
    let mut data = None;
    match request {
        Request::Create { .. } => {
            let path = reader.string()?;
            nodes.push((path, Stat::read(&mut reader)?));
        }
        Request::Set { path, .. } => nodes.push((path.clone(), Stat::read(&mut reader)?)),
        Request::Delete { .. } | Request::Close => {}
        Request::SetBoth { paths, .. } => return decode_multi(paths, reply),
        Request::Get { path, .. } => {
            let bytes = reader.buffer()?.unwrap_or_default();
            data = Some(String::from_utf8_lossy(bytes).into_owned());
            nodes.push((path.clone(), Stat::read(&mut reader)?));
        }
    }
    Some(Answer::Done {
        zxid: reply.zxid,
        nodes,
        data,
    })
}

/// Decodes the results of a multi that sets `paths`. A multi reports its failure there, and not in the header.
fn decode_multi(paths: &[String; 2], reply: &Reply) -> Option<Answer> {
    let mut reader = Reader::new(&reply.body);
    let mut nodes = Vec::new();
    let mut failure = None;
    for path in paths {
        let header = MultiHeader::read(&mut reader)?;
        if header.op != opcode::ERROR {
            nodes.push((path.clone(), Stat::read(&mut reader)?));
            continue;
        }
        // The failed operation has the real error code. The other is reported as rolled back or not attempted.
        let code = reader.int()?;
        if code != code::OK && code != code::RUNTIME_INCONSISTENCY {
            failure = Some(code);
        }
    }

    let zxid = reply.zxid;
    match failure {
        Some(code) => Some(Answer::Refused { zxid, code }),
        None => Some(Answer::Done {
            zxid,
            nodes,
            data: None,
        }),
    }
}
