//! Tests whole streams on a node without consensus.

use super::*;
use crate::serve::promises::KEPT_US;
use crate::{Proposal, fake};
use farshore_types::zone::{PartOp, ZoneChange, ZoneId};
use farshore_types::{AnyOp, ClusterId, ExtendedOp, Ino, NewNode, Op, RenameMode};
use farshore_wire::admin::{AdminAnswer, AdminCall, MemberView};

#[tokio::test]
async fn law_11_only_a_leader_that_hears_a_majority_answers_a_renewal() {
    for is_answered in [true, false] {
        let (node, consensus) = fake::node(0);
        assert_eq!(node.admin(AdminCall::Format { volume: fake::volume() }).await, AdminAnswer::Done);
        *consensus.members.lock().unwrap() = vec![fake::voter(1), MemberView { answers: Some(is_answered), ..fake::voter(2) }];
        let info = SessionInfo { host: String::new(), mount: String::new(), options: String::new(), bucket: None };
        let header = Some(farshore_wire::header(&node.config.volume, 0));
        let (session, kind) = (vec![7; 16].into(), Kind::Worker.into());
        let hello =
            Hello { header, session, kind, info: encode(&info), machine: farshore_types::MACHINE_VERSION, ..Hello::default() };
        let ((frames, input), (output, mut sent)) = (mpsc::channel(4), mpsc::channel(4));
        for frame in [In::Hello(hello), In::Renew(v1::Renew { wants_answer: true, ..Default::default() })] {
            frames.try_send(ClientFrame { frame: Some(frame) }).unwrap();
        }
        drop(frames);
        serve(&Arc::new(node), Caller::LOCAL, input, output).await;
        let sent: Vec<Out> = std::iter::from_fn(|| sent.try_recv().ok()?.frame).collect();
        assert!(matches!(sent[0], Out::Welcome(_)), "{sent:?}");
        assert_eq!(sent.contains(&Out::Renewed(v1::Renewed::default())), is_answered, "{sent:?}");
    }
}

fn writer(node: &Node) -> Admitted {
    Admitted {
        session: SessionId([7; 16]),
        region: RegionId(0),
        scrubs: Default::default(),
        kind: Kind::Writer,
        principal: Principal { token: None, grant: Grant::ALL },
        actor: None,
        tenure: node.state.tenure().unwrap(),
        route: Route::default(),
        connection: 1,
        wake: Arc::default(),
    }
}

#[tokio::test]
async fn law_34_only_a_name_that_may_lead_anywhere_waits_for_a_mirror_before_its_commit() {
    let make = |name: &str, node| Op::Make { parent: Ino::ROOT, name: name.into(), node, mode: 0o755, uid: 0, gid: 0 };
    let (parent, mode) = (Ino::ROOT, RenameMode::Replace);
    let rename = |name: &str| Op::Rename { parent, name: name.into(), new_parent: parent, new_name: "new".into(), mode };
    let symlink = make("new", NewNode::Symlink("d".into()));
    for (op, waits) in [(make("new", NewNode::Directory), false), (rename("f"), false), (symlink, true), (rename("d"), true)] {
        let ((mut node, _), (requests, mut queued)) = (fake::node(0), mpsc::channel(1));
        node.ingress.requests = requests;
        fake::write(&node, fake::volume(), RegionId(0), 1).await;
        fake::ask(&node, 4, make("d", NewNode::Directory)).await;
        let (feed, mut parked) = (node.registry.open_feed(ClusterId(1), "eu"), requests::Parked::new());
        node.registry.grantor(|grantor, now| grantor.renew(feed, &[Ino::ROOT.0], now));
        let (client, node, requests) = (writer(&node), Arc::new(node), vec![v1::Request::new(1, &op.clone().into())]);
        handle(&node, &client, In::Requests(v1::Requests { acknowledged: 0, requests }), &mut parked).await.unwrap();
        let recall = node.registry.grantor(|grantor, _| grantor.next_recall(feed, &v1::Recall::default()));
        assert_eq!((!parked.is_empty(), recall.is_some()), (waits, waits), "{op:?}");
        node.registry.reached(feed, v1::Reached { applied: 0, recall: 1 });
        requests::pass_on(&node, &mut parked).await.unwrap();
        assert!(queued.try_recv().is_ok());
        let renewed = node.registry.grantor(|grantor, now| grantor.renew(feed, &[Ino::ROOT.0], now));
        assert_eq!(renewed.directories.is_empty(), waits, "no promise comes between the recall and the commit");
    }
}

#[tokio::test]
async fn law_29_the_first_junction_waits_for_the_promises_of_clients_and_mirrors() {
    for (holders, bucket) in [(vec![SessionId([8; 16])], RegionId(0)), (vec![], RegionId(1))] {
        let ((mut node, _), (requests, mut queued)) = (fake::node(0), mpsc::channel(1));
        node.ingress.requests = requests;
        fake::write(&node, fake::volume(), bucket, 1).await;
        node.consensus.propose(&Proposal::Holders { added: holders, removed: vec![] }).await.unwrap();
        node.propose_shared(SharedBody::Control(Control::Zone(ZoneChange::Add(ZoneId(1))))).await.unwrap();
        assert_eq!(node.state.header().unwrap().zone_count(), 2);
        let client = writer(&node);
        let attach = PartOp::Attach {
            parent: Ino::ROOT,
            name: b"top".to_vec(),
            top: Ino(9),
            zone: farshore_types::zone::ZoneId(1),
            uid: 0,
        };
        let requests = vec![v1::Request::new(1, &AnyOp::Extended(ExtendedOp::Part(attach)))];
        let (expiry, node) = (node.host.boot_us() + KEPT_US, Arc::new(node));
        let mut parked = requests::Parked::new();
        handle(&node, &client, In::Requests(v1::Requests { acknowledged: 0, requests }), &mut parked).await.unwrap();
        while !parked.is_empty() && node.host.boot_us() < expiry + 60 * KEPT_US {
            node.host.sleep(Duration::from_millis(10)).await;
            requests::pass_on(&node, &mut parked).await.unwrap();
        }
        assert!(queued.try_recv().is_ok() && node.host.boot_us() >= expiry);
        assert_eq!(node.junction_delay(client.tenure.rank), Ok(Duration::ZERO), "later junctions do not wait");
    }
}
