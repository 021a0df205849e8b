//! The names that the other files use, and every further path by which an item can be imported.

pub(crate) use crate::forms::{any, send};
pub use farshore_client as client;
pub use farshore_codec as codec;
pub use farshore_control as control;
pub use farshore_objects as objects;
pub use farshore_types as types;
pub use farshore_wire as wire;
pub use std::io;

pub use bytes::Bytes;
pub use farshore_client::{
    AccessError, BlockRef, CacheAction, CacheFigures, CacheGroupOptions, CacheReport, CacheRequest, CacheStart, CacheTarget,
    CacheWork, ClientConfig, ClusterEndpoints, ConnectError, ConnectOptions, Consistency, Counters, Durable, FileHandle,
    FileSystem, Fragment, FreeSpace, FsError, FsErrorKind, Invalidation, InvalidationStream, JournalListing, KeySource,
    MetadataChoice, MountStats, OpError, OpenFlags, ReadBuffer, ReadData, Reading, Recovered, RegionBucket, Session, SetAttr,
    StagedListing, StatFs, Timed, TransferLimits, Volume, Worker, WorkerError, WorkerOptions, WriteBackOptions,
};
pub use farshore_client::connecting::{Placement, TokenAccess, VolumeUrl};
pub use farshore_client::fs::{Caller, Cause, File, FileStream, Metadata, OpenOptions, ReadDir};
pub use farshore_client::fuse::{
    AtimeMode, ControlError, EndError, MountControl, MountError, MountFlags, MountLine, MountOptions, MountSettings, Mounted,
    TakeoverError, UnmountError,
};
pub use farshore_client::imported::{ImportCredentials, ImportCredentialsError, Reference};
pub use farshore_client::paths::{PathError, Removal};
pub use farshore_client::streams::{
    Detour, QueryClass, Question, ReadingHello, Route, Source, Streams, WritingHello, WritingWelcome,
};
pub use farshore_client::writeback::WriteBackState;
pub use farshore_codec::{KeyError, KeyFile, VolumeKey};
pub use farshore_control::{Context, Deployment, Directory, Location};
pub use farshore_control::apply::{Applied, ApplyOptions};
pub use farshore_control::audit::{AuditEntry, AuditOptions, AuditReader};
pub use farshore_control::backup::{BackupList, BackupWindow, Launcher, RestoreOptions, RestoreTime, Restored};
pub use farshore_control::certificate::{CertificateOptions, IssuedCertificate};
pub use farshore_control::check::{Checked, Collected, FsckOptions, RegionGarbage};
pub use farshore_control::clones::Cloned;
pub use farshore_control::connect::{ClientOptions, GivenBucket};
pub use farshore_control::deployment::dir::DirectoryLock;
pub use farshore_control::deployment::record::VolumeIds;
pub use farshore_control::deployment::steps::Present;
pub use farshore_control::doctor::{Diagnosis, DoctorOptions, Preflight, Report, SourcedFinding};
pub use farshore_control::handover::{
    Choice, DismissOptions, Dismissal, Failback, FailbackOptions, FailedVolume, FailoverOptions, FailoverPreview, Failovers,
    Fence, FenceOptions, Gaps, Line, Losses, ManifestOptions, Mount, Outputs, Switchover, SwitchoverOptions,
};
pub use farshore_control::heal::{Heal, Healed};
pub use farshore_control::keys::Keys;
pub use farshore_control::members::{Ahead, MembersChanged, RecoverOptions, Recovery, Restarted, Restarts};
pub use farshore_control::observe::{LagAnswer, Observer, RegionProbe, RegionReplication, ReplicationStatus};
pub use farshore_control::plan::{Comparison, Cost, PlanOptions, Planned, Rates};
pub use farshore_control::progress::{Event, Task, TaskState, Unit};
pub use farshore_control::quotas::QuotaSubject;
pub use farshore_control::regions::{BucketOptions, Mirror, Mirrors, RegionEdit, RegionRequest};
pub use farshore_control::replication::{Steered, Steering, Terms};
pub use farshore_control::snapshots::{ScheduleInfo, SnapshotInfo, SnapshotList, SnapshotRestore, SnapshotRestored};
pub use farshore_control::supervisor::{Process, Supervisor};
pub use farshore_control::token::{CertificateFiles, TokenChange, TokenInfo, TokenList, TokenOptions};
pub use farshore_control::trash::{TrashFilter, TrashList, TrashRestored, Trashed};
pub use farshore_control::upgrade::{Requirement, Upgrade};
pub use farshore_control::volumes::{BlockOptions, DestroyOptions, Destroyed, NewVolume, Storage};
pub use farshore_control::wait::{Expired, Wait};
pub use farshore_objects::{BucketError, Connections};
pub use farshore_types::{
    Access, Acl, AclTag, Attr, BlockKey, BucketId, BucketIdentity, BucketUrl, BucketUrlError, ByteCount, Chain, ChunkRange,
    CloneAction, CloneProgress, Cloner, ClusterId, Compression, CopiedPiece, Correction, CrowdedChunk, EndangeredCursor,
    EndangeredSlice, Epoch, EpochId, ExtentOrder, ExtentView, FaultKind, Features, FileLock, FormerBucket, Freeze, Grant, GroupId,
    HeldBytes, Incarnation, Ino, InodeFlags, JournalAction, KeptBack, Keyring, Lineage, LockAction, LockFamily, LockMode,
    LogIndex, LogTime, Merge, MetadataFault, NewNode, NewSlice, NodeKind, Op, Presence, Query, QueryReply, Rank, Recount,
    RegionChange, RegionId, RegionRecord, RegionState, RenameMode, Reply, Role, Salvage, SeekResult, SeekTarget, Sequence,
    SessionId, SharedRange, Slice, SliceId, SourceSlice, Sources, StagedData, TimeChange, Timestamp, Token, TokenId, Uuid,
    VolumeRecord, WrappedKey, Xattr, XattrMode,
};
pub use farshore_types::load::{LoadPlan, LoadState};
pub use farshore_types::loss::{
    ByteRange, LossRecord, LostBranch, LostChange, LostChunk, LostOperation, LostTail, LostXattrs, Verb,
};
pub use farshore_types::quota::{Gauge, QuotaChange, QuotaTarget, UsageView};
pub use farshore_types::snapshot::{
    SnapshotCatalog, SnapshotChange, SnapshotRule, SnapshotSchedule, SnapshotState, TreeSnapshot,
};
pub use farshore_types::topology::{
    AuditSpec, AutomaticFailover, BackupSpec, BucketSpec, EmbeddedBucket, EncryptionSpec, LogLimits, MirrorSpec, NodeInRegion,
    NodeSpec, RaftTimes, RegionSpec, StandbyKind, StandbySpec, TargetSpec, TlsFiles, Topology, VolumeSpec, WitnessSpec,
};
pub use farshore_types::trash::{TrashCursor, TrashEntry, TrashPage};
pub use farshore_wire::admin::{AdminAnswer, AdminCall, CallView, ClusterStatus, Health, MemberView, MembersView, NewMember};
pub use farshore_wire::admin_client::{AdminClient, AdminError};
pub use farshore_wire::audit::{Actor, AuditCursor, AuditEvent, AuditPage, AuditRecord};
pub use farshore_wire::base64::Base64;
pub use farshore_wire::cache_group::{
    CacheAnswer, CacheCall, CacheGroupView, CacheMemberView, GroupName, MemberFigures, Offer, Verdict,
};
pub use farshore_wire::dial::Obstacle;
pub use farshore_wire::doctor::{Finding, Severity};
pub use farshore_wire::garbage::{Garbage, GarbageCursor, GarbagePage, Hold};
pub use farshore_wire::handover::{At, Ballot, HandoverCall, LackingBlock, LackingCursor, LeaderStanding, Standing};
pub use farshore_wire::health::{
    BucketHealth, BucketObservation, BucketState, ClientTroubles, ConcernView, Level, LimitView, Outage, OutageKind, PauseView,
    Promotion, RegionVerdict,
};
pub use farshore_wire::inventory::{FileBlocks, FilePage, TreeEntry, TreeView, WalkCursor};
pub use farshore_wire::journal::{JournalState, JournalView};
pub use farshore_wire::node_log::NodeLog;
pub use farshore_wire::parts::Parts;
pub use farshore_wire::pinned::Fingerprint;
pub use farshore_wire::primary::Discovery;
pub use farshore_wire::quota::{QuotaList, QuotaView};
pub use farshore_wire::recovery::Survivor;
pub use farshore_wire::roles::{NodeRole, RegionRole};
pub use farshore_wire::tls::Identity;
pub use farshore_wire::token::{BucketKeys, TokenFile};
pub use farshore_wire::usage::{Activity, NodeUsage, OperationStats, SessionCount};
pub use farshore_wire::view::{
    BucketView, CatchUpView, FullSyncView, LagView, LedgerView, LockView, NodeView, OwedBlock, RegionFigures, RegionLag,
    ReplicationView, SessionView, StagedView, StatusView, VolumeView, WorkerView,
};
pub use serde::{Deserializer, Serialize, Serializer};
pub use serde::de::DeserializeOwned;
pub use std::borrow::Cow;
pub use std::collections::{BTreeMap, BTreeSet};
pub use std::ffi::OsStr;
pub use std::fmt::{Debug, Display};
pub use std::hash::Hash;
pub use std::net::{IpAddr, SocketAddr};
pub use std::num::{NonZeroU32, NonZeroU64};
pub use std::ops::{Deref, Range, RangeBounds};
pub use std::path::{Path, PathBuf};
pub use std::str::FromStr;
pub use std::sync::Arc;
pub use std::time::{Duration, Instant, SystemTime};
pub use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite};

