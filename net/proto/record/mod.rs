//! The records of the client protocol, one file per family. Each can be encoded and decoded: the server needs one
//! direction, and clients, tests and the load generator need the other.
//!
//! Fields have jute's names in snake case and are in wire order. A `Cow<str>` or `Vec` field rejects null. A field is
//! an `Option` if null has a meaning, or if a later stage must report a specific error for it.

mod acl;
mod arguments;
mod children;
mod connect;
mod control;
mod header;
mod kind;
mod multi;
mod node;
mod page;
mod request;
mod resume;
mod security;
mod server;
mod stat;
mod watch;

pub use acl::{Acl, GetAclRequest, GetAclResponse, Id, SetAclRequest, SetAclResponse};
pub use arguments::{ANY_LIST_VERSION, ANY_VERSION, NO_WATCH, SET_WATCH};
pub use children::{
    GetAllChildrenNumberRequest, GetAllChildrenNumberResponse, GetChildren2Response, GetChildrenRequest,
    GetChildrenResponse, GetEphemeralsRequest, GetEphemeralsResponse,
};
pub use connect::{ConnectRequest, ConnectResponse, PASSWORD_LEN, fuzz_connect};
pub use control::{
    CONTROL_OP, ControlCaller, ControlEnvelope, ControlMessage, ControlReply, ControlRequest, NO_MEMBER, fuzz_control,
};
pub use header::{MultiHeader, ReplyHeader, RequestHeader, xid};
pub use kind::{KIND_MARKER, KindResponse};
pub use multi::{
    MultiOp, MultiReadOp, MultiReadRequest, MultiRequest, MultiResponse, MultiResult, encode_multi_end, fuzz_multi,
};
pub use node::{
    CheckVersionRequest, Create2Response, CreateRequest, CreateResponse, CreateTtlRequest, DeleteRequest,
    ExistsRequest, ExistsResponse, GetDataRequest, GetDataResponse, SetDataRequest, SetDataResponse,
};
pub use page::{ChildPage, fuzz_page};
pub use request::{Request, fuzz_request};
pub(crate) use resume::after_marker;
pub use resume::{
    ProxyEnsemble, ProxyHello, ProxyLimit, ProxyMove, ProxyWelcome, RESUME_OP, ResumeRequest, fuzz_resume,
};
pub use security::{AuthPacket, ClientInfo, SaslRequest, SaslResponse, WhoAmIResponse};
pub use server::{ErrorResponse, ReconfigRequest, SyncRequest, SyncResponse};
pub use stat::Stat;
pub use watch::{
    AddWatchRequest, CheckWatchesRequest, RemoveWatchesRequest, SetWatches, SetWatches2, WatchList, WatcherEvent,
};
