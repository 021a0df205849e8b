//! The keys of JSON outputs as entries of a list, such as `status: .nodes[].name string`.
//!
//! A figure may be `null` and an array empty in one run and not in the next. Both say nothing about what they would contain, so they
//! neither lack a listed key nor contradict a listed type.

use super::{Difference, Entries, listed};
use crate::world::{MIRROR, PRIMARY};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The outputs that a test has seen: the types at each path. A path begins with the name of its command or route.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outputs(BTreeMap<String, BTreeSet<String>>);

impl Outputs {
    /// Records the keys of one output of `source`. A key that is the name of a region becomes `*`.
    pub fn record(&mut self, source: &str, output: &Value) {
        self.walk(format!("{source}: ."), output);
    }

    fn walk(&mut self, path: String, value: &Value) {
        let kind = match value {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(items) => {
                items.iter().for_each(|item| self.walk(format!("{path}[]"), item));
                "array"
            }
            Value::Object(fields) => {
                for (key, field) in fields {
                    let key = if key == PRIMARY || key == MIRROR { "*" } else { key };
                    self.walk(format!("{}.{key}", path.trim_end_matches('.')), field);
                }
                "object"
            }
        };
        self.0.entry(path).or_default().insert(kind.to_owned());
    }

    /// Panics unless the list `name` has these keys, and no others.
    pub fn check(&self, name: &str) {
        self.compare(&listed(name)).conclude(name);
    }

    fn compare(&self, entries: &Entries) -> Difference {
        let (mut listed, mut difference) = (Outputs::default(), Difference::default());
        for entry in entries {
            let (path, kind) = entry.rsplit_once(' ').expect("an entry ends in its type");
            listed.0.entry(path.to_owned()).or_default().insert(kind.to_owned());
            let is_there = match self.0.get(path) {
                Some(kinds) => kind == "null" || kinds.contains(kind) || kinds.iter().all(|kind| kind == "null"),
                None => self.is_silent_about(path),
            };
            difference.gone.extend((!is_there).then(|| entry.clone()));
        }
        for (path, kinds) in &self.0 {
            let known = listed.0.get(path);
            let is_news = |kind: &&String| match kind.as_str() {
                "null" => known.is_none() && kinds.len() == 1,
                kind => known.is_none_or(|known| !known.contains(kind)),
            };
            let is_certain = known.is_none() && !listed.is_silent_about(path);
            let new = if is_certain { &mut difference.new } else { &mut difference.perhaps_new };
            new.extend(kinds.iter().filter(is_news).map(|kind| format!("{path} {kind}")));
        }
        difference
    }

    /// Whether a path that is absent lies in something that was only ever `null` or an empty array.
    fn is_silent_about(&self, path: &str) -> bool {
        let Some(above) = parent(path) else { return false };
        let Some(kinds) = self.0.get(&above) else { return self.is_silent_about(&above) };
        kinds.iter().all(|kind| kind == "null") || (path.ends_with("[]") && kinds.contains("array"))
    }
}

/// The path of the array or object that contains `path`.
fn parent(path: &str) -> Option<String> {
    let (source, inner) = path.split_once(": .").filter(|(_, inner)| !inner.is_empty())?;
    let above = inner.strip_suffix("[]").unwrap_or_else(|| inner.rsplit_once('.').map_or("", |(above, _)| above));
    Some(format!("{source}: .{above}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// What is gone and what is new in `after`, if the list was made from `before`.
    fn change(before: &Value, after: &Value) -> [Vec<String>; 2] {
        let compare = |output: &Value, listed: &Entries| {
            let mut outputs = Outputs::default();
            outputs.record("c", output);
            outputs.compare(listed)
        };
        let Difference { gone, new, .. } = compare(after, &compare(before, &Entries::new()).new);
        [gone, new].map(Vec::from_iter)
    }

    #[test]
    fn a_key_that_is_renamed_or_changes_its_type_or_place_is_gone() {
        let before = json!({ "a": [{ "b": 1 }] });
        assert_eq!(change(&before, &json!({ "a": [{ "c": 1 }] })), [["c: .a[].b number"], ["c: .a[].c number"]]);
        assert_eq!(change(&before, &json!({ "a": [{ "b": "1" }] }))[0], ["c: .a[].b number"]);
        assert_eq!(change(&before, &json!({ "a": { "b": 1 } }))[0], ["c: .a array", "c: .a[] object", "c: .a[].b number"]);
        assert_eq!(change(&json!([{ "a": null }]), &json!([{}]))[0], ["c: .[].a null"]);
        assert_eq!(Outputs::default().compare(&["c: .a number".to_owned()].into()).gone.len(), 1, "the command was not run");
    }

    #[test]
    fn what_is_null_or_empty_in_some_runs_changes_nothing() {
        let (full, bare) = (json!({ "a": [{ "b": 1 }], "c": { "d": [1] }, "e": 1 }), json!({ "a": [], "c": null, "e": null }));
        for (before, after) in [(&full, &bare), (&bare, &full)] {
            assert!(change(before, after).iter().all(Vec::is_empty), "{before} and {after}");
        }
    }
}
