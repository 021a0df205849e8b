//! What each option copies and deletes.

use crate::support::{Planted, Tree, next_second, run};
use farshore_treesync::{Content, Counts, Options, PART_BYTES, Replace, Rule};
use futures::{StreamExt, TryStreamExt};
use std::fs;
use std::num::NonZero;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::{Duration, Instant, UNIX_EPOCH};

type Set = fn(&mut Options);

const SOURCE: &str = "a-size=ss b-newer=s c-older=ss d-same=x e-differs=s f-new=s";
const DESTINATION: &str = "a-size=d b-newer=d c-older=d d-same=x e-differs=d g-extra=d";

fn contents(tree: &Tree) -> String {
    tree.words()
        .split_whitespace()
        .map(|word| format!("{}{}", &word[..1], word.split_once('=').unwrap().1))
        .collect::<Vec<_>>()
        .join(" ")
}

#[tokio::test]
async fn each_flag_chooses_its_files_and_a_dry_run_predicts_them() {
    const ALL: &str = "ass bs css dx es fs";
    let cases: [(Set, &str, &str); 17] = [
        (|_| {}, ALL, "ass bs css dx es fs gd"),
        (|it| it.replace = Replace::IfSizeDiffers, ALL, "ass bd css dx ed fs gd"),
        (|it| it.replace = Replace::IfNewer, ALL, "ass bs cd dx ed fs gd"),
        (|it| it.replace = Replace::Always, ALL, "ass bs css dx es fs gd"),
        (|it| it.replace = Replace::Never, ALL, "ad bd cd dx ed fs gd"),
        (|it| it.existing = true, ALL, "ass bs css dx es gd"),
        (|it| it.check_all = true, ALL, "ass bs css dx es fs gd"),
        (|it| (it.check_all, it.replace) = (true, Replace::IfNewer), ALL, "ass bs cd dx es fs gd"),
        (|it| it.delete_dst = true, ALL, "ass bs css dx es fs"),
        (|it| it.delete_src = true, "ass bs css es fs", "ass bs css dx es fs gd"),
        (|it| (it.delete_src, it.replace) = (true, Replace::IfSizeDiffers), "ass bs css es fs", "ass bs css dx es fs gd"),
        (|it| (it.delete_src, it.check_all) = (true, true), "ass bs css es fs", "ass bs css dx es fs gd"),
        (|it| it.delete_src_after = true, "", "ass bs css dx es fs gd"),
        (|it| (it.limit, it.delete_dst) = (Some(2), true), ALL, "ass bs cd dx ed gd"),
        (|it| (it.selection.start, it.selection.end) = (b"c-older".into(), Some(b"f-new".into())), ALL, "ad bd css dx es fs gd"),
        (|it| (it.selection.sizes, it.delete_dst) = (0..=1, true), ALL, "ad bs cd dx es fs"),
        (|it| it.selection.times = 0..=999, ALL, "ad bd css dx ed gd"),
    ];
    for (number, (set, left, copied)) in cases.into_iter().enumerate() {
        let (source, destination) = (Tree::of(SOURCE), Tree::of(DESTINATION));
        for (name, seconds) in [("a-size", 1000), ("b-newer", 1001), ("c-older", 999), ("d-same", 1000), ("e-differs", 1000)] {
            destination.touch(name, 1000);
            source.touch(name, seconds);
        }
        let dry = |it: &mut Options| {
            set(it);
            it.dry = true;
        };
        let predicted = run(source.store(), destination.store(), dry).await.done();
        assert_eq!((source.words().as_str(), destination.words().as_str()), (SOURCE, DESTINATION), "{number}");
        let counts = run(source.store(), destination.store(), set).await.done();
        assert_eq!((contents(&source).as_str(), contents(&destination).as_str()), (left, copied), "{number}");
        assert_eq!(Counts { checked: counts.checked, ..predicted }, counts, "{number}");
    }
}

#[tokio::test]
async fn within_one_second_update_copies_a_later_change_and_keeps_a_later_copy() {
    let (source, destination) = (Tree::of("changed=s earlier=ss grown=ss"), Tree::of("changed=d earlier=d grown=d"));
    for (name, millis) in [("changed", 600), ("earlier", 400), ("grown", 600)] {
        for (tree, millis) in [(&source, millis), (&destination, 500)] {
            fs::File::open(tree.path(name)).unwrap().set_modified(UNIX_EPOCH + Duration::from_millis(millis)).unwrap();
        }
    }
    run(source.store(), destination.store(), |it| it.replace = Replace::IfNewer).await.done();
    assert_eq!(destination.words(), "changed=s earlier=d grown=ss");
}

