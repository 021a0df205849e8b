//! What a tree of small files costs in entries and in requests to the bucket (decisions 0141 and 0142). The timers are held, so a slow
//! machine gets the same counts. This server makes one entry of each frame.

use super::*;
use farshore_meta::kv::{KvRead, Space};

const DIRECTORIES: u64 = 100;
const EACH: u64 = 100;
const FILES: u64 = DIRECTORIES * EACH;

/// The entries so far, without the reports that a journal sends each second.
fn entries(world: &World) -> u64 {
    world.cluster.state.index() - world.cluster.state.faults.reports.load(Ordering::Relaxed)
}

fn assert_per_file(what: &str, count: u64, most: f64) {
    println!("{what}: {count} for {FILES} files");
    assert!(count > 0 && count as f64 <= most * FILES as f64, "{what}: {count} for {FILES} files");
}

/// Runs a load on a new client, and checks its entries from the connection to the end of its journal. Returns its PUTs.
async fn run(world: &World, (what, most): (&str, f64), load: impl AsyncFnOnce(&Volume)) -> u64 {
    let before = entries(world);
    let volume = keeping(world, held_timers()).await;
    load(&volume).await;
    volume.shutdown().await.unwrap();
    assert_per_file(&format!("entries of {what}"), entries(world) - before, most);
    volume.counters().bucket_puts()
}

async fn list(volume: &Volume, ino: Ino) -> Vec<DirEntry> {
    volume.readdir(ino, None, 4096).await.unwrap().0
}

async fn remove_tree(volume: &Volume, parent: Ino, DirEntry { name, attr }: DirEntry) {
    if attr.kind != NodeKind::Directory {
        return volume.unlink(parent, &name).await.unwrap();
    }
    for entry in list(volume, attr.ino).await {
        Box::pin(remove_tree(volume, attr.ino, entry)).await;
    }
    volume.rmdir(parent, &name).await.unwrap();
}

