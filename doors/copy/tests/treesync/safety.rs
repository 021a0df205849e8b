//! What a sync must never destroy, and where it must never write.

use crate::support::{Planted, Served, Tree, run};
use farshore_treesync::{Content, Directory, Error, ErrorKind, Listing, Options, PART_BYTES, Rule};
use futures::{StreamExt, stream};
use std::fs;
use std::num::NonZero;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

fn deleting(options: &mut Options) {
    (options.delete_dst, options.delete_src) = (true, true);
}

fn failing_after(entries: usize, kind: ErrorKind) -> impl Fn(Listing) -> Listing {
    move |listing| listing.take(entries).chain(stream::iter([Err(Error::new(kind, "planted"))])).boxed()
}

#[tokio::test]
async fn a_listing_that_fails_at_any_point_deletes_nothing() {
    const SOURCE: &str = "b=x d=x f=x";
    const DESTINATION: &str = "a=d b=x c=d d=x f=x g=d";
    let (source, destination) = (Tree::of(SOURCE), Tree::of(DESTINATION));
    for (entries, kind) in (0..7).flat_map(|entries| [(entries, ErrorKind::General), (entries, ErrorKind::Entry)]) {
        let broken = |tree: &Tree| Planted::listing(tree.store(), failing_after(entries, kind));
        for (from, to) in [(broken(&source), destination.store()), (source.store(), broken(&destination))] {
            assert!(run(from, to, deleting).await.ended.is_err());
            assert_eq!((source.words().as_str(), destination.words().as_str()), (SOURCE, DESTINATION));
        }
    }
    let unordered = Planted::listing(source.store(), |listing| {
        stream::once(listing.collect::<Vec<_>>()).flat_map(|all| stream::iter(all.into_iter().rev())).boxed()
    });
    assert!(run(unordered, destination.store(), deleting).await.ended.unwrap_err().message.contains("out of order"));
    assert!(run(source.below("missing"), destination.store(), deleting).await.ended.is_err());
    assert_eq!(destination.words(), DESTINATION);
    run(source.store(), destination.store(), deleting).await.done();
    assert_eq!((source.words().as_str(), destination.words().as_str()), ("", SOURCE));
}

#[tokio::test]
async fn an_empty_source_deletes_nothing_unless_that_is_allowed() {
    let (served, bare, destination) = (Served::start().await, Tree::of("lost+found/"), Tree::of("a=d b=d c=d"));
    for source in [served.store("mistyped").await, bare.store()] {
        for (dry, limit) in [(false, None), (true, None), (false, Some(1))] {
            let outcome =
                run(source.clone(), destination.store(), |it| (it.delete_dst, it.dry, it.limit) = (true, dry, limit)).await;
            assert!(outcome.ended.unwrap_err().message.contains("--allow-empty-source"));
            assert_eq!((destination.words().as_str(), outcome.counts.deleted_dst), ("a=d b=d c=d", 0));
        }
    }
    let late = Tree::of("z=s");
    run(late.store(), destination.store(), |it| (it.delete_dst, it.limit) = (true, Some(1))).await.done();
    assert_eq!(destination.words(), "b=d c=d");
    for allows in [true, false] {
        run(bare.store(), destination.store(), |it| (it.delete_dst, it.allow_empty_source) = (true, allows)).await.done();
        assert_eq!(destination.words(), "");
    }
}

#[tokio::test]
async fn a_directory_that_is_renamed_during_the_listing_keeps_its_copy_and_the_rest_is_copied() {
    let (source, destination) = (Tree::of("m/f=x z=s"), Tree::of("m/f=x"));
    let (from, to) = (source.path("m"), source.path("a"));
    let renaming = Planted::listing(source.store(), move |listing| {
        let (from, to) = (from.clone(), to.clone());
        listing.inspect(move |_| drop(fs::rename(&from, &to))).boxed()
    });
    let outcome = run(renaming, destination.store(), |it| it.delete_dst = true).await;
    assert!(outcome.ended.unwrap_err().message.contains("nothing was deleted") && outcome.failures.contains("cannot list"));
    assert_eq!(destination.words(), "m/f=x z=s");
}

