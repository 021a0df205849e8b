//! Three clusters of one node each hand a volume over by themselves (laws 19 to 22, 25).

use crate::node::{VOLUME, applied, leader, make, open_session, request, until, until_equal};
use farshore_mirror::{AnswerFuture, MirrorConfig, Upstream, UpstreamError, UpstreamFuture};
use farshore_primary::handover::losses;
use farshore_primary::{Node, Proposal, local};
use farshore_types::loss::LossRecord;
use farshore_types::*;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::handover::{At, Failover, HandoverCall};
use farshore_wire::v1::{ChangelogFrame, SnapshotChunk, TailFrame};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// In the order of their clusters. A region's name is also the address of its node.
const REGIONS: [&str; 3] = ["us", "eu", "ap"];

struct Site {
    node: Arc<Node>,
    is_cut_off: AtomicBool,
    took_snapshot: AtomicBool,
}

impl Site {
    async fn start(cluster: u8) -> Arc<Site> {
        let (node, _) = leader(cluster, REGIONS[usize::from(cluster)]).await;
        Arc::new(Site { node, is_cut_off: AtomicBool::new(false), took_snapshot: AtomicBool::new(false) })
    }

    fn cut_off(&self, is: bool) {
        self.is_cut_off.store(is, Ordering::SeqCst);
    }

    fn reaches(&self, other: &Site) -> bool {
        !self.is_cut_off.load(Ordering::SeqCst) && !other.is_cut_off.load(Ordering::SeqCst)
    }

    fn role(&self) -> Role {
        self.node.state.role().unwrap()
    }

    fn lineage(&self) -> Lineage {
        self.node.state.header().unwrap().lineage
    }

    fn has(&self, name: &str) -> bool {
        let lookup = Query::Lookup { parent: Ino::ROOT, name: name.into() };
        self.node.state.read(|kv| farshore_meta::query(kv, &lookup)).unwrap().is_ok()
    }

    fn losses(&self) -> Vec<LossRecord> {
        self.node.state.read(|kv| losses::page(kv, &[])).unwrap().0
    }

    /// Forgets all before-images, and where the entries are in the log.
    async fn trim(&self) {
        self.node.consensus.propose(&Proposal::Trim { below: LogIndex(applied(&self.node)) }).await.unwrap();
    }

    /// Repeats a call, as an operator's command does, until `target` is the primary.
    async fn call_until_primary(&self, target: &Site, step: impl Fn() -> HandoverCall) {
        let mut answer = None;
        for _ in 0..1200 {
            if target.role() == Role::Primary {
                return;
            }
            answer = Some(self.node.admin(AdminCall::Handover { step: step() }).await);
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        panic!("waited in vain for a new primary: {answer:?}");
    }

    /// Repeats a call until the answer is final.
    async fn answer(&self, step: HandoverCall) -> AdminAnswer {
        for _ in 0..1200 {
            match self.node.admin(AdminCall::Handover { step: step.clone() }).await {
                AdminAnswer::NotYet { .. } => tokio::time::sleep(Duration::from_millis(25)).await,
                answer => return answer,
            }
        }
        panic!("waited in vain for the answer to {step:?}");
    }

    async fn assert_refuses(&self, step: HandoverCall, why: &str) {
        let answer = self.answer(step).await;
        assert!(matches!(&answer, AdminAnswer::Failed { message } if message.contains(why)), "{answer:?}");
    }

    async fn promote(&self) {
        let order = Failover { at: At::Metadata, above: self.lineage().rank() };
        self.call_until_primary(self, || HandoverCall::Promote(order)).await;
    }
}

/// The lines from one site to all.
struct Lines {
    from: Arc<Site>,
    sites: [Arc<Site>; 3],
}

impl Lines {
    fn reach(&self, address: &str) -> Result<Arc<Site>, UpstreamError> {
        let site = self.sites.iter().find(|site| site.node.config.region == address && self.from.reaches(site));
        site.cloned().ok_or_else(|| UpstreamError { address: address.to_owned(), text: "the line is cut".to_owned() })
    }

    /// A stream from `other` to here. It breaks at the first frame after a cut.
    fn stream<T: Send + 'static>(&self, other: Arc<Site>) -> (mpsc::Sender<T>, mpsc::Receiver<T>) {
        let (sender, mut leaving) = mpsc::channel::<T>(8);
        let (arriving, receiver) = mpsc::channel::<T>(8);
        let here = self.from.clone();
        tokio::spawn(async move {
            while let Some(frame) = leaving.recv().await {
                if !here.reaches(&other) || arriving.send(frame).await.is_err() {
                    return;
                }
            }
        });
        (sender, receiver)
    }
}