use farshore_client::{Export as _, Exported as _, KeyError as _, KeyFile as _};
use farshore_client::connecting::{AccessError as _, ConnectOptions as _, connect as _};
use farshore_client::fs::{
    Acl as _, AclTag as _, Attr as _, DirEntry as _, Error as _, FileSystem as _, InodeFlags as _, LockMode as _, NodeKind as _,
    RenameMode as _, Result as _, TimeChange as _, Timestamp as _, XattrMode as _,
};
use farshore_client::streams::{Consistency as _, Fault as _};
use farshore_client::writeback::{Fault as _, Plan as _, Record as _, Step as _, WriteBackOptions as _};
use farshore_control::{Error as _, ErrorKind as _};
use farshore_control::certificate::Holder as _;
use farshore_control::connect::hostname as _;
use farshore_control::deployment::{Deployment as _, Directory as _, Location as _, SCHEME as _};
use farshore_control::deployment::dir::Directory as _;
use farshore_control::deployment::record::Record as _;
use farshore_control::deployment::steps::Step as _;
use farshore_control::handover::{At as _, Change as _, Export as _, Exported as _, Failover as _, Summary as _};
use farshore_control::keys::{KeyError as _, KeyFile as _};
use farshore_control::observe::Member as _;
use farshore_control::plan::{Plan as _, Preview as _, Step as _};
use farshore_control::quotas::{NEARLY_FULL as _, QuotaList as _, QuotaView as _, Summary as _};
use farshore_objects::{BucketUrl as _, BucketUrlError as _, Credentials as _};
use farshore_types::{Change as _, DirEntry as _, ErrorKind as _};
use farshore_types::quota::Amount as _;
use farshore_types::topology::Credentials as _;
use farshore_types::xattr::{Xattr as _, XattrMode as _};
use farshore_wire::cache_group::Member as _;
use farshore_wire::garbage::Holder as _;
use farshore_wire::handover::{Failover as _, Preview as _};
use farshore_wire::tls::Holder as _;
use farshore_wire::view::Amount as _;