#[tokio::test]
async fn keys_lead_nowhere_outside_the_destination() {
    let (served, tree) = (Served::start().await, Tree::of("top/in/ top/x=kept"));
    let absolute = tree.path("absolute").display().to_string();
    let wrong = ["../x", "a/../../x", "./x", "..", "a//b", "slash/", &absolute];
    for key in wrong.into_iter().chain(["good/..x"]) {
        served.objects().await.put(&format!("from/{key}"), "s".into()).await.unwrap();
    }
    let outcome = run(served.store("from").await, tree.below("top/in"), |it| it.delete_dst = true).await;
    assert_eq!((outcome.counts.failed, tree.words().as_str()), (7, "top/in/good/..x=s top/x=kept"), "{}", outcome.failures);
    let outcome = run(served.store("from").await, served.store("to").await, |_| {}).await;
    assert_eq!((outcome.counts.failed, outcome.counts.copied), (4, 4), "{}", outcome.failures);
}

#[tokio::test]
async fn links_in_the_destination_lead_nowhere() {
    let source = Tree::of("directory/deep/new=s directory/x=s file=s");
    let tree = Tree::of("in/directory>../out in/file>../out/x in/other>../out out/x=kept");
    let outcome = run(source.store(), tree.below("in"), |it| (it.perms, it.dirs) = (true, true)).await;
    assert_eq!((outcome.counts.failed, tree.words().as_str()), (4, "in/directory>../out in/file=s in/other>../out out/x=kept"));
    run(source.store(), tree.below("in"), |it| it.delete_dst = true).await.done();
    assert_eq!(tree.words(), "in/directory/deep/new=s in/directory/x=s in/file=s out/x=kept");
}

#[tokio::test]
async fn law_36_no_link_leads_out_of_the_source_even_if_it_appears_after_the_listing() {
    let tree = Tree::of("in/around>../in/f in/chain>file in/f=s in/file>../out/f in/tree>../out out/f=private");
    symlink(tree.path("in/f"), tree.path("in/absolute")).unwrap();
    let destination = Tree::of("tree/kept=d");
    let outcome = run(tree.below("in"), destination.store(), |it| it.delete_dst = true).await;
    assert_eq!(outcome.failures.matches("leads out of the source").count(), 3, "{}", outcome.failures);
    assert_eq!(destination.words(), "absolute=s around=s f=s tree/kept=d");

    let (tree, destination) = (Tree::of("in/f=s link>../out/f out/f=private"), Tree::of(""));
    let (link, file) = (tree.path("link"), tree.path("in/f"));
    let exchanging = Planted::listing(tree.below("in"), move |listing| {
        let (link, file) = (link.clone(), file.clone());
        listing.inspect(move |_| fs::rename(&link, &file).unwrap()).boxed()
    });
    assert_eq!((run(exchanging, destination.store(), |_| {}).await.counts.failed, destination.words().as_str()), (1, ""));
}

#[tokio::test]
async fn law_36_no_link_leads_to_what_is_private_or_excluded() {
    let source = Tree::of(
        "cached>data/cache/f data/cache/f=c data/f=s home/a/f=p home/b/own>../a/f home/inside>a/f leak>home/a/f through>home/a via>data",
    );
    ["home", "home/a"].into_iter().for_each(|name| source.chmod(name, 0o700));
    source.chmod("", 0o755);
    for perms in [false, true] {
        let (destination, rules) = (Tree::of(""), vec![Rule::Exclude("/data/cache/".parse().unwrap())]);
        let outcome = run(source.store(), destination.store(), |it| (it.selection.rules, it.perms) = (rules, perms)).await;
        let refused = Vec::from_iter(outcome.failures.lines().map(|line| line.split_once(" leads by a link").unwrap().0));
        assert_eq!(refused, ["cached", "leak", "through", "via/cache"]);
        assert_eq!(destination.words(), "data/f=s home/a/f=p home/b/own=p home/inside=p via/f=s");
    }
}

