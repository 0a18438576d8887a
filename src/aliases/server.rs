//! Re-exports items under the paths that they had in `ringkeeper::server` in earlier releases.

pub use ::server::executor::turn;
pub use ::server::process::reload;
pub use ::server::security::certificates;
pub use ::server::security::revocations;
pub use ::server::task::mutex;
pub use ::server::task::notify;
pub use ::server::*;
pub mod audit {
    pub use ::output::logging::AUDIT_TARGET as LOGGER;
    pub use ::server::security::audit::AuditBatch as Batch;
    pub use ::server::security::audit::AuditEvent as Event;
    pub use ::server::security::audit::AuditOutcome as Outcome;
    pub use ::server::security::audit::*;
}
pub mod clock {
    pub use ::server::task::clock::yield_to_others as let_others_go;
    pub use ::server::task::clock::*;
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
    pub use ::server::backup_source::BackupChannels as Copies;
    pub use ::server::backup_source::LogRange as Part;
    pub use ::server::backup_source::serve_log_ranges as lend_log;
    pub use ::server::backup_source::*;
    pub mod retention {
        pub use ::server::backup_source::retention::BackupPosition as Position;
        pub use ::server::backup_source::retention::*;
    }
}
pub mod desk {
    pub use ::server::task::request_channel::QueuedRequest as Question;
    pub use ::server::task::request_channel::RequestChannel as Desk;
    pub use ::server::task::request_channel::*;
}
pub mod executor {
    pub use ::server::executor::ExecutorContext as Common;
    pub use ::server::executor::run_executor as live;
    pub use ::server::executor::*;
}
pub mod http {
    pub use ::server::admin::AdminState as Office;
    pub use ::server::admin::PageHistory as Record;
    pub use ::server::admin::*;
    pub mod secure {
        pub use ::server::admin::tls::AdminTls as Secure;
        pub use ::server::admin::tls::*;
    }
}
pub mod log {
    pub use ::server::log::LogTasks as Pipeline;
    pub use ::server::log::*;
    pub mod keeper {
        pub use ::server::log::member_store::BACKUP_LINK as COPIER;
        pub use ::server::log::member_store::MemberStore as Keeper;
        pub use ::server::log::member_store::MemberStoreError as KeeperError;
        pub use ::server::log::member_store::Truncation as Cut;
        pub use ::server::log::member_store::*;
    }
    pub mod recovery {
        pub use ::server::log::recovery::*;
        pub mod ahead {
            pub use ::server::log::recovery::read_ahead::LoadThreads as Threads;
            pub use ::server::log::recovery::read_ahead::read_ahead as ahead;
            pub use ::server::log::recovery::read_ahead::*;
        }
        pub mod data_paths {
            pub use ::server::log::recovery::data_paths::is_same_dir as is_same;
            pub use ::server::log::recovery::data_paths::*;
        }
        pub mod epochs {
            pub use ::server::log::recovery::epochs::ReadEpochsError as RememberError;
            pub use ::server::log::recovery::epochs::open_register as remember;
            pub use ::server::log::recovery::epochs::*;
        }
        pub mod generation {
            pub use ::server::log::recovery::generation::RecoveryStats as Cost;
            pub use ::server::log::recovery::generation::StoreOptions as Recipe;
            pub use ::server::log::recovery::generation::*;
        }
        pub mod java_dir {
            pub use ::codec::java_dir::ImportedState as Found;
            pub use ::codec::java_dir::UnreadableData as Unreadable;
            pub use ::codec::java_dir::*;
        }
        pub mod repair {
            pub use ::server::log::recovery::repair::DataLoss as Loss;
            pub use ::server::log::recovery::repair::RepairOutcome as Outcome;
            pub use ::server::log::recovery::repair::*;
        }
        pub mod restored {
            pub use ::server::log::recovery::restored::activate as take_place;
            pub use ::server::log::recovery::restored::*;
        }
    }
    pub mod server_log {
        pub use ::server::log::server_log::AppendTotals as Taken;
        pub use ::server::log::server_log::BackupHolds as Holds;
        pub use ::server::log::server_log::*;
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
    pub use ::server::mailbox::messages::ClientConn as Origin;
    pub use ::server::mailbox::messages::ReplyTo as Asked;
    pub use ::server::mailbox::messages::StageTimes as Stages;
    pub use ::server::mailbox::messages::*;
}
pub mod metrics {
    pub use ::server::metrics::LatencyHistogram as Times;
    pub use ::server::metrics::SummaryStats as Figures;
    pub use ::server::metrics::ValueHistogram as Spread;
    pub use ::server::metrics::*;
}
pub mod replica {
    pub use ::server::replica::*;
    pub mod member {
        pub use ::server::replica::member::config_in_tree as seen_members;
        pub use ::server::replica::member::*;
    }
    pub mod snapshots {
        pub use ::server::replica::snapshots::SnapshotBody as Body;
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
        pub use ::server::frontend::auth::ANONYMOUS_SCHEME as NOBODY;
        pub use ::server::frontend::auth::AuthOutcome as Verdict;
        pub use ::server::frontend::auth::*;
    }
    pub mod browse {
        pub use ::server::frontend::inspect::browse::NodeQuery as Wish;
        pub use ::server::frontend::inspect::browse::NodeView as Shown;
        pub use ::server::frontend::inspect::browse::*;
    }
    pub mod budget {
        pub use ::server::frontend::limits::budget::CHECK_INTERVAL as LOOK_PAUSE;
        pub use ::server::frontend::limits::budget::MemoryBudget as Budget;
        pub use ::server::frontend::limits::budget::*;
    }
    pub mod connection {
        pub use ::server::frontend::connection::RequestContext as Question;
        pub use ::server::frontend::connection::Stall as Standstill;
        pub use ::server::frontend::connection::*;
    }
    pub mod connections {
        pub use ::server::frontend::connection::tasks::ClientListener as Door;
        pub use ::server::frontend::connection::tasks::apply_reloads as hear_reloads;
        pub use ::server::frontend::connection::tasks::check_connections as look_after;
        pub use ::server::frontend::connection::tasks::deliver_kerberos_results as hear_tickets;
        pub use ::server::frontend::connection::tasks::serve_node_queries as show_nodes;
        pub use ::server::frontend::connection::tasks::serve_status_queries as answer_desk;
        pub use ::server::frontend::connection::tasks::time_out_status_queries as watch_surveys;
        pub use ::server::frontend::connection::tasks::*;
    }
    pub mod heavy {
        pub use ::server::frontend::inspect::top::BYTES_PER_REQUEST as BYTES_OF_A_REQUEST;
        pub use ::server::frontend::inspect::top::SAMPLE_INTERVAL as ONE_IN;
        pub use ::server::frontend::inspect::top::SampledClient as Client;
        pub use ::server::frontend::inspect::top::SketchEntry as Load;
        pub use ::server::frontend::inspect::top::TopSamples as Seen;
        pub use ::server::frontend::inspect::top::TopSketch as Sketch;
        pub use ::server::frontend::inspect::top::*;
    }
    pub mod line {
        pub use ::server::frontend::limits::backpressure::PauseCause as Cause;
        pub use ::server::frontend::limits::backpressure::ReadPass as Turn;
        pub use ::server::frontend::limits::backpressure::WaitPosition as Place;
        pub use ::server::frontend::limits::backpressure::WaitQueues as Lines;
        pub use ::server::frontend::limits::backpressure::*;
    }
    pub mod login {
        pub use ::server::frontend::auth::login::SaslState as Login;
        pub use ::server::frontend::auth::login::SaslStep as Step;
        pub use ::server::frontend::auth::login::*;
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
        pub use ::server::frontend::limits::throttle::HandshakeKind as Wish;
        pub use ::server::frontend::limits::throttle::*;
    }
    pub mod tickets {
        pub use ::server::frontend::auth::kerberos::KerberosVerifier as Tickets;
        pub use ::server::frontend::auth::kerberos::VerifyRequest as Task;
        pub use ::server::frontend::auth::kerberos::VerifyResult as Judged;
        pub use ::server::frontend::auth::kerberos::*;
    }
    pub mod words {
        pub use ::server::frontend::four_letter::*;
        pub mod facts {
            pub use ::server::frontend::four_letter::status::EnsembleStatus as EnsembleFacts;
            pub use ::server::frontend::four_letter::status::FrontendStatus as ServeFacts;
            pub use ::server::frontend::four_letter::status::LearnerStatus as MemberFacts;
            pub use ::server::frontend::four_letter::status::ReplicaStatus as ReplicaFacts;
            pub use ::server::frontend::four_letter::status::RoleStatus as Facts;
            pub use ::server::frontend::four_letter::status::StatusQueryId as SurveyId;
            pub use ::server::frontend::four_letter::status::*;
        }
        pub mod known {
            pub use ::server::frontend::four_letter::status_report::StatusReport as Report;
            pub use ::server::frontend::four_letter::status_report::*;
        }
        pub mod report {
            pub use ::proto::VERSION_TEXT;
            pub use ::server::frontend::four_letter::report::ConnSessionStatus as SessionFacts;
            pub use ::server::frontend::four_letter::report::ConnStatus as ConnFacts;
            pub use ::server::frontend::four_letter::report::ServerSummary as Summary;
            pub use ::server::frontend::four_letter::report::*;
        }
        pub mod word {
            pub use ::server::frontend::four_letter::command::FourLetterCommand as Word;
            pub use ::server::frontend::four_letter::command::*;
        }
    }
}
pub mod shared {
    pub use ::server::executor::shared::HandshakeGuard as Underway;
    pub use ::server::executor::shared::LimitReached as Crowded;
    pub use ::server::executor::shared::LogRoom as Room;
    pub use ::server::executor::shared::*;
}
pub mod signals {
    pub use ::server::process::signals::StopReason as Reason;
    pub use ::server::process::signals::*;
}
pub mod supervisor {
    pub use ::server::process::systemd::notify_when_ready as tell_when_ready;
    pub use ::server::process::systemd::*;
}
pub mod troubles {
    pub use ::server::task::log_throttle::LogThrottle as Troubles;
    pub use ::server::task::log_throttle::*;
}
pub mod wiring {
    pub use ::server::executor::wiring::RecoveredData as Loaded;
    pub use ::server::executor::wiring::*;
}
