//! `farshore status`.

use super::verdicts;
use crate::output::{Table, bytes, known, or_dash, seconds};
use farshore_types::rfc3339;
use farshore_wire::parts::stopped;
use farshore_wire::view::{StatusView, VolumeView};

pub fn status(view: &StatusView) -> String {
    let mut nodes = Table::new(&["NODE", "REGION", "ROLE", "APPLIED", "PID", "ADDRESS", "CERTIFICATE ENDS"]);
    for node in &view.nodes {
        let applied = known(node.applied, |index| index.to_string());
        let pid = known(node.pid, |pid| pid.to_string());
        let ends = known(node.certificate_expires, |at| {
            rfc3339(at.saturating_mul(1_000_000)).chars().take("YYYY-MM-DD".len()).collect()
        });
        nodes.row(vec![
            node.name.clone(),
            node.region.clone(),
            node.role.label().to_owned(),
            applied,
            pid,
            node.address.clone(),
            ends,
        ]);
    }
    let mut buckets = Table::new(&["BUCKET", "STATE", "ANSWERED", "PID", "URL"]);
    for bucket in &view.buckets {
        let (state, pid) = (bucket.health.state.word().to_owned(), known(bucket.pid, |pid| pid.to_string()));
        let answered = known(bucket.health.answered_seconds_ago, |ago| format!("{} ago", seconds(ago)));
        buckets.row(vec![bucket.region.clone(), state, answered, pid, bucket.url.clone()]);
    }
    let mut text: String = view.volumes.iter().map(volume).collect();
    if view.volumes.is_empty() {
        text.push_str("no cluster tells of a volume\n");
    }
    text.extend(view.notices.iter().map(|notice| format!("note: {notice}\n")));
    text.push_str(&format!("\n{}\n{}\n", verdicts(&view.verdicts), nodes.render()));
    let troubled = view.nodes.iter().filter_map(|node| Some((&node.name, node.trouble.as_ref()?)));
    let mut problems: String = troubled.map(|(name, trouble)| format!("{name}: {trouble}\n")).collect();
    for node in &view.nodes {
        problems
            .extend(stopped(&node.parts).map(|(part, age)| format!("{}: {} for {}\n", node.name, part.symptom(), seconds(age))));
    }
    if !problems.is_empty() {
        text.push_str(&format!("{problems}\n"));
    }
    text.push_str(&versions(view));
    text.push_str(&buckets.render());
    if !view.sessions.is_empty() {
        let mut sessions = Table::new(&["SESSION", "KIND", "HOST", "REGION", "MOUNT", "OPTIONS"]);
        for session in &view.sessions {
            let id = session.id.chars().take(8).collect();
            let cells = [&session.kind, &session.host, &session.region, &session.mount, &session.options];
            sessions.row(std::iter::once(id).chain(cells.into_iter().map(|cell| or_dash(cell))).collect());
        }
        text.push_str(&format!("\n{}", sessions.render()));
        if view.more_sessions > 0 {
            text.push_str(&format!("and {} more sessions\n", view.more_sessions));
        }
        for session in &view.sessions {
            let id = || session.id.chars().take(8).collect();
            let client = if session.mount.is_empty() { id() } else { session.mount.clone() };
            text.extend(session.trouble.iter().map(|trouble| format!("{}:{client}: {trouble}\n", session.host)));
        }
    }
    if !view.staged.is_empty() {
        text.push_str(&format!("\n{}", super::staged(&view.staged)));
    }
    text
}

/// During an upgrade, names the nodes that support a newer state machine version than the volume's.
fn versions(view: &StatusView) -> String {
    let Some(at) = view.volumes.first().map(|volume| volume.machine).filter(|at| *at > 0) else { return String::new() };
    let newer = view.nodes.iter().filter(|node| node.machine.is_some_and(|machine| machine > at));
    let names: Vec<&str> = newer.map(|node| node.name.as_str()).collect();
    let Some(highest) = view.nodes.iter().filter_map(|node| node.machine).max().filter(|_| !names.is_empty()) else {
        return String::new();
    };
    format!(
        "upgrade under way: the volume is at version {at} of the state machine, {} know up to {highest}; it is raised once all nodes of all \
         its clusters do\n\n",
        names.join(", ")
    )
}

fn volume(volume: &VolumeView) -> String {
    let mirrors = if volume.mirrors.is_empty() { "none".to_owned() } else { volume.mirrors.join(", ") };
    format!(
        "{}  epoch {}  primary {}  mirrors {}  index {}  {} in {} files\n",
        volume.name,
        volume.epoch,
        volume.primary,
        mirrors,
        volume.log_index,
        bytes(volume.used_bytes),
        volume.used_inodes
    )
}