#[tokio::test]
async fn an_equal_file_is_compared_once_and_a_change_that_keeps_size_and_time_is_copied() {
    let source = Tree::of("link>v1 other=x same=x v1/f=1 v2/f=2");
    let destination = Tree::of("link/f=1 other=x same=x v1/f=1 v2/f=2");
    ["link/f", "same", "v1/f", "v2/f"].into_iter().for_each(|name| destination.touch(name, 1000));
    ["other", "same", "v1/f", "v2/f"].into_iter().for_each(|name| source.touch(name, 1000));
    next_second().await;
    for checked in [5, 0] {
        let counts = run(source.store(), destination.store(), |_| {}).await.done();
        assert_eq!((counts.checked, counts.copied), (checked, 0));
    }
    fs::write(source.path("same"), "y").unwrap();
    source.touch("same", 1000);
    fs::remove_file(source.path("link")).and_then(|()| std::os::unix::fs::symlink("v2", source.path("link"))).unwrap();
    assert_eq!(run(source.store(), destination.store(), |_| {}).await.done().checked, 2);
    assert_eq!(destination.words(), "link/f=2 other=x same=y v1/f=1 v2/f=2");
}

#[tokio::test]
async fn what_is_excluded_is_neither_copied_nor_deleted() {
    let (source, destination) = (Tree::of("a.log=s b=s cache/c=s"), Tree::of("cache/d=d old=d old.log=d"));
    let rules = ["*.log", "cache/"].map(|text| Rule::Exclude(text.parse().unwrap())).to_vec();
    run(source.store(), destination.store(), |it| (it.selection.rules, it.delete_dst) = (rules, true)).await.done();
    assert_eq!(destination.words(), "b=s cache/d=d old.log=d");
}

#[tokio::test]
async fn empty_directories_are_made_and_deleted_only_with_dirs() {
    let (source, destination) = (Tree::of("a/f=s empty/below/"), Tree::of("old/deep/f=d"));
    run(source.store(), destination.below("missing"), |it| it.dry = true).await.done();
    run(source.store(), destination.store(), |it| it.delete_dst = true).await.done();
    assert_eq!(destination.words(), "a/f=s old/deep/");
    run(source.store(), destination.store(), |it| (it.delete_dst, it.dirs) = (true, true)).await.done();
    assert_eq!(destination.words(), "a/f=s empty/below/");
    run(source.store(), destination.store(), |it| (it.delete_src, it.dirs) = (true, true)).await.done();
    assert_eq!((source.words().as_str(), destination.words().as_str()), ("", "a/f=s empty/below/"));
}

#[tokio::test]
async fn a_file_and_a_directory_replace_each_other_only_with_delete_dst() {
    let (source, destination) = (Tree::of("a-b=s a=s b/c=s"), Tree::of("a/deep/x=d b=d"));
    let outcome = run(source.store(), destination.store(), |_| {}).await;
    assert!(outcome.counts.failed == 2 && outcome.failures.contains("--delete-dst"), "{}", outcome.failures);
    assert_eq!(destination.words(), "a-b=s a/deep/x=d b=d");
    run(source.store(), destination.store(), |it| it.delete_dst = true).await.done();
    assert_eq!(destination.words(), source.words());
}

#[tokio::test]
async fn times_are_always_copied_and_modes_with_perms() {
    let (source, destination) = (Tree::of("d/new=s replaced=ss same=s"), Tree::of("replaced=d same=s"));
    let chmod = |tree: &Tree, name, mode| fs::set_permissions(tree.path(name), fs::Permissions::from_mode(mode)).unwrap();
    let modes = |names: [&str; 2]| names.map(|name| fs::metadata(destination.path(name)).unwrap().mode() & 0o7777);
    for (name, mode) in [("d", 0o750), ("d/new", 0o700), ("replaced", 0o755), ("same", 0o640)] {
        chmod(&source, name, mode);
        source.touch(name, 1000);
    }
    chmod(&destination, "replaced", 0o600);
    run(source.store(), destination.store(), |_| {}).await.done();
    assert_eq!((modes(["replaced", "d/new"])[0], modes(["replaced", "d/new"])[1] & 0o111), (0o600, 0));
    assert_eq!(fs::metadata(destination.path("d/new")).unwrap().mtime(), 1000);
    let counts = run(source.store(), destination.store(), |it| (it.perms, it.dirs) = (true, true)).await.done();
    assert_eq!((counts.copied, modes(["d", "d/new"]), modes(["replaced", "same"])), (0, [0o750, 0o700], [0o755, 0o640]));
    assert_eq!(fs::metadata(destination.path("d")).unwrap().mtime(), 1000);
}