impl Upstream for Lines {
    fn ask<'a>(&'a self, address: &'a str, call: &'a AdminCall) -> AnswerFuture<'a> {
        Box::pin(async move { Ok(self.reach(address)?.node.admin(call.clone()).await) })
    }

    fn tail<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, ChangelogFrame> {
        Box::pin(async move {
            let site = self.reach(address)?;
            let (out, receiver) = self.stream(site.clone());
            tokio::spawn(async move { site.node.serve_tail(frames, out).await });
            Ok(receiver)
        })
    }

    fn snapshot<'a>(&'a self, address: &'a str, frames: mpsc::Receiver<TailFrame>) -> UpstreamFuture<'a, SnapshotChunk> {
        Box::pin(async move {
            let site = self.reach(address)?;
            self.from.took_snapshot.store(true, Ordering::SeqCst);
            let (out, receiver) = self.stream(site.clone());
            tokio::spawn(async move { site.node.serve_shared_snapshot(frames, out).await });
            Ok(receiver)
        })
    }
}

/// The primary with an open session, and two mirrors that have all entries.
async fn three_sites() -> [Arc<Site>; 3] {
    let sites = [Site::start(0).await, Site::start(1).await, Site::start(2).await];
    let (us, volume) = (&sites[0].node, VolumeRecord::sample(VOLUME, &REGIONS));
    assert_eq!(us.admin(AdminCall::Format { volume: volume.clone() }).await, AdminAnswer::Done);
    for mirror in &sites[1..] {
        assert_eq!(mirror.node.admin(AdminCall::Follow { volume: volume.clone() }).await, AdminAnswer::Done);
        assert_eq!(us.admin(AdminCall::RosterAdd { cluster: mirror.node.config.cluster.0 }).await, AdminAnswer::Done);
    }
    open_session(us).await;
    for site in &sites {
        let others = sites.iter().map(|other| &other.node.config).filter(|other| other.cluster != site.node.config.cluster);
        let others = others.map(|other| (other.cluster, vec![other.region.clone()])).collect();
        let lines = Arc::new(Lines { from: site.clone(), sites: sites.clone() });
        farshore_mirror::spawn(&site.node, lines, MirrorConfig { others, witness: None });
        until_equal(us, &site.node).await;
    }
    sites
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_21_a_switchover_there_and_back_loses_nothing_and_all_follow_by_delta() {
    let [us, eu, ap] = three_sites().await;
    request(&us.node, 1, vec![make("before")]).await;
    for (from, to, sequence, name) in [(&us, &eu, 2, "there"), (&eu, &us, 3, "back")] {
        let freeze = Freeze { to: to.node.config.cluster, allow_behind: false };
        from.call_until_primary(to, || HandoverCall::Freeze { epoch: from.lineage().head_id(), freeze, dry_run: false }).await;
        assert_ne!(from.role(), Role::Primary);
        request(&to.node, sequence, vec![make(name)]).await;
        for mirror in [from, &ap] {
            until_equal(&to.node, &mirror.node).await;
            assert_eq!(mirror.role(), Role::Mirror);
        }
    }
    assert!(us.lineage().0[1..].iter().all(|epoch| epoch.planned));
    for site in [us, eu, ap] {
        assert_eq!(["before", "there", "back"].map(|name| site.has(name)), [true; 3]);
        assert_eq!((site.losses(), site.took_snapshot.load(Ordering::SeqCst)), (vec![], false));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_21_a_target_that_lacks_a_block_voids_the_attempt_and_the_primary_thaws() {
    let [us, eu, _ap] = three_sites().await;
    let header = us.node.state.header().unwrap();
    let slice = NewSlice { chunk: 0, position: 0, id: SliceId(header.slot.id(header.next_slice)), size: 1, checksums: vec![7] };
    let commit = Op::CommitSlices { ino: Ino(header.slot.id(header.next_ino)), slices: vec![slice], clear_set_id: false };
    request(&us.node, 1, vec![make("uncopied"), Op::AllocSlices { count: 1 }, commit]).await;
    // The operator's call would see that nobody copies. This is a write that came between its look and the freeze.
    let freeze = Freeze { to: eu.node.config.cluster, allow_behind: false };
    us.node.propose_shared(SharedBody::Control(Control::Freeze(freeze))).await.unwrap();
    until("the decision", || us.role() != Role::Frozen).await;
    assert_eq!((us.role(), eu.role()), (Role::Primary, Role::Mirror));
    assert_eq!(eu.node.state.read(local::decisions).unwrap().voided, Some(header.lineage.head_id()));
    request(&us.node, 4, vec![make("after")]).await;
    until_equal(&us.node, &eu.node).await;
    assert!(eu.has("after"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_25_a_mirror_behind_the_new_primary_takes_a_snapshot_only_if_the_log_is_trimmed() {
    for is_trimmed in [false, true] {
        let [us, eu, ap] = three_sites().await;
        ap.cut_off(true);
        request(&us.node, 1, vec![make("kept")]).await;
        until_equal(&us.node, &eu.node).await;
        us.cut_off(true);
        eu.promote().await;
        if is_trimmed {
            eu.trim().await;
        }
        ap.cut_off(false);
        until_equal(&eu.node, &ap.node).await;
        request(&eu.node, 2, vec![make("after")]).await;
        until("the mirror to follow", || ap.has("kept") && ap.has("after")).await;
        assert_eq!(ap.took_snapshot.load(Ordering::SeqCst), is_trimmed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_22_a_mirror_ahead_of_the_new_primary_records_its_tail_and_takes_a_snapshot_only_if_it_cannot_rewind() {
    for is_trimmed in [false, true] {
        let [us, eu, ap] = three_sites().await;
        eu.cut_off(true);
        request(&us.node, 1, vec![make("lost")]).await;
        until_equal(&us.node, &ap.node).await;
        us.cut_off(true);
        if is_trimmed {
            ap.trim().await;
        }
        eu.promote().await;
        eu.cut_off(false);
        until_equal(&eu.node, &ap.node).await;
        assert_eq!((ap.has("lost"), ap.took_snapshot.load(Ordering::SeqCst)), (false, is_trimmed));
        let records = ap.losses();
        let is_named = records.iter().any(|record| matches!(record, LossRecord::Operation(op) if op.sequence == Sequence(1)));
        let is_counted = records.iter().any(|record| matches!(record, LossRecord::Tail(tail) if tail.read_after > tail.after));
        assert_eq!((is_named, is_counted), (!is_trimmed, is_trimmed), "{records:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_20_a_revocation_that_came_by_a_snapshot_is_repeated_at_a_new_primary_that_lacks_it() {
    let [us, eu, ap] = three_sites().await;
    let (revoked, kept) = (TokenId([1; 8]), TokenId([2; 8]));
    for id in [revoked, kept] {
        let (name, subdir) = (String::new(), "/".into());
        let token = Token { id, hash: [0; 32], name, grant: Grant::ALL, subdir, from: vec![], expires: None };
        us.node.propose_shared(SharedBody::Control(Control::AddToken(token))).await.unwrap();
    }
    for mirror in [&eu, &ap] {
        until_equal(&us.node, &mirror.node).await;
        mirror.cut_off(true);
    }
    us.node.propose_shared(SharedBody::Control(Control::RevokeToken { id: revoked })).await.unwrap();
    request(&us.node, 1, vec![make("lost")]).await;
    us.trim().await;
    ap.cut_off(false);
    until_equal(&us.node, &ap.node).await;
    assert!(ap.took_snapshot.load(Ordering::SeqCst));

    us.cut_off(true);
    eu.promote().await;
    let tokens = |site: &Site| site.node.state.read(farshore_meta::tokens).unwrap().iter().map(|it| it.id).collect::<Vec<_>>();
    assert_eq!(tokens(&eu), [revoked, kept]);
    eu.cut_off(false);
    until("the revocation to be repeated", || tokens(&eu) == [kept]).await;
    until_equal(&eu.node, &ap.node).await;
    assert_eq!((ap.has("lost"), tokens(&ap)), (false, vec![kept]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_22_a_mirror_that_is_behind_another_one_refuses_its_promotion_unless_it_is_forced() {
    let [us, eu, ap] = three_sites().await;
    eu.cut_off(true);
    request(&us.node, 1, vec![make("lost")]).await;
    until_equal(&us.node, &ap.node).await;
    us.cut_off(true);
    eu.cut_off(false);
    let order = Failover { at: At::Metadata, above: eu.lineage().rank() };
    for _ in 0..2 {
        eu.assert_refuses(HandoverCall::Promote(order), "it is behind ap").await;
        assert_eq!((eu.role(), eu.lineage().rank()), (Role::Mirror, order.above));
    }
    assert_eq!(eu.answer(HandoverCall::ForcePromote(order)).await, AdminAnswer::Done);
    let promoted = eu.lineage();
    for repeated in [HandoverCall::Promote(order), HandoverCall::ForcePromote(order)] {
        assert_eq!(eu.answer(repeated).await, AdminAnswer::Done);
    }
    assert_eq!((eu.role(), eu.lineage(), eu.has("lost")), (Role::Primary, promoted, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_22_a_fenced_cluster_refuses_its_promotion_unless_it_is_forced_and_a_primary_is_never_rewound() {
    let [us, eu, ap] = three_sites().await;
    ap.cut_off(true);
    us.cut_off(true);
    request(&us.node, 1, vec![make("own")]).await;
    eu.promote().await;
    us.cut_off(false);
    until("the old primary to be fenced", || us.role() == Role::Fenced).await;
    let order = Failover { at: At::Metadata, above: eu.lineage().rank() };
    eu.assert_refuses(HandoverCall::ForcePromote(Failover { at: At::Data, ..order }), "it is the primary").await;
    us.assert_refuses(HandoverCall::Promote(order), "it is fenced").await;
    assert_eq!(us.role(), Role::Fenced);
    assert_eq!(us.answer(HandoverCall::ForcePromote(order)).await, AdminAnswer::Done);
    assert_eq!((us.role(), us.has("own")), (Role::Primary, true));
}
