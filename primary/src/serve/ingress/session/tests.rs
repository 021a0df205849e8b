//! Tests whole streams on a node without consensus.

use super::*;
use crate::fake;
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
        let hello = Hello { header, session, kind, info: encode(&info), ..Hello::default() };
        let ((frames, input), (output, mut sent)) = (mpsc::channel(4), mpsc::channel(4));
        for frame in [In::Hello(hello), In::Renew(v1::Renew { wants_answer: true, ..Default::default() })] {
            frames.try_send(ClientFrame { frame: Some(frame) }).unwrap();
        }
        drop(frames);
        serve(&Arc::new(node), Caller::LOCAL, input, output).await;
        let sent: Vec<Out> = std::iter::from_fn(|| sent.try_recv().ok()?.frame).collect();
        assert!(matches!(sent[0], Out::Welcome(_)), "{sent:?}");
        assert_eq!(sent.contains(&Out::Renewed(v1::Renewed {})), is_answered, "{sent:?}");
    }
}
