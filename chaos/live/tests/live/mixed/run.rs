//! One run: its tenants, the load that they make, and the comparison of their journals with the volume.

use super::change::{Change, Kind};
use super::client::{Client, DOORS, Door, shell};
use super::coverage::Pairs;
use super::features::{self, Feature};
use super::journal::{Entry, Journal};
use super::past::Past;
use super::report::Report;
use super::site::{Site, becomes_true};
use super::tree::{self, Tree};
use super::{Event, Play};
use farshore_live::world::SOON;
use farshore_live::{Random, process, wait_for};
use serde_json::Value;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

pub const TENANTS: [&str; 3] = ["a", "b", "c"];
/// Most changes of one tenant during one event. Each pause is longer than the last, so that they span a long event too.
pub const CHANGES_MAX: u32 = 60;
pub const PAUSE_GROWS_BY: Duration = Duration::from_millis(20);
/// A client that can pack begins each event with so many new files, because chance seldom puts two into one batch.
/// The first four after a pause are sent at once.
const FILES_TO_PACK: u32 = 8;
/// So many lookups before each change make a mount renew its promises, also after a long pause.
const LOOKUPS: usize = 16;

/// The owner of one directory, which it changes through one door at a time.
pub struct Tenant {
    pub name: &'static str,
    pub client: Option<Client>,
    pub journal: Journal,
    pub author: Author,
}

/// What draws a tenant's changes.
pub struct Author {
    name: &'static str,
    pub random: Random,
    files: u64,
}

impl Author {
    /// Draws a change of this kind, has it made, and records it. `make` also gets whether to ask for an fsync, without which a door
    /// that `keeps_back` promises nothing. Returns `false` if the tree allows no such change.
    pub fn change(
        &mut self,
        journal: &mut Journal,
        (kind, keeps_back): (Kind, bool),
        make: impl FnOnce(&Change, bool) -> Result<(), String>,
    ) -> bool {
        self.files += 1;
        let Some(change) = Change::draw(kind, journal.tree(), &format!("{}{}", self.name, self.files), &mut self.random) else {
            return false;
        };
        let sync = matches!(change, Change::Create { .. } | Change::Write { .. }) && self.random.below(4) == 0;
        let error = make(&change, sync).err();
        journal.record(Entry { change, error, is_durable: sync || !keeps_back });
        true
    }
}

impl Tenant {
    pub fn new(name: &'static str, random: &mut Random) -> Tenant {
        let author = Author { name, random: Random::new(random.draw()), files: 0 };
        Tenant { name, client: None, journal: Journal::after(Tree::new()), author }
    }

    /// Finds a tree that lacks one of the first `kept` changes of the journal. A new journal then begins at the tree as it is.
    pub fn compare(&mut self, found: Tree, kept: usize, report: &Report) {
        if !self.journal.explain(&found).iter().any(|it| it.kept >= kept) || !tree::unreadable(&found).is_empty() {
            let door = self.client.as_ref().map(|client| client.door);
            report.find(format_args!("{} has not what {door:?} acknowledged: {}", self.name, self.journal.describe(&found)));
        }
        self.journal = Journal::after(found);
    }

    pub fn home(&self) -> String {
        format!("tenants/{}", self.name)
    }

    /// The file of a token that reaches only this directory.
    pub fn token(&self) -> String {
        format!("{}.token", self.name)
    }
}

pub struct Run {
    // The clients end before the deployment does.
    pub tenants: Vec<Tenant>,
    pub site: Site,
    pub random: Random,
    pub past: Past,
}

/// What an event can use while the tenants make changes.
pub struct Stage<'a> {
    pub site: &'a Site,
    pub random: &'a mut Random,
    pub past: &'a mut Past,
    pub clients: Vec<&'a Client>,
    acknowledged: &'a [AtomicUsize],
    is_over: &'a AtomicBool,
}

impl Stage<'_> {
    pub fn chance(&mut self, tenths: u64) -> bool {
        self.random.below(10) < tenths
    }

    /// Lets the tenants go on for a drawn time in this range of milliseconds.
    pub fn let_pass(&mut self, least: u64, most: u64) {
        sleep(Duration::from_millis(least + self.random.below(most - least)));
    }

    /// How many changes of each tenant have been acknowledged.
    pub fn acknowledged(&self) -> Vec<usize> {
        self.acknowledged.iter().map(|count| count.load(Ordering::SeqCst)).collect()
    }

    /// No tenant begins another change.
    pub fn end_load(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    pub fn is_of_tenant(&self, pid: &Value) -> bool {
        self.clients.iter().any(|client| client.pid().is_some_and(|own| *pid == own))
    }

    pub fn kill(&self, client: &Client) {
        let Some(pid) = client.pid() else { return };
        self.site.tell(format_args!("the client {:?} in {} is killed", client.door, client.region));
        process::signal(pid, libc::SIGKILL);
        process::wait_gone(pid, SOON);
    }
}

