//! Re-exports items under the paths that they had in `ringkeeper::server` in earlier releases.

pub use ::process::reload;
pub use ::runtime::mutex;
pub use ::runtime::notify;
pub use ::security::certificates;
pub use ::security::revocations;
pub use ::server::executor::turn;
pub use ::server::*;
pub use {::admin, ::recover, ::security};
pub mod start {
    pub use ::process::{dump, port};
    pub use ::server::start::*;
}
pub mod audit {
    pub use ::output::logging::AUDIT_TARGET as LOGGER;
    pub use ::security::audit::AuditBatch as Batch;
    pub use ::security::audit::AuditEvent as Event;
    pub use ::security::audit::AuditOutcome as Outcome;
    pub use ::security::audit::*;
}
pub mod clock {
    pub use ::runtime::clock::*;
    pub use ::runtime::yield_now as yield_to_others;
    pub use ::runtime::yield_now as let_others_go;
}
pub mod codec {
    pub use ::codec::*;
    pub mod java_file {
        pub use ::codec::java_file::RecordedDigest as Noted;
        pub use ::codec::java_file::*;
    }
    pub mod quorum {
        pub use ::codec::quorum::PacketRemainder as Behind;
        pub use ::codec::quorum::*;
    }
    pub mod request {
        pub use ::codec::request::peek_path as path_in_front;
        pub use ::codec::request::*;
    }
}
pub mod copies {
    pub use ::process::channels::BackupChannels as Copies;
    pub use ::process::channels::LogRange as Part;
    pub use ::server::log::backup_source::serve_log_ranges as lend_log;
    pub use ::server::log::backup_source::*;
    pub mod retention {
        pub use ::process::channels::BackupPosition as Position;
        pub use ::server::log::backup_retention::*;
    }
}
pub mod desk {
    pub use ::runtime::request_channel::QueuedRequest as Question;
    pub use ::runtime::request_channel::RequestChannel as Desk;
    pub use ::runtime::request_channel::*;
}
pub mod executor {
    pub use ::server::executor::ExecutorContext as Common;
    pub use ::server::executor::run_executor as live;
    pub use ::server::executor::*;
}
pub mod http {
    pub use ::admin::AdminState as Office;
    pub use ::admin::PageHistory as Record;
    pub use ::admin::*;
    pub mod secure {
        pub use ::admin::tls::AdminTls as Secure;
        pub use ::admin::tls::*;
    }
}
pub mod log {
    pub use ::server::log::LogTasks as Pipeline;
    pub use ::server::log::*;
    pub mod keeper {
        pub use ::data_dir::member_store::BACKUP_LINK as COPIER;
        pub use ::data_dir::member_store::MemberStore as Keeper;
        pub use ::data_dir::member_store::MemberStoreError as KeeperError;
        pub use ::data_dir::member_store::Truncation as Cut;
        pub use ::data_dir::member_store::*;
    }
    pub mod recovery {
        pub use ::data_dir::offline::{detach, export, import};
        pub use ::data_dir::recovery::*;
        pub mod ahead {
            pub use ::data_dir::recovery::read_ahead::LoadThreads as Threads;
            pub use ::data_dir::recovery::read_ahead::read_ahead as ahead;
            pub use ::data_dir::recovery::read_ahead::*;
        }
        pub mod data_paths {
            pub use ::data_dir::recovery::data_paths::is_same_dir as is_same;
            pub use ::data_dir::recovery::data_paths::*;
        }
        pub mod epochs {
            pub use ::data_dir::recovery::epochs::ReadEpochsError as RememberError;
            pub use ::data_dir::recovery::epochs::open_register as remember;
            pub use ::data_dir::recovery::epochs::*;
        }
        pub mod generation {
            pub use ::data_dir::recovery::generation::RecoveryStats as Cost;
            pub use ::data_dir::recovery::generation::StoreOptions as Recipe;
            pub use ::data_dir::recovery::generation::*;
        }
        pub mod java_dir {
            pub use ::codec::java_dir::ImportedState as Found;
            pub use ::codec::java_dir::UnreadableData as Unreadable;
            pub use ::codec::java_dir::*;
        }
        pub mod repair {
            pub use ::data_dir::recovery::repair::DataLoss as Loss;
            pub use ::data_dir::recovery::repair::RepairOutcome as Outcome;
            pub use ::data_dir::recovery::repair::*;
        }
        pub mod restored {
            pub use ::data_dir::offline::restored::activate as take_place;
            pub use ::data_dir::offline::restored::*;
        }
    }
    pub mod server_log {
        pub use ::data_dir::server_log::AppendTotals as Taken;
        pub use ::data_dir::server_log::BackupHolds as Holds;
        pub use ::data_dir::server_log::*;
    }
    pub mod wait {
        pub use ::server::log::wait::RecentLoad as Moments;
        pub use ::server::log::wait::*;
    }
}
pub mod logging {
    pub use ::output::logging::write_line as say;
    pub use ::output::logging::*;
}
pub mod mailbox {
    pub use ::server::mailbox::MailboxEnds as Ends;
    pub use ::server::mailbox::*;
}
pub mod messages {
    pub use ::data_dir::host::READ_MAX_BYTES;
    pub use ::server::mailbox::messages::ClientConn as Origin;
    pub use ::server::mailbox::messages::ReplyTo as Asked;
    pub use ::server::mailbox::messages::StageTimes as Stages;
    pub use ::server::mailbox::messages::ToFrontend as ToServe;
    pub use ::server::mailbox::messages::*;
    pub use ::status::roles::Mode;
}
pub mod metrics {
    pub use ::metrics::LatencyHistogram as Times;
    pub use ::metrics::SummaryStats as Figures;
    pub use ::metrics::ValueHistogram as Spread;
    pub use ::metrics::*;
}
pub mod replica {
    pub use ::server::executor::housekeeping;
    pub use ::server::replica::*;
    pub mod member {
        pub use ::data_dir::snapshot::config_in_tree as seen_members;
        pub use ::server::replica::member::*;
    }
    pub mod snapshots {
        pub use ::data_dir::snapshot::SnapshotBody as Body;
        pub use ::data_dir::snapshot::*;
        pub use ::server::replica::snapshots::SnapshotGuard as AtWork;
        pub use ::server::replica::snapshots::*;
    }
}
pub mod serve {
    pub use ::server::frontend::ReaderAction as Next;
    pub use ::server::frontend::connection::client_link;
    pub use ::server::frontend::read::listing;
    pub use ::server::frontend::read::multi_read;
    pub use ::server::frontend::reply as answer;
    pub use ::server::frontend::*;
    pub mod arrival {
        pub use ::server::frontend::connection::incoming::IncomingConnection as Arrival;
        pub use ::server::frontend::connection::incoming::PortTlsMode as Greeting;
        pub use ::server::frontend::connection::incoming::*;
    }
    pub mod auth {
        pub use ::security::auth::ANONYMOUS_SCHEME as NOBODY;
        pub use ::security::auth::AuthOutcome as Verdict;
        pub use ::security::auth::*;
        pub use ::status::report::java_address;
    }
    pub mod browse {
        pub use ::process::channels::NodeQuery as Wish;
        pub use ::process::channels::NodeView as Shown;
        pub use ::server::executor::frontend_tasks::browse;
        pub use ::server::frontend::inspect::browse::*;
    }
    pub mod budget {
        pub use ::server::frontend::connection::budget::CHECK_INTERVAL as LOOK_PAUSE;
        pub use ::server::frontend::connection::budget::MemoryBudget as Budget;
        pub use ::server::frontend::connection::budget::*;
    }
    pub mod connection {
        pub use ::server::frontend::connection::budget::Progress;
        pub use ::server::frontend::connection::budget::Stall as Standstill;
        pub use ::server::frontend::connection::*;
        pub use ::server::frontend::pipeline::RequestContext as Question;
    }
    pub mod connections {
        pub use ::server::executor::connections::ClientListener as Door;
        pub use ::server::executor::connections::*;
        pub use ::server::executor::frontend_tasks::apply_reloads as hear_reloads;
        pub use ::server::executor::frontend_tasks::check_connections as look_after;
        pub use ::server::executor::frontend_tasks::deliver_kerberos_results as hear_tickets;
        pub use ::server::executor::frontend_tasks::serve_node_queries as show_nodes;
        pub use ::server::executor::frontend_tasks::serve_status_queries as answer_desk;
        pub use ::server::executor::frontend_tasks::time_out_status_queries as watch_surveys;
        pub use ::server::executor::frontend_tasks::*;
    }
    pub mod heavy {
        pub use ::status::top::BYTES_PER_REQUEST as BYTES_OF_A_REQUEST;
        pub use ::status::top::SAMPLE_INTERVAL as ONE_IN;
        pub use ::status::top::SampledClient as Client;
        pub use ::status::top::SketchEntry as Load;
        pub use ::status::top::TopSamples as Seen;
        pub use ::status::top::TopSketch as Sketch;
        pub use ::status::top::*;
    }
    pub mod line {
        pub use ::server::frontend::connection::backpressure::Backpressure as Lines;
        pub use ::server::frontend::connection::backpressure::PauseCause as Cause;
        pub use ::server::frontend::connection::backpressure::ReadPass as Turn;
        pub use ::server::frontend::connection::backpressure::WaitPosition as Place;
        pub use ::server::frontend::connection::backpressure::*;
    }
    pub mod login {
        pub use ::security::login::SaslState as Login;
        pub use ::security::login::SaslStep as Step;
        pub use ::security::login::*;
    }
    pub mod pieces {
        pub use ::server::frontend::read::chunked_reply::ChunkedReply as Pieces;
        pub use ::server::frontend::read::chunked_reply::*;
    }
    pub mod secure {
        pub use ::server::frontend::connection::tls::ClientTlsAcceptor as Greeter;
        pub use ::server::frontend::connection::tls::TlsRejection as Refusal;
        pub use ::server::frontend::connection::tls::*;
    }
    pub mod survey {
        pub use ::server::frontend::inspect::status_query::STATUS_QUERY_TIMEOUT as SURVEY_MAX;
        pub use ::server::frontend::inspect::status_query::*;
    }
    pub mod sys {
        pub use crate::sys::mi_collect;
    }
    pub mod throttle {
        pub use ::server::frontend::throttle::HandshakeKind as Wish;
        pub use ::server::frontend::throttle::*;
    }
    pub mod tickets {
        pub use ::server::frontend::auth::kerberos::KerberosVerifier as Tickets;
        pub use ::server::frontend::auth::kerberos::VerifyRequest as Task;
        pub use ::server::frontend::auth::kerberos::VerifyResult as Judged;
        pub use ::server::frontend::auth::kerberos::*;
    }
    pub mod words {
        pub use ::server::frontend::four_letter::*;
        pub use ::status::host::{self, environment};
        pub use ::status::roles::watch_totals;
        pub use ::status::{mntr, samples};
        pub mod facts {
            pub use ::status::roles::EnsembleStatus as EnsembleFacts;
            pub use ::status::roles::FrontendStatus as ServeFacts;
            pub use ::status::roles::LearnerStatus as MemberFacts;
            pub use ::status::roles::ReplicaStatus as ReplicaFacts;
            pub use ::status::roles::RoleStatus as Facts;
            pub use ::status::roles::StatusQueryId as SurveyId;
            pub use ::status::roles::*;
        }
        pub mod known {
            pub use ::status::status_report::StatusReport as Report;
            pub use ::status::status_report::*;
        }
        pub mod report {
            pub use ::proto::VERSION_TEXT;
            pub use ::status::report::ConnSessionStatus as SessionFacts;
            pub use ::status::report::ConnStatus as ConnFacts;
            pub use ::status::report::ServerSummary as Summary;
            pub use ::status::report::*;
        }
        pub mod word {
            pub use ::status::command::FourLetterCommand as Word;
            pub use ::status::command::*;
        }
    }
}
pub mod shared {
    pub use ::process::shared::HandshakeGuard as Underway;
    pub use ::process::shared::LimitReached as Crowded;
    pub use ::process::shared::LogRoom as Room;
    pub use ::process::shared::*;
}
pub mod signals {
    pub use ::process::signals::StopReason as Reason;
    pub use ::process::signals::*;
}
pub mod supervisor {
    pub use ::process::systemd::notify_when_ready as tell_when_ready;
    pub use ::process::systemd::*;
}
pub mod troubles {
    pub use ::output::log_throttle::LogThrottle as Troubles;
    pub use ::output::log_throttle::*;
}
pub mod wiring {
    pub use ::server::executor::wiring::RecoveredData as Loaded;
    pub use ::server::executor::wiring::*;
    pub use ::server::link::messages::{HeartbeatEnds, LinkEnds};
}
