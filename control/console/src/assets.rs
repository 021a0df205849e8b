//! The files of the page, and the runbooks that it shows. They are part of the program, so they are there when nothing else is.

use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

/// The page loads nothing from other origins, runs no inline script, and no other page may embed it.
const PAGE_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; \
                           form-action 'none'; base-uri 'none'; frame-ancestors 'none'";

macro_rules! files {
    ($directory:literal: $($name:literal)*) => { &[$(($name, include_str!(concat!($directory, $name)))),*] };
}
const ASSETS: &[(&str, &str)] = files! {
    "../assets/": "index.html" "style.css" "app.js" "dom.js" "regions.js" "banner.js" "picture.js" "lag.js" "trends.js" "charts.js"
    "nodes.js" "groups.js" "tokens.js" "snapshots.js" "trash.js" "table.js" "records.js" "tree.js" "zones.js"
    "pages.js" "journals.js" "quotas.js" "actions.js" "runbook.js" "volumes.js" "vendor/uPlot.iife.min.js" "vendor/uPlot.min.css"
};
/// By their paths in the repository, which is how verdicts name them.
const RUNBOOKS: &[(&str, &str)] = files! {
    "../../../": "runbooks/block-failing.md" "runbooks/bucket-lost.md" "runbooks/bucket-moved.md" "runbooks/bucket-replaced.md"
    "runbooks/client-lost.md" "runbooks/come-back.md" "runbooks/heal.md" "runbooks/lag-growing.md" "runbooks/majority-lost.md"
    "runbooks/node-lost.md" "runbooks/planned-move.md" "runbooks/certificate-expired.md" "runbooks/disk-full.md"
    "runbooks/mirror-lost.md" "runbooks/older-copy.md" "runbooks/region-lost.md" "runbooks/replication-stuck.md" "runbooks/two-primaries.md"
    "runbooks/set-lost.md" "docs/operating/MONITORING.md" "docs/concepts/SECURITY.md" "docs/operating/STANDBY.md"
};

pub(crate) async fn asset(Path(name): Path<String>) -> Response {
    let Some((_, content)) = ASSETS.iter().chain(RUNBOOKS).find(|(known, _)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let kind = match name.rsplit('.').next() {
        Some("js") => "javascript",
        Some(kind @ ("html" | "css")) => kind,
        _ => "plain",
    };
    let headers = [(header::CONTENT_SECURITY_POLICY, PAGE_POLICY), (header::CACHE_CONTROL, "no-store")];
    (headers, [(header::CONTENT_TYPE, format!("text/{kind}; charset=utf-8"))], *content).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_needs_nothing_from_elsewhere() {
        for (name, content) in ASSETS.iter().filter(|(name, _)| !name.starts_with("vendor/")) {
            for foreign in ["http://", "https://", "@import", "innerHTML"] {
                assert!(!content.contains(foreign), "{name} has {foreign}");
            }
        }
    }

    #[tokio::test]
    async fn a_page_of_the_manual_is_served_at_its_path() {
        for (name, status) in [("docs/operating/MONITORING.md", 200), ("docs.md", 404)] {
            assert_eq!(asset(Path(name.to_owned())).await.status(), status, "{name}");
        }
    }

    #[test]
    fn every_runbook_that_a_verdict_or_the_banner_names_is_served() {
        let sources = [include_str!("../../src/observe/verdict.rs"), include_str!("../assets/banner.js")].concat();
        let words = sources.split(|letter: char| !letter.is_ascii_alphanumeric() && !"/-.".contains(letter));
        let named: Vec<&str> = words.filter(|word| word.ends_with(".md") && word.contains('/')).collect();
        assert!(named.contains(&"runbooks/region-lost.md"), "{named:?}");
        for page in named {
            assert!(RUNBOOKS.iter().any(|(name, _)| *name == page), "add {page} to RUNBOOKS");
        }
    }
}