impl Drop for Stage<'_> {
    fn drop(&mut self) {
        self.end_load();
    }
}

impl Run {
    pub fn start(seed: u64) -> Run {
        let mut random = Random::new(seed);
        let site = Site::start(seed, features::draw(seed, &mut random));
        site.tell(format_args!("FARSHORE_SEED={seed}: {:?}", site.features));
        if site.has(Feature::Zones) {
            // So one tenant lies in its parent's zone, and the path of another one returns to zone 0.
            site.run("zone pin demo:/tenants --to 1");
            for (zone, name) in TENANTS.iter().enumerate() {
                site.run(&format!("zone pin demo:/tenants/{name} --to {zone}"));
            }
        } else {
            shell(site.inspect().path(), &format!("mkdir tenants; cd tenants; mkdir {}", TENANTS.join(" "))).unwrap();
        }
        site.run("token create demo --read-write --out library.token");
        let tenant = |name| {
            let tenant = Tenant::new(name, &mut random);
            site.run(&format!("token create demo --read-write --subdir /{} --out {}", tenant.home(), tenant.token()));
            tenant
        };
        let tenants = TENANTS.map(tenant).into();
        let mut past = Past::default();
        past.fill_trash(&site);
        Run { tenants, site, random, past }
    }

    /// Plays an event from a state that both regions have, and checks what it has left.
    pub fn play(&mut self, event: &Event, pairs: &mut Pairs) {
        self.site.wait_recoverable();
        self.draw_clients();
        let clients: Vec<_> =
            self.tenants.iter().flat_map(|it| &it.client).map(|it| (it.door, it.region != self.site.primary())).collect();
        self.site.tell(format_args!("EVENT: {}; the doors, and whether they are far: {clients:?}", event.name));
        pairs.meet(event, &self.site.features, &clients);
        match event.play {
            Play::UnderLoad(play) => self.under_load(play),
            Play::Whole(play) => play(self),
        }
        if event.is_disaster {
            self.collect_leftovers();
        } else if let Some(tenant) = self.tenants.iter().find(|tenant| tenant.journal.error().is_some()) {
            let last = tenant.journal.entries().last().unwrap();
            self.site.find(format_args!("a change of {} has failed without a disaster: {last:?}", tenant.name));
        }
        self.compare(Journal::acknowledged);
        self.past.note_moment(&self.site, self.trees());
        self.compare_views();
        if event.is_disaster {
            self.site.wait_recoverable();
            self.past.check(&self.site, &mut self.random);
        }
    }

    fn draw_clients(&mut self) {
        for tenant in &mut self.tenants {
            let (is_new, door) = (self.random.below(5) < 2, *self.random.pick(&DOORS));
            let region = if self.random.below(5) < 2 { self.site.mirror() } else { self.site.primary() };
            if is_new || tenant.client.is_none() {
                tenant.client = None;
                tenant.client = Some(Client::start(&self.site, door, region, &tenant.home(), &tenant.token()));
            }
            tenant.client.iter_mut().for_each(|client| client.begin_event(&self.site));
        }
    }

    /// Lets each tenant make changes while `act` runs, or until one of its changes fails.
    pub fn under_load<T>(&mut self, act: impl FnOnce(&mut Stage) -> T) -> T {
        let (site, is_over) = (&self.site, &AtomicBool::new(false));
        let acknowledged = &TENANTS.map(|_| AtomicUsize::new(0));
        std::thread::scope(|scope| {
            let mut clients = vec![];
            for (Tenant { client, journal, author, .. }, count) in self.tenants.iter_mut().zip(acknowledged) {
                let Some(client) = client.as_ref() else { continue };
                clients.push(client);
                let packs = site.has(Feature::Packing) && client.door == Door::WriteBack;
                let home = client.directory().filter(|_| site.has(Feature::Promises) && client.door != Door::Confined);
                let absent = home.map(|home| home.with_file_name("absent"));
                scope.spawn(move || {
                    for made in 0..CHANGES_MAX {
                        if is_over.load(Ordering::SeqCst) || journal.error().is_some() {
                            break;
                        }
                        assert!(!absent.iter().cycle().take(LOOKUPS).any(|name| name.exists()));
                        let kind = *author.random.pick(client.door.kinds());
                        let kind = if packs && made < FILES_TO_PACK { Kind::Create } else { kind };
                        if author.change(journal, (kind, client.door == Door::WriteBack), |it, sync| client.make(site, it, sync))
                        {
                            count.store(journal.acknowledged(), Ordering::SeqCst);
                            sleep(made * PAUSE_GROWS_BY);
                        }
                    }
                });
            }
            let mut stage = Stage { site, random: &mut self.random, past: &mut self.past, clients, acknowledged, is_over };
            stage.let_pass(500, 1500);
            act(&mut stage)
        })
    }