#[tokio::test]
async fn law_36_without_perms_a_new_copy_allows_no_more_than_its_source() {
    const MODES: [(&str, u32); 5] = [("", 0o700), ("a", 0o700), ("a/b", 0o700), ("a/b/file", 0o600), ("a/fixed", 0o400)];
    for (dirs, old) in [(false, ""), (true, ""), (false, "new/a=in-the-way"), (true, "new/a=in-the-way")] {
        let (source, destination) = (Tree::of("a/b/file=s a/fixed=s"), Tree::of(old));
        MODES.iter().for_each(|(name, mode)| fs::set_permissions(source.path(name), fs::Permissions::from_mode(*mode)).unwrap());
        run(source.store(), destination.below("new"), |it| (it.dirs, it.delete_dst) = (dirs, true)).await.done();
        let modes = MODES.map(|(name, _)| (name, fs::metadata(destination.path("new").join(name)).unwrap().mode() & 0o7777));
        let new = usize::from(!old.is_empty());
        assert_eq!(modes[new..], MODES[new..], "{dirs} {old}");
    }
}

#[tokio::test]
async fn a_sync_back_takes_no_bit_that_the_first_one_has_left_out() {
    let (first, second, modes) = (Tree::of("d/program=s"), Tree::of(""), [("", 0o755), ("d", 0o2775), ("d/program", 0o775)]);
    modes.into_iter().for_each(|(name, mode)| first.chmod(name, mode));
    second.chmod("", 0o755);
    run(first.store(), second.store(), |_| {}).await.done();
    run(second.store(), first.store(), |_| {}).await.done();
    assert_eq!(modes.map(|(name, _)| (name, fs::metadata(first.path(name)).unwrap().mode() & 0o7777)), modes);
}

