//! A file that is overwritten from its beginning is truncated in the journal.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_truncation_hides_committed_and_kept_data_at_every_stage_of_its_commit() {
    let world = World::start().await;
    let (volume, other) = (keeping(&world, held_timers()).await, world.client("us-east").await);
    let file = unpack(&other, ROOT, "a", b"committed").await;
    let reader = open(&volume, "a").await;
    let shows = async |expected: &[u8]| {
        let at_once = volume.read_now(&reader, 0, 99, &mut Default::default()).map(|data| data.to_vec());
        assert!(at_once.as_ref().is_none_or(|data| data == expected), "{at_once:?}");
        assert_eq!(volume.read(&reader, 0, 99).await.unwrap(), expected);
    };
    shows(b"committed").await;
    overwrite(&volume, file, 1, b"kept back, too").await.unwrap();
    assert_eq!(volume.truncate(file, 0).await.unwrap().size, 0);
    shows(b"").await;
    overwrite(&volume, file, 2, b"new").await.unwrap();
    shows(b"\0\0new").await;
    assert_eq!((volume.kept_back().changes, committed(&world, ROOT)[0].attr.size), (3, 9));
    let shown = volume.getattr(file).await.unwrap();
    volume.commit_kept().await.unwrap();
    shows(b"\0\0new").await;
    assert_eq!(committed(&world, ROOT)[0].attr, Attr { version: LogIndex(0), ..shown });
    assert_eq!(read_all(&other, "a").await, b"\0\0new");
}

#[tokio::test(flavor = "multi_thread")]
async fn law_38_a_truncation_is_adopted_exported_or_listed_and_never_applied_over_newer_data() {
    for has_conflict in [false, true] {
        let world = World::start().await;
        let volume = keeping(&world, held_timers()).await;
        let file = unpack(&volume, ROOT, "a", b"committed").await;
        volume.commit_kept().await.unwrap();
        replace(&volume, file, b"a longer one").await;
        replace(&volume, file, b"last").await;
        let left = crash(&world, volume);
        let [exported] =
            farshore_client::internal::export_staged(&left, &world.path("out"), None).unwrap().files.try_into().unwrap();
        assert_eq!(std::fs::read(exported.file).unwrap(), b"last");
        let other = world.client("us-east").await;
        if has_conflict {
            replace(&other, file, b"theirs").await;
        }
        let conflicts = other.upload_journals(&left).await.unwrap().conflicts;
        assert_eq!(read_all(&other, "a").await, if has_conflict { &b"theirs"[..] } else { b"last" });
        assert_eq!(conflicts.len(), usize::from(has_conflict));
        for directory in conflicts {
            assert_eq!(content(&other, &format!("{directory}/{file}-a")).await, b"last");
            let list = String::from_utf8(content(&other, &format!("{directory}/not-applied.txt")).await).unwrap();
            assert_eq!(list.matches("\ttruncate\t/a\n").count(), 2, "{list}");
        }
    }
}