    /// The tenants' trees by their journals.
    pub fn trees(&self) -> Vec<Tree> {
        self.tenants.iter().map(|tenant| tenant.journal.tree().clone()).collect()
    }

    /// Finds each tree that lacks one of the first `kept` changes of its journal. New journals then begin at the trees as they are.
    pub fn compare(&mut self, kept: impl Fn(&Journal) -> usize) {
        let trees = read_tenants(&self.site.inspect().join("tenants"));
        for (tenant, found) in self.tenants.iter_mut().zip(trees) {
            tenant.compare(found, kept(&tenant.journal), &self.site.report);
        }
    }

    /// Finds a mount that shows a tree otherwise than a new one does, although its caches have had time to expire. Each reads the tree of
    /// the next tenant too, if its token reaches that.
    fn compare_views(&self) {
        for (tenant, next) in self.tenants.iter().zip(self.tenants.iter().cycle().skip(1)) {
            let Some((door, home)) = tenant.client.as_ref().and_then(|it| Some((it.door, it.directory()?))) else { continue };
            let neighbour = (door != Door::Confined).then(|| (next, home.with_file_name(next.name)));
            for (owner, directory) in neighbour.into_iter().chain([(tenant, home)]) {
                let look = || tree::read(&directory).map(|seen| tree::differences(owner.journal.tree(), &seen));
                if !becomes_true(SOON / 4, || look().is_ok_and(|differences| differences.is_empty())) {
                    self.site.find(format_args!(
                        "{door:?} of {} shows a stale tree of {}: {:?}",
                        tenant.name,
                        owner.name,
                        look()
                    ));
                }
            }
        }
    }

    /// Takes the trees as they are, after an event has compared them itself.
    pub fn begin_anew(&mut self) {
        let trees = read_tenants(&self.site.inspect().join("tenants"));
        self.tenants.iter_mut().zip(trees).for_each(|(tenant, found)| tenant.journal = Journal::after(found));
    }

    /// Follows the runbook for lost clients. Returns all that the lists of staged data and the conflict directories have said.
    pub fn collect_leftovers(&mut self) -> String {
        let site = &self.site;
        for tenant in &mut self.tenants {
            let has_died = |client: &mut Client| client.pid().is_some_and(|pid| !process::is_alive(pid));
            let Some(Client { door, cache, way, .. }) = tenant.client.take_if(has_died) else { continue };
            drop(way);
            let token = if door == Door::Confined { format!(" --token {}", tenant.token()) } else { String::new() };
            if cache.exists() {
                site.expect(&format!("staged upload demo --cache-dir {}{token}{}", cache.display(), site.key_flag()));
            }
        }
        let list = |flag: &str| site.json(&format!("staged list demo{flag}")).as_array().unwrap().clone();
        let is_at_work =
            |journal: &Value| ["active", "stalled"].contains(&journal["state"].as_str().unwrap()) && journal["changes"] != 0;
        let journals = wait_for("the journals to be committed", SOON, || {
            Some(list(" --journals")).filter(|all| !all.iter().any(is_at_work))
        });
        let left: Vec<Value> = journals.into_iter().filter(|journal| journal["state"] != "active").chain(list("")).collect();
        let inspector = site.inspect();
        let conflicts = tree_of_conflicts(inspector.path());
        shell(inspector.path(), "rm -rf conflict-*; find tenants -name '*.conflict-*' -delete").unwrap();
        for entry in &left {
            site.attempt(&format!("staged dismiss demo {}", entry["id"].as_str().unwrap()));
        }
        format!("{}\n{conflicts}", Value::from(left))
    }
}

fn tree_of_conflicts(root: &Path) -> String {
    let words = "-path *conflict-* -printf %P\\n -name not-applied.txt -exec cat {} +".split(' ');
    process::succeed(std::process::Command::new("find").arg(root).args(words), SOON)
}

/// The tenants' trees below a directory.
pub fn read_tenants(directory: &Path) -> Vec<Tree> {
    let read = |name| tree::read(&directory.join(name)).unwrap_or_else(|error| panic!("{}/{name}: {error}", directory.display()));
    TENANTS.map(read).into()
}
