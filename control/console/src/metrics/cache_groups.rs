//! The cache groups, by what their members report. A member's counters begin anew when it restarts.

use super::{Labels, Text};
use farshore_wire::cache_group::{CacheGroupView, CacheMemberView};

type Figure = fn(&CacheMemberView) -> u64;
const FAMILIES: [(&str, &str, Figure); 7] = [
    ("farshore_cache_member_up", "1, or 0 while the member is away and keeps its share.", |it| u64::from(!it.is_away)),
    ("farshore_cache_member_size_bytes", "Size limit of the member's cache.", |it| it.figures.size_bytes),
    ("farshore_cache_member_used_bytes", "Size of the blocks in the member's cache.", |it| it.figures.used_bytes),
    ("farshore_cache_member_hits_total", "Reads of other clients that needed no request to a bucket.", |it| it.figures.hits),
    ("farshore_cache_member_misses_total", "Reads of other clients that needed a bucket.", |it| it.figures.misses),
    ("farshore_cache_member_served_bytes_total", "Stored bytes sent to other clients.", |it| it.figures.served_bytes),
    ("farshore_cache_member_spared_bytes_total", "Stored bytes sent without a request to a bucket.", |it| {
        it.figures.spared_bytes
    }),
];

pub(super) fn render(text: &mut Text, volume: &str, groups: &[CacheGroupView]) {
    let labels = |group: &CacheGroupView, it: &CacheMemberView| -> Labels {
        let of_group = [("volume", volume), ("region", &group.region), ("group", &group.name)];
        let all = of_group.into_iter().chain([("host", it.host.as_str()), ("member", &it.address)]);
        all.map(|(key, value)| (key, value.to_owned())).collect()
    };
    let members = || groups.iter().flat_map(|group| group.members.iter().map(move |member| (group, member)));
    for (name, help, figure) in FAMILIES {
        let samples: Vec<_> = members().map(|(group, member)| (labels(group, member), figure(member) as f64)).collect();
        text.family(name, help, &samples);
    }
}
