//! The usage and the limits of quotas. The view has only the fullest ones, which bounds the series. A directory is named by its inode,
//! because `/metrics` needs no login and so shows no names of files.

use super::{Labels, Text, shown};
use farshore_wire::quota::QuotaView;
use farshore_wire::view::LagView;

type Figure = fn(&QuotaView) -> Option<u64>;
const FAMILIES: [(&str, &str, Figure); 4] = [
    ("farshore_quota_used_bytes", "Space that counts against the quota.", |quota| Some(quota.used_bytes)),
    ("farshore_quota_limit_bytes", "The quota's limit of space.", |quota| quota.max_bytes),
    ("farshore_quota_used_inodes", "Inodes that count against the quota.", |quota| Some(quota.used_inodes)),
    ("farshore_quota_limit_inodes", "The quota's limit of inodes.", |quota| quota.max_inodes),
];

pub(super) fn render(text: &mut Text, view: &LagView) {
    if shown(view).next().is_none() {
        return;
    }
    let labels = |quota: &QuotaView| -> Labels {
        vec![("volume", view.volume.clone()), ("kind", quota.kind.clone()), ("id", quota.id.to_string())]
    };
    for (name, help, figure) in FAMILIES {
        let samples: Vec<_> = view.quotas.iter().filter_map(|quota| Some((labels(quota), figure(quota)? as f64))).collect();
        text.family(name, help, &samples);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_wire::view::RegionLag;

    #[test]
    fn law_28_a_quota_has_series_for_its_usage_and_its_limits_while_the_figures_are_recent() {
        let quota = QuotaView {
            kind: "directory".into(),
            id: 7,
            path: Some("/private".into()),
            used_bytes: 4096,
            used_inodes: 1,
            max_bytes: Some(8192),
            max_inodes: None,
        };
        let series = |age: f64| -> Vec<String> {
            let regions = vec![RegionLag { age_seconds: Some(age), ..RegionLag::default() }];
            let mut text = Text::default();
            render(&mut text, &LagView { volume: "v".into(), regions, quotas: vec![quota.clone()], ..LagView::default() });
            text.0.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
        };
        let expected = [("used_bytes", 4096), ("limit_bytes", 8192), ("used_inodes", 1)]
            .map(|(name, figure)| format!(r#"farshore_quota_{name}{{volume="v",kind="directory",id="7"}} {figure}"#));
        assert_eq!(series(0.5), expected);
        assert!(series(90.0).is_empty());
    }
}
