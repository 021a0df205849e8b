use super::sum;
use crate::deployment::{DATA_REGION, DEFAULT_TOPOLOGY};
use crate::observe::region_verdicts;
use farshore_types::Role;
use farshore_types::topology::Topology;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::roles::RegionRole;
use farshore_wire::view::{LagView, RegionLag};

fn view(region: &str, role: RegionRole, recoverable: Option<u64>, blocks_behind: Option<u64>) -> LagView {
    let (region, age_seconds, data_seconds_behind) = (region.into(), Some(0.0), Some(1.0));
    let regions =
        vec![RegionLag { region, role, recoverable, blocks_behind, age_seconds, data_seconds_behind, ..RegionLag::default() }];
    LagView { volume: "demo".into(), observer: "us-east".into(), primary: "us-east".into(), regions, ..LagView::default() }
}

fn both(first: LagView, second: LagView) -> LagView {
    let mut all = AdminAnswer::Lag(first);
    sum::add(&mut all, ZoneId(1), AdminAnswer::Lag(second)).unwrap();
    sum::finish(&mut all, &AdminCall::Lag, "us-east", 5_000_000);
    let AdminAnswer::Lag(all) = all else { panic!("{all:?}") };
    all
}

#[test]
fn law_28_a_figure_that_one_zone_lacks_is_unknown() {
    let mirror = |recoverable, blocks| view("eu-west", Role::Mirror.into(), Some(recoverable), blocks);
    for (second, sum) in [(Some(3), Some(5)), (None, None)] {
        let line = both(mirror(70, Some(2)), mirror(9, second)).regions.remove(0);
        assert_eq!((line.recoverable, line.blocks_behind), (Some(70), sum));
    }
}

#[test]
fn a_bucket_that_lacks_blocks_of_a_further_zone_has_no_index_and_is_not_taken_for_new() {
    let topology = Topology::parse(&[DEFAULT_TOPOLOGY, DATA_REGION].concat(), "topology.toml").unwrap();
    let name = &topology.regions().iter().find(|region| region.nodes.is_empty()).unwrap().name;
    let data = |recoverable, blocks| view(name, RegionRole::Data, recoverable, Some(blocks));
    for (second, index, is_new) in
        [(data(Some(9), 0), Some(70), false), (data(Some(9), 1), None, false), (data(None, 1), None, true)]
    {
        let all = both(data(Some(70), 0), second);
        assert_eq!(all.regions[0].recoverable, index);
        assert_eq!(region_verdicts(&topology, &all)[0].concerns.iter().any(|it| it.concern == "history"), is_new);
    }
}

#[test]
fn a_primary_does_not_serve_until_each_zone_has_started_its_epoch() {
    let primary = |epoch| LagView { epoch, ..view("us-east", Role::Primary.into(), Some(1), Some(0)) };
    assert_eq!(both(primary(2), primary(2)).regions[0].closed, None);
    assert_eq!(both(primary(2), primary(1)).regions[0].closed.as_deref(), Some("zone 1 has not started epoch 2 yet"));
}
