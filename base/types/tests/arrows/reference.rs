//! Checks the tables of `docs/reference/TOPOLOGY.md` and `docs/reference/METRICS.md`.
//!
//! Keys, metrics and labels are compared with the lists in `interface/`, which other tests compare with the parser and with running
//! processes. The defaults of keys are tried on the parser.

use crate::{none_of, root, tree};
use farshore_types::topology::{Topology, VolumeSpec};
use toml::{Table, Value};

const TOPOLOGY: &str = "docs/reference/TOPOLOGY.md";
const METRICS: &str = "docs/reference/METRICS.md";
/// A topology without any key that has a default. Its last table is the volume's.
const PLAIN: &str = r#"
format = 1
name = "plain"
console = { listen = "127.0.0.1:1" }
region.region = { nodes = [{ name = "a", listen = "127.0.0.1:2" }], bucket = { url = "file:///a" } }
region.mirrors = { nodes = [{ name = "b", listen = "127.0.0.1:3" }], bucket = { url = "file:///b" } }
region.targets = { workers_from = ["region"], bucket = { url = "file:///c" } }
[volume.volume]
initial_primary = "region"
mirrors = { mirrors = {} }
targets = { targets = {} }
audit = { keep = "1d" }
"#;
/// Some keys are accepted only beside these.
const WITNESS: &str = "fencing = \"witness\"\nwitness = { url = \"file:///w\" }\nautomatic_failover = \"on\"\n";
/// The headings in `docs/reference/METRICS.md`, by the names of the processes in `interface/metrics.txt`.
const PROCESSES: [(&str, &str); 4] =
    [("node", "Nodes"), ("mount", "Mounts and workers"), ("worker", "Mounts and workers"), ("console", "The console")];
/// The labels that the word "common" stands for.
const COMMON_LABELS: &str = "`volume`, `region`, `observer`";

/// A row of a table whose first cell is one name in backticks.
struct Row<'a> {
    line: usize,
    /// The last heading of the second level above it.
    heading: &'a str,
    name: &'a str,
    /// The cells after the name.
    cells: Vec<&'a str>,
}

/// The text in backticks, if that is all that the cell has.
fn quoted(cell: &str) -> Option<&str> {
    cell.strip_prefix('`')?.strip_suffix('`').filter(|inner| !inner.contains('`'))
}

/// The rows that have a name and `columns` further cells.
fn rows(page: &str, columns: usize) -> Vec<Row<'_>> {
    let (mut found, mut heading) = (vec![], "");
    for (at, line) in page.lines().enumerate() {
        heading = line.strip_prefix("## ").unwrap_or(heading);
        let mut cells = line.strip_prefix('|').unwrap_or_default().split_terminator('|').map(str::trim);
        if let Some(name) = cells.next().and_then(quoted) {
            found.push(Row { line: at + 1, heading, name, cells: cells.collect() });
        }
    }
    found.retain(|row| row.cells.len() == columns);
    found
}

/// Checks that each key has a row, that each row is a key's, and that the defaults are the parser's. `listed` has the keys.
fn topology_keys(page: &str, listed: &str) -> Vec<String> {
    let rows = rows(page, 4);
    let key_of = |row: &Row| row.name.replace("NAME", "*").replace("REGION", "*");
    let is_table = |key: &str| listed.lines().any(|other| other.strip_prefix(key).is_some_and(|it| it.starts_with(['.', '['])));
    // A witness has the keys of a region's bucket, and the nodes of a set have those of a region's.
    let model_of = |key: &str| key.replace("volume.*.witness.", "region.*.bucket.").replace(".sets.*.", ".");
    let has_row = |key: &str| rows.iter().any(|row| key_of(row) == key || key_of(row) == model_of(key));
    let missing = listed.lines().filter(|key| !is_table(key) && !has_row(key));
    let mut found: Vec<String> = missing.map(|key| format!("{TOPOLOGY}:1: lacks the key {key}: add its row")).collect();
    for row in &rows {
        let (key, place) = (key_of(row), format!("{TOPOLOGY}:{}: {}", row.line, row.name));
        if !listed.lines().any(|listed| listed == key) {
            found.push(format!("{place} is not in interface/topology.txt: correct the row, or remove it"));
        } else if row.cells.contains(&"") {
            found.push(format!("{place} has an empty cell: fill it in"));
        } else if let Some(value) = quoted(row.cells[1]).filter(|value| !is_default(&key, value)) {
            found.push(format!("{place} does not have the default {value}: write the parser's"));
        }
    }
    found
}

/// Whether a topology with this value means the same as one without the key.
fn is_default(key: &str, value: &str) -> bool {
    let Ok(value) = format!("it = {value}").parse::<Table>() else { return false };
    let is_same = |text: String| {
        let without: Table = text.parse().expect("the test's topologies are TOML");
        let with = with_key(without.clone(), key, value["it"].clone())?;
        Some(meaning(&with)? == meaning(&without).expect("the test's topologies are valid"))
    };
    let results: Vec<bool> = [PLAIN.to_owned(), format!("{PLAIN}{WITNESS}")].into_iter().filter_map(is_same).collect();
    !results.is_empty() && !results.contains(&false)
}

