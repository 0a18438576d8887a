//! What a checker sees of a node's connections. It needs no help from the node, so it also works for production
//! clients.

use super::{Event, Node, NodeId, Output, StreamId};

/// Something that happens on a connection, as one of its ends sees it.
#[derive(Debug)]
pub enum Traffic {
    /// The node starts to connect to this node.
    Dialed(NodeId),
    /// The node sends these bytes.
    Sent(Vec<u8>),
    /// The node receives these bytes.
    Received(Vec<u8>),
    /// The node will send nothing more, but still reads.
    ShutDown,
    /// The node closes or resets the connection.
    Left,
    /// The peer or the network ends the connection.
    Lost,
}

impl Traffic {
    /// Returns the traffic that a node's output causes, with its connection.
    pub(super) fn of_output<N: Node>(output: &Output<N>) -> Option<(StreamId, Traffic)> {
        match output {
            Output::Dial { conn, to, .. } => Some((*conn, Traffic::Dialed(*to))),
            Output::Send { conn, bytes } => Some((*conn, Traffic::Sent(bytes.clone()))),
            Output::ShutDown { conn } => Some((*conn, Traffic::ShutDown)),
            Output::Close { conn } | Output::Abort { conn } => Some((*conn, Traffic::Left)),
            _ => None,
        }
    }

    /// Returns the traffic that an event delivers to a node, with its connection.
    pub(super) fn of_event<M>(event: &Event<M>) -> Option<(StreamId, Traffic)> {
        match event {
            Event::Bytes { conn, bytes } => Some((*conn, Traffic::Received(bytes.clone()))),
            Event::Closed { conn, .. } => Some((*conn, Traffic::Lost)),
            _ => None,
        }
    }
}
