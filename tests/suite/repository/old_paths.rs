//! A sample of the public Rust paths of earlier releases. They must keep compiling, whatever the items are called now.

#[expect(unused_imports, reason = "only the paths are checked")]
mod imports {
    use ids::Epoch;
    use net::buffer::Kept;
    use net::election::NAMES_ENSEMBLE;
    use net::record::MultiOp;
    use ringkeeper::answer::{self, print_item};
    use ringkeeper::backup::moment::before;
    use ringkeeper::backup::source::Part;
    use ringkeeper::backup::take::Round;
    use ringkeeper::cli::commands::Command;
    use ringkeeper::cli::records::Written;
    use ringkeeper::cli::session::data_json;
    use ringkeeper::cli::walk::Step;
    use ringkeeper::client::core::{Ticket, Wishes};
    use ringkeeper::client::error::meaning;
    use ringkeeper::client::members::{Objections, client_address};
    use ringkeeper::client::operators::{Operators, SILENCE};
    use ringkeeper::client::secure::{connector, speak};
    use ringkeeper::client::survey;
    use ringkeeper::client::watches::Kind;
    use ringkeeper::client::znodes::{Done, Life};
    use ringkeeper::config::{ElectionTimes, MemberProof, Origin};
    use ringkeeper::load::chart::Line;
    use ringkeeper::load::page;
    use ringkeeper::load::report::Moment;
    use ringkeeper::load::workload::Keys;
    use ringkeeper::recipe::ephemerals;
    use ringkeeper::recipe::group::place;
    use ringkeeper::recipe::services::Known;
    use ringkeeper::runtime::make;
    use ringkeeper::sasl::gssapi::Introduction;
    use ringkeeper::sasl::login_file::Entry;
    use ringkeeper::server::audit::{Batch, LOGGER};
    use ringkeeper::server::codec;
    use ringkeeper::server::codec::snapshot::Decoder;
    use ringkeeper::server::copies::barrier;
    use ringkeeper::server::desk::Desk;
    use ringkeeper::server::http::Office;
    use ringkeeper::server::http::secure::Secure;
    use ringkeeper::server::log::keeper::COPIER;
    use ringkeeper::server::log::recovery::epochs::RememberError;
    use ringkeeper::server::log::recovery::java_dir::Unreadable;
    use ringkeeper::server::log::recovery::refuse_foreign_data;
    use ringkeeper::server::log::recovery::restored::finish;
    use ringkeeper::server::log::server_log::Taken;
    use ringkeeper::server::messages::Asked;
    use ringkeeper::server::messages::{Mode as ServerMode, ToServe};
    use ringkeeper::server::metrics::Summary;
    use ringkeeper::server::metrics::families::Value;
    use ringkeeper::server::serve::auth::java_address;
    use ringkeeper::server::serve::browse::Wish;
    use ringkeeper::server::serve::connection::Standstill;
    use ringkeeper::server::serve::connections::hear_reloads;
    use ringkeeper::server::serve::heavy::Load;
    use ringkeeper::server::serve::line::Place;
    use ringkeeper::server::serve::settings::ServeSettings;
    use ringkeeper::server::serve::sys::mi_collect;
    use ringkeeper::server::serve::tickets::Tickets;
    use ringkeeper::server::serve::words::environment;
    use ringkeeper::server::serve::words::facts::ReplicaFacts;
    use ringkeeper::server::serve::words::report::{ConnFacts, VERSION_TEXT};
    use ringkeeper::server::shared::Room;
    use ringkeeper::server::start::port;
    use ringkeeper::server::supervisor::tell_when_ready;
    use ringkeeper::server::troubles::Troubles;
    use ringkeeper::server::wiring::ServeEnds;
    use ringkeeper::tls::revocation::Question;
    use ringkeeper::tls::store::Store;
    use storage::lock::LOCK_NAME;
    use storage::record::Home;
    use storage::repair::repair;
    use storage::segment::Found;
    use storage::{Loaded, Located, LogOptions, look};
    use tree::reaper::Sweep;
    use tree::{prep_eager, watch};
    use tuning::host::DirectoryFault;
    use tuning::profile::files;
    use tuning::topology::Facts;
    use tuning::{Executor, Plan};
    use zab::leader::Requests;
    use zab::outbox::{Epochs, Standing};
    use zab::switchboard;
}

/// Methods and enum variants cannot be imported.
const _: () = {
    let _ = ringkeeper::backup::store::Store::name;
    let _ = ringkeeper::cli::session::Place::problem;
    let _ = tree::effects::Effects::deaf;
    let _ = zab::electorate::Electorate::reading;
    let _ = zab::leader::Leader::hurry;
    let _ = zab::leader::Requests::Flow;
    let _ = zab::learner::Learner::hurry;
    let _ = zab::outbox::CloseReason::PartEnded;
    let _ = net::conn::Connection::is_sealed;
    let _ = ringkeeper::server::metrics::Metrics::note;
    let _ = ringkeeper::server::metrics::Times::figures;
    let _ = ringkeeper::server::serve::auth::Verdict::Forgotten;
    let _ = ringkeeper::server::serve::line::Cause::Itself;
    let _ = ringkeeper::server::serve::pieces::Pieces::give;
    let _ = ringkeeper::server::serve::Frontend::tell_refused;
    let _ = ringkeeper::client::core::Core::on_better;
    let _ = ringkeeper::client::core::Core::bring;
    let _ = ringkeeper::client::handle::Client::ask;
    let _ = ringkeeper::client::handle::Client::happened;
    let _ = ringkeeper::client::handle::Client::at;
    let _ = ringkeeper::client::secure::Stream::is_sealed;
    let _ = ringkeeper::config::Stores::read_again;
    let _ = ringkeeper::recipe::once::OnceError::about;
    let _ = ringkeeper::server::codec::java_file::FileError::Foreign;
    let _ = ringkeeper::server::notify::Notify::ring;
    let _ = ringkeeper::server::shared::Shared::count_copy;
    let _ = ringkeeper::server::turn::Roles::serves;
    let _ = ringkeeper::server::log::recovery::data_paths::DataPaths::unfinished;
    let _ = storage::MemDisk::vanish;
};

#[test]
#[expect(unused_qualifications, reason = "the test compares two paths")]
fn an_old_name_means_the_same_as_the_new_one() {
    use ringkeeper::client::error::ClientError;
    use ringkeeper::client::znodes::Life;

    let mode: client::znodes::CreateMode = Life::Ephemeral;
    assert!(matches!(mode, client::znodes::CreateMode::Ephemeral));
    assert!(matches!(client::error::ClientError::SessionExpired, ClientError::Over));
    assert!(!matches!(client::error::ClientError::ConnectionLoss, ClientError::Over));
}
