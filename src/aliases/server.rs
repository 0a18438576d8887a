//! Re-exports items under the paths that they had in `ringkeeper::server` in earlier releases.

pub use ::process::reload;
pub use ::runtime::{mutex, notify};
pub use ::security::{certificates, revocations};
pub use ::server::executor::turn;
pub use ::server::*;
pub use {::admin, ::recover, ::security};
pub mod process {
    pub use ::process::*;
    pub use ::shared::{self, channels};
}
pub mod start {
    pub use ::process::{dump, port};
    pub use ::server::start::*;
}
pub mod audit {
    pub use ::output::logging::AUDIT_TARGET as LOGGER;
    pub use ::security::audit::{AuditBatch as Batch, AuditEvent as Event, AuditOutcome as Outcome, *};
}
pub mod clock {
    pub use ::runtime::clock::*;
    pub use ::runtime::{yield_now as yield_to_others, yield_now as let_others_go};
}
pub mod codec {
    pub use ::codec::*;
    pub mod java_file {
        pub use ::codec::java_file::{RecordedDigest as Noted, *};
    }
    pub mod quorum {
        pub use ::codec::quorum::{PacketRemainder as Behind, *};
    }
    pub mod request {
        pub use ::codec::request::{peek_path as path_in_front, *};
    }
}
pub mod copies {
    pub use ::server::executor::barrier;
    pub use ::server::log::backup_source::{serve_log_ranges as lend_log, *};
    pub use ::shared::channels::{BackupChannels as Copies, BackupChannels, LogRange as Part, LogRange};
    pub mod retention {
        pub use ::server::log::backup_retention::*;
        pub use ::shared::channels::{BackupPosition as Position, BackupPosition};
    }
}
pub mod desk {
    pub use ::runtime::request_channel::{QueuedRequest as Question, RequestChannel as Desk, *};
}
pub mod executor {
    pub use ::server::executor::{ExecutorContext as Common, run_executor as live, *};
    pub use ::shared;
}
pub mod http {
    pub use ::admin::{AdminState as Office, PageHistory as Record, *};
    pub mod secure {
        pub use ::admin::tls::{AdminTls as Secure, *};
    }
}
pub mod log {
    pub use ::data_dir::member_store;
    pub use ::server::log::{LogTasks as Pipeline, *};
    pub mod keeper {
        pub use ::data_dir::member_store::{
            BACKUP_LINK as COPIER, MemberStore as Keeper, MemberStoreError as KeeperError, Truncation as Cut, *,
        };
    }
    pub mod recovery {
        pub use ::data_dir::offline::{detach, export, import};
        pub use ::data_dir::recovery::*;
        pub mod ahead {
            pub use ::data_dir::recovery::read_ahead::{LoadThreads as Threads, read_ahead as ahead, *};
        }
        pub mod data_paths {
            pub use ::data_dir::recovery::data_paths::{is_same_dir as is_same, *};
        }
        pub mod epochs {
            pub use ::data_dir::recovery::epochs::{ReadEpochsError as RememberError, open_register as remember, *};
        }
        pub mod generation {
            pub use ::data_dir::recovery::generation::{RecoveryStats as Cost, StoreOptions as Recipe, *};
        }
        pub mod java_dir {
            pub use ::codec::java_dir::{ImportedState as Found, UnreadableData as Unreadable, *};
        }
        pub mod repair {
            pub use ::data_dir::recovery::repair::{DataLoss as Loss, RepairOutcome as Outcome, *};
        }
        pub mod restored {
            pub use ::data_dir::offline::restored::{activate as take_place, *};
            pub use ::data_dir::recovery::data_paths::is_restore_pending as is_pending;
        }
    }
    pub mod server_log {
        pub use ::data_dir::server_log::{AppendTotals as Taken, BackupHolds as Holds, *};
    }
    pub mod wait {
        pub use ::server::log::wait::{RecentLoad as Moments, *};
    }
}
pub mod logging {
    pub use ::output::logging::{write_line as say, *};
}
pub mod mailbox {
    pub use ::server::mailbox::{MailboxEnds as Ends, *};
}
pub mod messages {
    pub use ::data_dir::host::READ_MAX_BYTES;
    pub use ::server::mailbox::messages::{
        ClientConn as Origin, ReplyTo as Asked, StageTimes as Stages, ToFrontend as ToServe, *,
    };
    pub use ::status::roles::Mode;
}
pub mod metrics {
    pub use ::metrics::{LatencyHistogram as Times, SummaryStats as Figures, ValueHistogram as Spread, *};
}
pub mod replica {
    pub use ::server::executor::housekeeping;
    pub use ::server::replica::*;
    pub mod member {
        pub use ::data_dir::snapshot::{config_in_tree as seen_members, config_in_tree};
        pub use ::server::replica::member::*;
    }
    pub mod snapshots {
        pub use ::data_dir::snapshot::{SnapshotBody as Body, *};
        pub use ::server::replica::snapshots::{SnapshotGuard as AtWork, *};
    }
}
pub mod serve {
    pub use ::server::executor::saturation;
    pub use ::server::frontend::connection::client_link;
    pub use ::server::frontend::read::{listing, multi_read};
    pub use ::server::frontend::{ReaderAction as Next, pipeline as queue, reply as answer, *};
    pub mod arrival {
        pub use ::server::frontend::connection::incoming::{IncomingConnection as Arrival, PortTlsMode as Greeting, *};
    }
    pub mod auth {
        pub use ::security::auth::{ANONYMOUS_SCHEME as NOBODY, AuthOutcome as Verdict, *};
        pub use ::security::login;
        pub use ::server::frontend::auth::kerberos;
        pub use ::status::report::java_address;
    }
    pub mod browse {
        pub use ::server::executor::frontend_tasks::browse;
        pub use ::server::frontend::inspect::browse::*;
        pub use ::shared::channels::{NodeQuery as Wish, NodeQuery, NodeView as Shown, NodeView};
    }
    pub mod budget {
        pub use ::server::frontend::connection::budget::{CHECK_INTERVAL as LOOK_PAUSE, MemoryBudget as Budget, *};
    }
    pub mod connection {
        pub use ::server::executor::connections as tasks;
        pub use ::server::frontend::connection::budget::Progress;
        pub type Stall = Option<(std::time::Instant, Progress)>;
        pub type Standstill = Stall;
        pub use ::server::frontend::connection::*;
        pub use ::server::frontend::pipeline::{RequestContext, RequestContext as Question};
    }
    pub mod connections {
        pub use ::server::executor::connections::{ClientListener as Door, *};
        pub use ::server::executor::frontend_tasks::{
            apply_reloads as hear_reloads, check_connections as look_after, deliver_kerberos_results as hear_tickets,
            serve_node_queries as show_nodes, serve_status_queries as answer_desk,
            step_long_replies as step_long_answers, time_out_status_queries as watch_surveys, *,
        };
    }
    pub mod heavy {
        pub use ::status::top::{
            BYTES_PER_REQUEST as BYTES_OF_A_REQUEST, SAMPLE_INTERVAL as ONE_IN, SampledClient as Client,
            SketchEntry as Load, TopSamples as Seen, TopSketch as Sketch, *,
        };
    }
    pub mod line {
        pub use ::server::frontend::connection::backpressure::{
            Backpressure as Lines, Backpressure as WaitQueues, PauseCause as Cause, ReadPass as Turn,
            WaitPosition as Place, *,
        };
    }
    pub mod login {
        pub use ::security::login::{SaslState as Login, SaslStep as Step, *};
    }
    pub mod pieces {
        pub use ::server::frontend::read::chunked_reply::{ChunkedReply as Pieces, *};
    }
    pub mod secure {
        pub use ::server::frontend::connection::tls::{ClientTlsAcceptor as Greeter, TlsRejection as Refusal, *};
    }
    pub mod settings {
        pub use ::data_dir::recovery::generation::tree_options;
        pub use ::security::auth::schemes;
        pub use ::server::frontend::settings::{FrontendSettings as ServeSettings, *};
    }
    pub mod survey {
        pub use ::server::frontend::inspect::status_query::{STATUS_QUERY_TIMEOUT as SURVEY_MAX, *};
    }
    pub mod sys {
        pub use crate::sys::mi_collect;
    }
    pub mod throttle {
        pub use ::server::frontend::throttle::{HandshakeKind as Wish, *};
    }
    pub mod tickets {
        pub use ::server::frontend::auth::kerberos::{
            KerberosVerifier as Tickets, VerifyRequest as Task, VerifyResult as Judged, *,
        };
    }
    pub mod words {
        pub use ::server::frontend::four_letter::*;
        pub use ::status::host::environment;
        pub use ::status::roles::watch_totals;
        pub use ::status::{command, host, mntr, roles as status, samples, status_report};
        pub mod facts {
            pub use ::status::roles::{
                EnsembleStatus as EnsembleFacts, FrontendStatus as ServeFacts, FrontendStatus as ServeStatus,
                LearnerStatus as MemberFacts, ReplicaStatus as ReplicaFacts, RoleStatus as Facts,
                StatusQueryId as SurveyId, *,
            };
        }
        pub mod known {
            pub use ::status::status_report::{StatusReport as Report, *};
        }
        pub mod report {
            pub use ::proto::VERSION_TEXT;
            pub use ::status::report::{
                ConnSessionStatus as SessionFacts, ConnStatus as ConnFacts, ServerSummary as Summary, *,
            };
        }
        pub mod word {
            pub use ::status::command::{FourLetterCommand as Word, *};
        }
    }
}
pub mod shared {
    pub use ::shared::{HandshakeGuard as Underway, LimitReached as Crowded, LogRoom as Room, *};
}
pub mod signals {
    pub use ::process::signals::{StopReason as Reason, *};
}
pub mod supervisor {
    pub use ::process::systemd::{notify_when_ready as tell_when_ready, *};
}
pub mod troubles {
    pub use ::output::logging::log_throttle::{LogThrottle as Troubles, *};
}
pub mod wiring {
    pub use ::server::executor::wiring::{FrontendEnds as ServeEnds, RecoveredData as Loaded, *};
    pub use ::server::link::messages::{HeartbeatEnds, LinkEnds};
}