/// The topology with one more key; `None` if it has the key already. In [`PLAIN`], what a `*` stands for is named like its table.
fn with_key(mut topology: Table, key: &str, value: Value) -> Option<Table> {
    let mut path: Vec<&str> = key.split('.').collect();
    let last = path.pop()?;
    let (mut table, mut above) = (&mut topology, "");
    for name in path {
        above = if name == "*" { above } else { name };
        table = table.entry(above).or_insert_with(|| Table::new().into()).as_table_mut()?;
    }
    let is_new = table.insert(last.to_owned(), value).is_none();
    is_new.then_some(topology)
}

/// All settings that have a default, as the parser understands them; `None` if it refuses the topology.
fn meaning(table: &Table) -> Option<String> {
    let topology = Topology::parse(&toml::to_string(table).expect("a table can be written"), "t").ok()?;
    let volume = &topology.volumes()[0];
    let objectives =
        ["mirrors", "targets"].map(|region| volume.objectives_under("region", region)).map(|it| (it.metadata, it.data));
    let volume = VolumeSpec { mirrors: vec![], targets: vec![], ..volume.clone() };
    let general = (topology.anonymous_api, topology.raft, topology.log, topology.session_lease);
    Some(format!("{:?}", (general, topology.has_worker("region"), volume, objectives)))
}

/// Checks that the page has every listed metric with its type and labels, and no metric that the sources lack.
///
/// `served` has entries such as `node NAME gauge`, `node NAME{label}` and `node NAME{label="value"}`, and `described` has `NAME gauge`.
fn metrics(page: &str, served: &str, described: &str, is_in_source: impl Fn(&str) -> bool) -> Vec<String> {
    let rows = rows(page, 3);
    let says = |row: &Row, entry: &str| match entry.strip_prefix(row.name).and_then(|rest| rest.split_at_checked(1)) {
        Some((" ", kind)) => row.cells[0] == kind,
        Some(("{", "le}")) => row.cells[0] == "histogram",
        Some(("{", label)) => match label.split('"').nth(1) {
            Some(value) => row.cells[2].contains(&format!("`{value}`")),
            None => row.cells[1].replace("common", COMMON_LABELS).contains(&format!("`{}`", label.trim_end_matches('}'))),
        },
        _ => false,
    };
    let is_served = |line: &str| {
        let (process, entry) = line.split_once(' ').unwrap_or_default();
        rows.iter().any(|row| PROCESSES.contains(&(process, row.heading)) && says(row, entry))
    };
    let undescribed = described.lines().filter(|entry| !rows.iter().any(|row| says(row, entry)));
    let missing = served.lines().filter(|line| !is_served(line)).chain(undescribed);
    let missing = missing.map(|entry| format!("{METRICS}:1: lacks `{entry}`: add it to the table of its process"));
    let unknown = rows.iter().filter(|row| !is_in_source(row.name));
    let unknown = unknown.map(|row| format!("{METRICS}:{}: no source has {}: correct the row, or remove it", row.line, row.name));
    missing.chain(unknown).collect()
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

#[test]
fn the_page_of_the_topology_has_every_key_with_its_default() {
    none_of(topology_keys(&read(TOPOLOGY), &read("interface/topology.txt")));
}

#[test]
fn the_page_of_metrics_has_every_metric_with_its_type_and_labels() {
    let mut sources = tree::files(&root());
    sources.retain(|file| file.path.contains("/src/") && file.path.ends_with(".rs"));
    let is_in_source = |name: &str| {
        let literal = format!("\"{name}\"");
        sources.iter().any(|file| file.text.contains(&literal))
    };
    none_of(metrics(&read(METRICS), &read("interface/metrics.txt"), &read("interface/metrics-described.txt"), is_in_source));
}

#[test]
fn a_planted_key_or_default_is_found() {
    let (listed, key) = ("volume\nvolume.*.mirrors\nvolume.*.mirrors.*.rpo_data\n", "volume.NAME.mirrors.REGION.rpo_data");
    let row = |key: &str, default: &str| format!("| `{key}` | duration | {default} | yes | An objective. |\n");
    let right = row(key, "`\"15m\"`");
    none_of(topology_keys(&right, listed));
    for (page, complaint) in [
        (String::new(), ":1: lacks the key volume.*.mirrors.*.rpo_data"),
        (right.clone() + &row("log.level", "none"), ":2: log.level is not in interface/topology.txt"),
        (row(key, ""), "has an empty cell"),
        (row(key, "`\"16m\"`"), "does not have the default \"16m\""),
        (row(key, "`\"never\"`"), "does not have the default \"never\""),
    ] {
        let found = topology_keys(&page, listed);
        assert!(found.len() == 1 && found[0].contains(complaint), "{complaint}: {found:?}");
    }
}

#[test]
fn a_planted_metric_type_or_label_is_found() {
    let page = "## Nodes\n| `a` | gauge | common, `kind` | The `kind` is `data`. |\n";
    let served = "node a gauge\nnode a{region}\nnode a{kind}\nnode a{kind=\"data\"}\n";
    none_of(metrics(page, served, "a gauge\n", |_| true));
    for entry in ["node ab gauge", "node a counter", "node a{le}", "node a{to}", "node a{kind=\"other\"}", "mount a gauge"] {
        let complaint = format!("{METRICS}:1: lacks `{entry}`: add it to the table of its process");
        assert_eq!(metrics(page, entry, "", |_| true), [complaint]);
    }
    assert!(metrics(page, "", "b counter", |_| true)[0].contains("lacks `b counter`"));
    assert_eq!(metrics(page, "", "", |_| false), [format!("{METRICS}:2: no source has a: correct the row, or remove it")]);
}