#[tokio::test]
async fn law_36_without_perms_a_copy_that_exists_is_closed_with_its_source() {
    const ALL: &str = "d/f=s replaced=s same=s shared/f=s";
    const NAMES: [&str; 7] = ["", "d", "d/f", "replaced", "same", "shared", "shared/f"];
    let (source, destination) = (Tree::of(&ALL.replace("replaced=s", "replaced=ss")), Tree::of(ALL));
    let chmod = |tree: &Tree, modes: [u32; 7]| NAMES.into_iter().zip(modes).for_each(|(name, mode)| tree.chmod(name, mode));
    let modes = || NAMES.map(|name| fs::metadata(destination.path(name)).unwrap().mode() & 0o7777);
    let open = [0o755, 0o2755, 0o644, 0o644, 0o604, 0o1777, 0o644];
    chmod(&source, [0o755, 0o750, 0o644, 0o440, 0o640, 0o700, 0o644]);
    chmod(&destination, open);
    let predicted = run(source.store(), destination.store(), |it| it.dry = true).await.done();
    assert_eq!(modes(), open);
    assert_eq!(run(source.store(), destination.store(), |_| {}).await.done().updated, predicted.updated);
    assert_eq!(modes(), [0o755, 0o2750, 0o644, 0o640, 0o600, 0o1777, 0o600]);

    source.chmod("", 0o700);
    fs::write(source.path("new"), "s").unwrap();
    run(source.store(), destination.store(), |_| {}).await.done();
    assert_eq!(modes(), [0o755, 0o2700, 0o644, 0o600, 0o600, 0o1777, 0o600]);
    assert_eq!(fs::metadata(destination.path("new")).unwrap().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn law_36_perms_keeps_the_modes_of_all_directories_and_of_the_top() {
    const MODES: [(&str, u32); 3] = [("", 0o710), ("team", 0o700), ("team/deep", 0o550)];
    for dirs in [false, true] {
        let (source, destination) = (Tree::of("team/deep/file=s"), Tree::of(""));
        MODES.iter().for_each(|(name, mode)| fs::set_permissions(source.path(name), fs::Permissions::from_mode(*mode)).unwrap());
        run(source.store(), destination.below("new"), |it| (it.perms, it.dirs) = (true, dirs)).await.done();
        let mode = |name| fs::metadata(destination.path("new").join(name)).unwrap().mode() & 0o7777;
        assert_eq!(MODES.map(|(name, _)| (name, mode(name))), MODES, "{dirs}");

        // Root could write into a closed directory, so the test looks at the mode during the copy.
        fs::write(source.path("team/deep/file"), "longer").unwrap();
        let deep = destination.path("new/team/deep");
        let watched = Planted::content(destination.below("new"), move |content| {
            assert_eq!(fs::metadata(&deep).unwrap().mode() & 0o777, 0o750);
            content
        });
        assert_eq!(run(source.store(), watched, |it| (it.perms, it.dirs) = (true, dirs)).await.done().copied, 1);
        assert_eq!(MODES.map(|(name, _)| (name, mode(name))), MODES, "{dirs}");
    }
}

#[tokio::test]
async fn links_are_followed_or_with_links_copied() {
    let source = Tree::of("d/f=s d/up>.. file>d/f tree>d unmounted>nowhere");
    let destination = Tree::of("unmounted/kept=d");
    let counts = run(source.store(), destination.store(), |it| it.delete_dst = true).await.done();
    assert_eq!((destination.words().as_str(), counts.skipped), ("d/f=s file=s tree/f=s unmounted/kept=d", 3));
    let destination = Tree::of("file>d/g tree=d");
    run(source.store(), destination.store(), |it| it.links = true).await.done();
    assert_eq!(destination.words(), source.words());
    assert_eq!(run(source.store(), destination.store(), |it| it.links = true).await.done().copied, 0);
}

#[tokio::test]
async fn check_new_finds_a_damaged_copy_and_max_failure_ends_the_sync() {
    let (source, destination) = (Tree::of("a=s b=s c=s d=s"), Tree::of(""));
    let damaging = Planted::content(destination.store(), |Content { size, parts }| {
        let damage = |mut part: farshore_treesync::Part| {
            part.data = vec![b'?'; part.data.len()].into();
            part
        };
        Content { size, parts: parts.map_ok(damage).boxed() }
    });
    let set = |it: &mut Options| {
        (it.check_new, it.delete_src_after, it.max_failure, it.threads) = (true, true, Some(1), NonZero::<u16>::MIN)
    };
    let outcome = run(source.store(), damaging, set).await;
    assert!(outcome.ended.unwrap_err().message.contains("--max-failure") && outcome.failures.contains("differs from its source"));
    assert_eq!((source.words().as_str(), destination.words().as_str()), ("a=s b=s c=s d=s", "a=? b=?"));
}

#[tokio::test]
async fn check_all_finds_one_byte_in_a_late_part_and_holes_stay() {
    let (source, destination) = (Tree::of("f="), Tree::of("f="));
    let open = |tree: &Tree| fs::File::options().write(true).open(tree.path("f")).unwrap();
    [&source, &destination].map(open).iter().for_each(|file| file.set_len(4 * PART_BYTES).unwrap());
    std::os::unix::fs::FileExt::write_all_at(&open(&source), b"x", 3 * PART_BYTES - 1).unwrap();
    let set = |it: &mut Options| (it.check_all, it.threads) = (true, NonZero::<u16>::MIN);
    assert_eq!(run(source.store(), destination.store(), set).await.done().copied, 1);
    assert!(fs::read(source.path("f")).unwrap() == fs::read(destination.path("f")).unwrap());
    assert!(fs::metadata(destination.path("f")).unwrap().blocks() * 512 < 2 * PART_BYTES);
}

/// A busy machine can only make the sync slower.
#[tokio::test]
async fn bwlimit_is_shared_by_all_threads() {
    let (source, destination, began) = (Tree::of(""), Tree::of(""), Instant::now());
    (0..10).for_each(|number| fs::write(source.path(&number.to_string()), [1; 100_000]).unwrap());
    run(source.store(), destination.store(), |it| it.bytes_per_second = NonZero::new(1_000_000)).await.done();
    assert!(began.elapsed() > Duration::from_millis(800));
}