fn data(seed: u64) -> Vec<u8> {
    seed.to_le_bytes().repeat(500)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_small_files_cost_about_one_entry_and_less_than_one_object() {
    let (world, mut files) = (packing_world(4 << 20).await, Vec::new());
    let tar = async |volume: &Volume| {
        let top = mkdir(volume, ROOT, "top").await;
        for directory in 0..DIRECTORIES {
            let directory = mkdir(volume, top, &directory.to_string()).await;
            for file in 0..EACH {
                files.push(unpack(volume, directory, &file.to_string(), &data(0)).await);
            }
        }
    };
    assert_per_file("PUTs of tar x", run(&world, ("tar x", 0.02), tar).await, 0.005);
    assert_per_file("objects to copy", world.blocks("us-east").await.len() as u64, 0.005);
    let sizes = |kv: &dyn KvRead| {
        kv.scan(Space::Shared, &[], None).unwrap().map(Result::unwrap).map(|(key, row)| key.len() + row.len()).sum()
    };
    let state: usize = world.cluster.state.read(sizes);
    assert_per_file("bytes of state", state as u64, 120.0);

    let overwrite = async |volume: &Volume| {
        for ino in &files {
            replace(volume, *ino, &data(ino.0)).await;
        }
    };
    assert_per_file("PUTs of overwriting", run(&world, ("overwriting", 0.03), overwrite).await, 0.005);

    let mut config = world.config("us-east");
    config.cache_dirs = vec![world.path("reader")];
    let reader = Volume::connect(config).await.unwrap();
    // The factor is prime to the number of files, so this shuffles them.
    for ino in (0..FILES).map(|at| files[(at * 3571 % FILES) as usize]) {
        let (handle, _) = reader.open(ino, READ_WRITE).await.unwrap();
        assert!(reader.read(&handle, 0, 4096).await.unwrap() == data(ino.0));
        reader.release(handle).await.unwrap();
    }
    assert_per_file("GETs of a first epoch", reader.counters().bucket_gets(), 0.03);

    run(&world, ("rm -r", 0.03), async |volume| remove_tree(volume, ROOT, list(volume, ROOT).await.remove(0)).await).await;
    assert_eq!(committed(&world, ROOT), []);
}

/// Makes two directories in `/top`, with so many empty files each.
async fn older_files(world: &World, count: usize) -> [(Ino, Vec<Ino>); 2] {
    let volume = keeping(world, held_timers()).await;
    let (top, mut made) = (mkdir(&volume, ROOT, "top").await, Vec::new());
    for name in ["a", "b"] {
        let (directory, mut files) = (mkdir(&volume, top, name).await, Vec::new());
        for file in 0..count {
            files.push(volume.make(directory, format!("{file:05}").as_bytes(), NewNode::File, 0o644, 1, 2).await.unwrap().ino);
        }
        made.push((directory, files));
    }
    volume.shutdown().await.unwrap();
    made.try_into().unwrap()
}

fn is_leased(world: &World, ino: Ino) -> bool {
    world.cluster.state.read(|kv| farshore_meta::lease_holder(kv, ino).unwrap().is_some())
}

#[tokio::test(flavor = "multi_thread")]
async fn law_39_a_large_directory_is_removed_in_batches_and_its_neighbour_gets_no_lease() {
    const COUNT: usize = 2500;
    let world = World::start().await;
    let [_, (neighbour, files)] = older_files(&world, COUNT).await;
    let (volume, before) = (keeping(&world, held_timers()).await, entries(&world));
    let top = volume.lookup(ROOT, b"top").await.unwrap().ino;
    remove_tree(&volume, top, list(&volume, top).await.remove(0)).await;
    volume.commit_kept().await.unwrap();
    let used = entries(&world) - before;
    assert!(used as f64 <= 0.03 * COUNT as f64, "{used} entries");
    assert!(is_leased(&world, top) && !is_leased(&world, neighbour) && !is_leased(&world, files[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_ahead_hides_no_read_and_another_client_ends_the_guessing() {
    let world = packing_world(BLOCK).await;
    let [(_, files), _] = older_files(&world, 60).await;
    let (volume, other) = (keeping(&world, held_timers()).await, world.client("us-east").await);
    for ino in &files[..10] {
        replace(&volume, *ino, b"mine").await;
    }
    until("a lease ahead", || is_leased(&world, files[12])).await;
    assert_eq!(content(&volume, "top/a/00011").await, b"");
    assert!(world.cluster.state.asked.lock().unwrap().contains(&Query::Open { ino: files[11] }), "an audit would miss the read");

    // No timer sends the kept data, so only the recall can.
    for ino in [files[12], files[9]] {
        overwrite(&other, ino, 0, b"L").await.unwrap();
    }
    assert_eq!([content(&volume, "top/a/00012").await, content(&volume, "top/a/00009").await], [&b"L"[..], b"Line"]);
    until("the other guesses to go back", || !is_leased(&world, files[13])).await;
    for pair in files[30..].windows(2) {
        replace(&volume, pair[0], b"mine").await;
        assert!(!is_leased(&world, pair[1]));
    }
    volume.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn law_38_a_guess_leaves_the_lease_of_a_lost_client_alone() {
    let world = World::start().await;
    let [(_, files), _] = older_files(&world, 20).await;
    let lost = keeping(&world, held_timers()).await;
    replace(&lost, files[12], b"kept").await;
    let left = crash(&world, lost);
    let mut config = world.config("us-east");
    config.staging_dir = Some(world.path("other"));
    let volume = Volume::connect(config).await.unwrap();
    volume.enable_writeback(held_timers()).unwrap();
    for ino in &files[..10] {
        replace(&volume, *ino, b"mine").await;
    }
    until("the guesses beside it", || is_leased(&world, files[11]) && is_leased(&world, files[13])).await;
    assert_eq!(volume.upload_journals(&left).await.unwrap().conflicts, Vec::<String>::new());
    assert_eq!(content(&volume, "top/a/00012").await, b"kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_purge_of_a_removed_file_does_not_end_the_guessing() {
    let world = World::start().await;
    let [(directory, files), _] = older_files(&world, 40).await;
    let volume = keeping(&world, held_timers()).await;
    volume.unlink(directory, b"00000").await.unwrap();
    volume.commit_kept().await.unwrap();
    world.cluster.state.apply(SharedBody::Control(Control::Purge { inos: vec![files[0]] }));
    for file in 1..12 {
        volume.unlink(directory, format!("{file:05}").as_bytes()).await.unwrap();
    }
    until("a lease ahead", || is_leased(&world, files[14])).await;
}
