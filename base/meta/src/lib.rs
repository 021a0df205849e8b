//! The metadata state machine: namespace, slices, sessions, volume control; before-images and rewind.
//!
//! This crate has no async code, no clock and no randomness (law 4). A caller opens one write
//! transaction of a [`kv::Store`], applies a shared entry with [`apply_shared_with`], hands the returned [`Changes`] to the
//! ledger in the same transaction, and commits. A [`kv::StorageError`] stops the node; it never becomes a reply (law 5).

mod access;
mod admit;
mod anchors;
mod apply;
mod change;
mod clones;
mod crowded;
mod cut;
mod digest;
mod dump;
mod earlier;
mod export;
mod fail;
mod field;
mod former_buckets;
mod header;
mod holes;
mod inode;
mod jobs;
mod journals;
mod key;
pub mod kv;
mod locks;
mod move_rows;
mod moves;
mod packed;
mod packs;
mod parts;
mod paths;
mod plant;
mod query;
mod quotas;
mod reach;
mod recount;
mod region_rows;
mod removed_links;
mod reserved;
mod retrace;
mod rewind;
mod row;
mod settings;
mod skips;
mod slice_index;
mod snapshot_parts;
mod snapshots;
mod sources;
mod subtree;
mod trash;
mod trash_search;
mod txn;
mod undo;
mod unnamed;
mod waiting;
mod xattrs;
mod zones;

pub use access::{applied_topology, is_within, token, token_of, tokens};
pub use admit::{
    MAX_ENTRY_REQUESTS, Refusal, admissible, admissible_to, control_of_entry, decode_entry, encode_entry, epoch_of_entry,
};
pub use anchors::{anchors_above, junctions_below, unannounced};
pub use apply::CLONE_SILENCE_US;
pub use apply::MAX_JOURNALS;
pub use apply::MAX_QUOTAS;
pub use apply::has_imports;
pub use apply::{
    IssuedSlices, MAX_ALLOC_INOS, MAX_ALLOC_SLICES, MAX_COMMIT_SLICES, MAX_CUTS, MAX_FORMER, MAX_ISSUED_RANGES, MAX_LINKS,
    MAX_LISTED_CONFLICTS, MAX_LOCKED_FILES, MAX_MERGED, MAX_RANGES, MAX_RELEASED_LEASES, MAX_REPLACED, MAX_SESSION_TEXT,
    MAX_SESSIONS, MAX_STAGED_REPORTS, MAX_SWEPT, MAX_TOKENS, MAX_TOPOLOGY_BYTES, MAX_UNACKNOWLEDGED, SharedLedgers, Stamped,
    WORK_BUDGET, apply_shared, apply_shared_with, dismissal, dismissed, is_issued_to, last_sequences,
};
pub use change::{Applied, Changes, Event, Passage, QuotaRefusal, Scope, SliceAdded, SliceDropped, Touched};
pub use clones::{HeldBranch, branch_fate, held_branches, is_clone_holder, is_in_clone};
pub use crowded::{CROWDED, can_merge, crowded_chunks};
pub use digest::digest_of;
pub use dump::{DumpError, DumpHeader, load_into, read_dump, read_dump_header, verify_dump, write_dump};
pub use earlier::Earlier;
pub use export::{EXPORT_MAGIC, ExportHead, ExportReader, ExportWriter, export};
pub use former_buckets::former_buckets;
pub use header::{Header, RosterMember, blocks_kept_from, chain_at, digest, header, roster, volume};
pub use holes::MAX_SCANNED;
pub use jobs::next_job;
pub use journals::{JournalRecord, LeaseInTheWay, journals, lease_holder, leases_in_the_way};
pub use locks::{held_against, locked_files, locks_of};
pub use moves::cargo::{CargoCursor, CargoPage, MAX_CARGO_BYTES, cargo_page};
pub use moves::loans::{borrowers, loans_kept_until, notices, notified_zones};
pub use moves::places::{
    Place, Subdirectories, arrived_at, changed_at, elsewhere, forward_of, place_of, subdirectories, top_above,
};
pub use moves::samples::{Way, inode_count, sample_inodes, way_to};
pub use moves::{
    Prepared, Visit, frozen_directories, has_ready_carry, is_balancing, last_transfer, moves, open_transfer, prepared, visits,
};
pub use packs::{pack_page, packs_to_repack, sparse_pack};
pub use parts::{PartRole, abandoned_holds, has_junction, is_pinned, parts, spans_zones};
pub use paths::{LastPaths, MAX_PATH_BYTES, PathPage, all_paths, path_of, resolve, resolve_below, resolve_in_zone};
#[cfg(feature = "planted-faults")]
pub use plant::{MetaFault, set_meta_fault};
pub use query::{
    MAX_PATH_DEPTH, MAX_READ_DIR, SessionRecord, StagedReport, next_chunk, orphans, query, query_within, session, session_ids,
    sessions, staged_reports,
};
pub use quotas::shares::{Statements, counts_usage, news_from_elsewhere, statements, tally};
pub use quotas::{Miscount, QuotaRecord, Quotas, miscounts, quota_directories, quotas, quotas_count_orphans, tightest_quota};
pub use reach::{WHOLE_SLICE, may_uncover, reached_bytes};
pub use recount::loans::{BorrowedPage, borrowed_slices};
pub use recount::{MAX_FAULTS, recount, recount_within};
#[cfg(feature = "test-support")]
pub use recount::{PlantedFault, plant_fault};
pub use region_rows::{RegionView, region_view};
pub use removed_links::removed_links;
pub use retrace::ReverseReplay;
pub use rewind::{RewindError, rewind};
pub use settings::{is_loading, load_state, settings};
pub use skips::{SKIPS_SINCE, Skip, keep_skipped, skips};
pub use slice_index::{SliceRecord, live_slices, slice_owners, slice_owners_after, slice_record};
pub use snapshot_parts::{SnapshotProgress, copied_tops, is_in_snapshot, snapshot_progress, unswept_snapshot};
pub use snapshots::{due_snapshot, expired_snapshot, snapshot_before, snapshot_catalog, withheld};
pub use sources::{first_with_sources, sources};
pub use subtree::{covering_directory, covering_directory_of_entry, deciding_directory, directories_above, directories_below};
pub use trash::{
    MAX_EVICTED, TRASH_PAGE, TrashWithin, expired_trash, path_before_removal, removed_from, trash_page, trash_page_at,
    trash_within,
};
pub use undo::{MAX_TRIM, changed_rows, lowest_reachable, reachable_until, trim_undo};
pub use unnamed::awaits_its_creator;
pub use waiting::{WaitingRequest, premise_holds, waiting_requests};
pub use zones::{is_ending, zone_births, zone_orders};
