//! Every public path of release 0.1.0. This file stops compiling if one of them is removed.

#![allow(unused_imports, reason = "resolving the imports is the check")]

use milena_broker::admission::Admission as _;
use milena_broker::adoption::{AdoptError as _, preview as _};
use milena_broker::api::fetch::{self as _};
use milena_broker::api::list_offsets::{self as _};
use milena_broker::api::offset_for_leader_epoch::{self as _};
use milena_broker::api::produce::{self as _};
use milena_broker::api::{HandleError as _, Handler as _, Row as _, served as _};
use milena_broker::buffer_pool::BUFFER_SIZE as _;
use milena_broker::cleaner::Cleaner as _;
use milena_broker::cleaner::pass::{Pass as _, PassError as _, Progress as _};
use milena_broker::cluster::{Cluster as _, RegisterError as _, endpoint_for as _};
use milena_broker::cold_reads::ColdReads as _;
use milena_broker::connection::End as _;
use milena_broker::connection::head::{Head as _, HeadError as _};
use milena_broker::connection::receive::{Frame as _, FrameError as _, Receive as _, Room as _};
use milena_broker::context::{Broker as _, Context as _, Facts as _, Stop as _, Stopping as _};
use milena_broker::controller::{Controller as _, ControllerError as _, Running as _, StartError as _};
use milena_broker::coordinator::{Coordinator as _, CoordinatorError as _, OFFSETS_TOPIC as _};
use milena_broker::disk::closing::{Left as _, TOGETHER_FROM as _, make_durable as _};
use milena_broker::disk::compacted::{COPIED_AT_ONCE as _, Fresh as _, Placed as _, Ready as _};
use milena_broker::disk::future::{Assigned as _, Found as _, Name as _, future_name as _};
use milena_broker::disk::log_directory::{LogDirectories as _, Opened as _, PARTITION_METADATA as _, Standing as _};
use milena_broker::disk::offline::DirectoryFailed as _;
use milena_broker::disk::open_files::OpenFiles as _;
use milena_broker::disk::partition_files::{EPOCHS_FILE as _, FileSlice as _, Located as _, PartitionFiles as _};
use milena_broker::disk::recovery::{Marks as _, recover as _};
use milena_broker::disk::relocated::CopyError as _;
use milena_broker::disk::{
    FileSlice as _, Located as _, LogDirectories as _, OpenFiles as _, Opened as _, PartitionFiles as _, Standing as _,
};
use milena_broker::forward::{Forward as _, Patience as _};
use milena_broker::image::{Published as _, Subscriber as _};
use milena_broker::journal::{Journal as _, STAGED_MAX as _};
use milena_broker::lifecycle::{Directory as _, Home as _, HomeError as _};
use milena_broker::listener::{Census as _, Refused as _, listen as _};
use milena_broker::loggers::{DirectiveError as _, LoggerChange as _, LoggerError as _, Loggers as _};
use milena_broker::metrics::series::{Counts as _, Kind as _, Labelled as _, Numbers as _, Series as _, label as _};
use milena_broker::metrics::versions::ByVersion as _;
use milena_broker::metrics::{
    Build as _, ByApi as _, ByCause as _, ByError as _, Counter as _, Gauge as _, Metric as _, MetricKind as _, MetricRow as _,
    Seconds as _, reference as _,
};
use milena_broker::metrics_listener::{Exposed as _, Health as _, MetricsListenerError as _, Scrape as _, bind as _, serve as _};
use milena_broker::mover::Mover as _;
use milena_broker::options::Options as _;
use milena_broker::partition::figures::{self as _};
use milena_broker::partition::hosting::{self as _};
use milena_broker::partition::moving::Moving as _;
use milena_broker::partition::read::{Ask as _, Read as _};
use milena_broker::partition::table::{Hosted as _, HostedTopic as _, NotHere as _, Table as _};
use milena_broker::partition::time::{self as _};
use milena_broker::partition::turn::{Place as _, Turns as _};
use milena_broker::partition::{
    Acks as _, AppendError as _, Appended as _, Incoming as _, OutOfService as _, Partition as _, Placed as _, StartMoves as _,
};
use milena_broker::producer_ids::{ProducerIdError as _, ProducerIds as _};
use milena_broker::refusal::Refusal as _;
use milena_broker::reply::Output as _;
use milena_broker::retention::Housekeeping as _;
use milena_broker::scrape::{self as _};
use milena_broker::server::{Server as _, StartError as _, Stopped as _, start as _};
use milena_broker::storage::{
    Format as _, FormatError as _, Formatted as _, Info as _, Levels as _, LevelsError as _, Report as _, format as _, info as _,
};
use milena_broker::telemetry::{Pushed as _, TakeError as _, Telemetry as _};
use milena_broker::waiters::{Registration as _, Signal as _, Waiters as _};