#[tokio::test]
async fn law_37_a_source_stays_whose_change_after_its_copy_has_kept_the_size_and_the_time() {
    let (source, destination) = (Tree::of("changed=1 linked=s"), Tree::of(""));
    fs::hard_link(source.path("linked"), source.path("twin")).unwrap();
    fs::write(source.path("z"), "last").unwrap();
    source.touch("changed", 1000);
    let changed = source.path("changed");
    let changing = Planted::content(destination.store(), move |content| {
        if content.size > 1 {
            // The ctime may count in ticks.
            std::thread::sleep(Duration::from_millis(20));
            fs::write(&changed, "2").unwrap();
            fs::File::open(&changed).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(1000)).unwrap();
        }
        content
    });
    let outcome = run(source.store(), changing, |it| (it.delete_src_after, it.threads) = (true, NonZero::<u16>::MIN)).await;
    assert_eq!((source.words().as_str(), outcome.counts.failed), ("changed=2", 1), "{}", outcome.failures);
}

#[tokio::test]
async fn a_source_is_not_deleted_as_its_own_copy_or_behind_a_link() {
    const ALL: &str = "a/f=x alias>a from/link>../a";
    let tree = Tree::of(ALL);
    let disguised = Planted::listing(tree.below("a"), |listing| listing);
    for destination in [tree.below("a"), tree.below("alias"), tree.below("alias/new"), tree.store(), disguised] {
        assert_eq!(run(tree.below("a"), destination, deleting).await.ended.unwrap_err().kind, ErrorKind::Usage);
    }
    let following = Arc::new(Directory::with_unsafe_links(&tree.path("from")).unwrap());
    let outcome = run(following, Tree::of("link/f=x").store(), |it| it.delete_src_after = true).await;
    assert!(outcome.failures.contains("behind a symbolic link"), "{}", outcome.failures);
    assert_eq!(tree.words(), ALL);
}

#[tokio::test]
async fn a_file_that_changes_is_not_published_half_and_stays_in_the_source() {
    let (source, destination) = (Tree::of("small=s"), Tree::of("large=d"));
    fs::write(source.path("large"), vec![1; 3 * PART_BYTES as usize]).unwrap();
    let (large, small) = (source.path("large"), source.path("small"));
    let changing = Planted::content(destination.store(), move |Content { size, parts }| {
        let changed = (size > 0).then(|| if size > 1 { large.clone() } else { small.clone() });
        Content { size, parts: parts.inspect(move |_| changed.iter().for_each(|path| fs::write(path, "later").unwrap())).boxed() }
    });
    let outcome = run(source.store(), changing, |it| (it.delete_src_after, it.threads) = (true, NonZero::<u16>::MIN)).await;
    assert!(
        outcome.failures.contains("while it was read") && outcome.failures.contains("stays in the source"),
        "{}",
        outcome.failures
    );
    assert_eq!((source.words().as_str(), destination.words().as_str()), ("large=later small=later", "large=d small=s"));
}

#[tokio::test]
async fn law_38_a_source_stays_if_the_destination_has_undone_its_copy() {
    let (source, destination) = (Tree::of("gone=s kept=s other=s"), Tree::of(""));
    source.touch("other", 0);
    let (gone, other) = (destination.path("gone"), destination.path("other"));
    let undoing = Planted::undoing(destination.store(), move || {
        let _ = fs::remove_file(&gone);
        fs::write(&other, "d").unwrap();
        fs::File::open(&other).unwrap().set_modified(UNIX_EPOCH).unwrap();
    });
    let outcome = run(source.store(), undoing, |it| it.delete_src_after = true).await;
    assert_eq!(outcome.failures.matches("the destination does not have its content").count(), 2, "{}", outcome.failures);
    assert_eq!((source.words().as_str(), destination.words().as_str()), ("gone=s other=s", "kept=s other=d"));
}
