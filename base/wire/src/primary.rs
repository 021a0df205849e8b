//! Finds out from the clusters which region is primary now. A topology names only the initial primary (law 23).
//!
//! The answer of one cluster is not enough: a deposed primary may still believe that it is primary, and a mirror that was cut off
//! still names the primary that it last followed. So nodes of every region are asked, and the newest epoch counts (law 8).

use crate::admin::Health;
use crate::admin_client::{AdminClient, AdminError, describe_failure};
use farshore_macros::boxed;
use farshore_types::{ClusterId, EpochId, Rank};
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long other regions may take to contradict a leader that is the primary after a failover. The lost region may hang for good.
const GRACE: Duration = Duration::from_millis(500);
/// Once a node has named the primary, the others count as silent if none has made a step towards its answer for so long.
const SILENCE: Duration = Duration::from_secs(1);

/// Ranks an answer that names the primary of an epoch; the greatest wins. The epoch's [`Rank`] counts first, and within one epoch
/// the primary's own answer. `cluster` is the primary's, if the caller knows it.
pub fn weight(failovers: u32, epoch: u64, cluster: Option<ClusterId>, is_own: bool) -> (Rank, bool) {
    (Rank { failovers, epoch: EpochId { number: epoch, cluster: cluster.unwrap_or_default() } }, is_own)
}

/// The primary's region according to the nodes' answers; `None` if no node knows it.
fn among<'a>(nodes: impl Iterator<Item = &'a Health>) -> Option<&'a str> {
    let nodes: Vec<&Health> = nodes.collect();
    let cluster = |region: &str| nodes.iter().find(|node| node.region == region).map(|node| ClusterId(node.cluster));
    let words = nodes.iter().copied().filter_map(|node| Some((node, node.primary.as_deref()?)));
    let newest =
        words.max_by_key(|(node, primary)| weight(node.failovers, node.epoch, cluster(primary), *primary == node.region));
    newest.map(|(_, primary)| primary)
}

/// Whether the node leads a cluster that considers itself the primary of a volume that has had a failover.
fn has_taken_over(node: &Health) -> bool {
    node.is_leader && node.failovers > 0 && node.primary.as_ref() == Some(&node.region)
}

/// The region that is primary, and the nodes that answered the question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovery {
    pub primary: String,
    /// The rank of the primary's epoch; possibly a little lower if none of the primary's nodes has answered.
    pub rank: Rank,
    /// Addresses of the nodes that answered. Any other node is dead, hangs, or was slower than the others.
    pub responsive: Vec<String>,
    /// The address of the primary's leader, if it is among them.
    pub leader: Option<String>,
}

/// A node's address, and its answer.
type Answer = (String, Result<Health, AdminError>);

/// Whether a quorum of the cluster that includes `address` has answered: the leader, and a majority of voters that follow this leader.
/// A majority alone is not enough, because followers apply a new epoch later than their leader.
pub(crate) fn has_quorum(answers: &[Answer], address: &str) -> bool {
    let informed =
        || answers.iter().filter_map(|(from, answer)| Some((from, answer.as_ref().ok().filter(|node| node.primary.is_some())?)));
    informed().filter(|(_, node)| node.is_leader).any(|(_, leader)| {
        let voters = || leader.members.iter().filter(|member| member.voter);
        let following =
            voters().filter(|voter| informed().any(|(from, node)| *from == voter.address && node.leader == leader.leader));
        leader.members.iter().any(|member| member.address == address) && following.count() > voters().count() / 2
    })
}

/// Waits until each node has answered, or a quorum of its cluster. For a client that only reads in the region `reader`, an answer from that
/// region is enough if it names another region as primary: a region knows when it is a mirror. After a failover the wait ends with
/// [`GRACE`]. With any word on the primary, it also ends when the other nodes have `stalled`.
async fn gather(
    addresses: &[String],
    arriving: impl Stream<Item = Answer>,
    reader: Option<&str>,
    stalled: impl Future<Output = ()>,
) -> Vec<Answer> {
    let (mut arriving, mut stalled) = (std::pin::pin!(arriving), std::pin::pin!(stalled));
    let mut answers: Vec<Answer> = vec![];
    let mut end: Option<Instant> = None;
    loop {
        let is_named = answers.iter().any(|(_, answer)| answer.as_ref().is_ok_and(|node| node.primary.is_some()));
        let next = tokio::select! {
            biased;
            next = arriving.next() => next,
            () = async { sleep_until(end.unwrap_or_else(Instant::now)).await }, if end.is_some() => None,
            () = &mut stalled, if is_named => None,
        };
        let Some((from, answer)) = next else { break };
        if end.is_none() && answer.as_ref().is_ok_and(has_taken_over) {
            end = Some(Instant::now() + GRACE);
        }
        let is_mirror = |node: &Health| node.primary.as_ref().is_some_and(|primary| *primary != node.region);
        let is_enough = answer.as_ref().is_ok_and(|node| reader == Some(node.region.as_str()) && is_mirror(node));
        answers.push((from, answer));
        let is_covered = |address: &String| answers.iter().any(|(from, _)| from == address) || has_quorum(&answers, address);
        if is_enough || addresses.iter().all(is_covered) {
            break;
        }
    }
    answers
}

impl AdminClient {
    async fn answer_of(&self, address: &str) -> Answer {
        (address.to_owned(), self.health(address).await)
    }

    /// Finds the region that is primary now. `addresses` are the nodes of all regions. A client that only reads in one region names it
    /// as `reader`. If that is a mirror, it waits for no other region.
    #[boxed]
    pub async fn discover(&self, addresses: &[String], reader: Option<&str>) -> Result<Discovery, AdminError> {
        let asked: FuturesUnordered<_> = addresses.iter().map(|address| self.answer_of(address)).collect();
        let answers = gather(addresses, asked, reader, self.dialer.stalled_for(SILENCE)).await;
        let heard = || answers.iter().filter_map(|(from, answer)| Some((from, answer.as_ref().ok()?)));
        let nodes = || heard().map(|(_, node)| node);
        if let Some(region) = among(nodes()) {
            let cluster = nodes().find(|node| node.region == region).map(|node| ClusterId(node.cluster));
            let naming = nodes().filter(|node| node.primary.as_deref() == Some(region));
            let rank = naming.map(|node| weight(node.failovers, node.epoch, cluster, false).0).max().unwrap_or_default();
            let leader = heard().find(|(from, node)| node.is_leader && node.region == region && has_quorum(&answers, from));
            let (responsive, leader) = (heard().map(|(from, _)| from.clone()).collect(), leader.map(|(from, _)| from.clone()));
            return Ok(Discovery { primary: region.to_owned(), rank, responsive, leader });
        }
        let health: Vec<_> = answers.into_iter().map(|(_, answer)| answer).collect();
        // A node of another volume or protocol gives the same answer to every retry.
        if let Some(error) = health.iter().filter_map(|health| health.as_ref().err()).find(|error| !error.is_transient()) {
            return Err(error.clone());
        }
        Err(AdminError::NoPrimary {
            asked: addresses.join(", "),
            detail: describe_failure(&health, "and the volume is not formatted there"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::MemberView;
    use futures::FutureExt;
    use std::future::pending;

    fn node(region: &str, epoch: u64, primary: Option<&str>) -> Health {
        Health { region: region.to_owned(), epoch, primary: primary.map(str::to_owned), ..Health::default() }
    }

    #[test]
    fn law_8_the_newest_epoch_says_who_is_primary() {
        let deposed = node("us-east", 1, Some("us-east"));
        let cut_off = node("ap-south", 1, Some("us-east"));
        let promoted = node("eu-west", 2, Some("eu-west"));
        for order in [[&deposed, &cut_off, &promoted], [&promoted, &cut_off, &deposed]] {
            assert_eq!(among(order.into_iter()), Some("eu-west"));
        }
        assert_eq!(among([&deposed, &cut_off].into_iter()), Some("us-east"));
        assert_eq!(among([&cut_off].into_iter()), Some("us-east"), "a mirror knows it when the primary's region is lost");
        assert_eq!(among([&node("us-east", 0, None)].into_iter()), None, "a volume that has not begun has no primary");
    }

    /// The answer of one of a region's three nodes, which takes the node `leader` for its leader and us-east for the primary.
    fn answer(region: &str, id: u64, leader: u64) -> Answer {
        let address = |id: u64| format!("{region}-{id}");
        let member = |id| MemberView { id, name: address(id), address: address(id), voter: true, behind: None, answers: None };
        let members = (1..=3).map(member).collect();
        (address(id), Ok(Health { leader: Some(leader), is_leader: id == leader, members, ..node(region, 1, Some("us-east")) }))
    }

    /// Whether the search ends with these answers, while the other nodes hang.
    fn ends(answers: Vec<Answer>, reader: Option<&str>) -> bool {
        let addresses = ["us-east-1", "us-east-2", "us-east-3", "eu-west-1", "eu-west-2", "eu-west-3"].map(str::to_owned);
        gather(&addresses, then_hanging(answers), reader, pending()).now_or_never().is_some()
    }

    fn then_hanging(answers: Vec<Answer>) -> impl Stream<Item = Answer> {
        futures::stream::iter(answers).chain(futures::stream::pending())
    }

    #[test]
    fn nodes_that_have_stalled_are_awaited_only_while_nobody_has_named_the_primary() {
        let addresses = ["us-east-1", "eu-west-1"].map(str::to_owned);
        let ends = |first: Answer| gather(&addresses, then_hanging(vec![first]), None, async {}).now_or_never().is_some();
        assert!(ends(answer("us-east", 1, 1)));
        assert!(!ends((addresses[0].clone(), Ok(node("us-east", 0, None)))));
    }

    #[test]
    fn who_reads_from_a_mirror_waits_for_no_region_that_is_cut_off() {
        let answers = || vec![answer("us-east", 1, 1), answer("eu-west", 1, 1)];
        assert!(ends(answers(), Some("eu-west")));
        // A region that believes to be primary may have been deposed, and a writer needs the newest word.
        assert!(!ends(answers(), Some("us-east")) && !ends(answers(), None));
    }

    #[test]
    fn law_8_a_quorum_of_each_region_ends_the_search_and_nothing_less() {
        let with = |others: &[(u64, u64)]| {
            let mut answers = vec![answer("us-east", 2, 2), answer("us-east", 3, 2)];
            answers.extend(others.iter().map(|(id, leader)| answer("eu-west", *id, *leader)));
            ends(answers, None)
        };
        assert!(with(&[(1, 1), (2, 1)]), "one node of each region hangs");
        assert!(!with(&[]), "the silent region may have been promoted");
        assert!(!with(&[(1, 1)]), "a leader alone may be deposed");
        assert!(!with(&[(2, 1), (3, 1)]), "followers may lag");
        assert!(!with(&[(1, 1), (2, 3)]), "the silent node may be the new leader");
    }

    #[test]
    fn of_one_epoch_the_primary_itself_is_believed() {
        let itself = node("eu-west", 2, Some("eu-west"));
        let other = node("us-east", 2, Some("us-eats"));
        assert_eq!(among([&itself, &other].into_iter()), Some("eu-west"));
        assert_eq!(among([&other, &itself].into_iter()), Some("eu-west"));
    }

    #[test]
    fn law_8_failovers_rank_before_the_number_and_the_cluster_after_it() {
        let switched = node("us-east", 5, Some("us-east"));
        let promoted = |region: &str, cluster| Health { failovers: 1, cluster, ..node(region, 2, Some(region)) };
        let (eu, ap) = (promoted("eu-west", 1), promoted("ap-south", 2));
        assert_eq!(among([&eu, &switched].into_iter()), Some("eu-west"));
        for order in [[&eu, &ap], [&ap, &eu]] {
            assert_eq!(among(order.into_iter()), Some("ap-south"));
        }
    }

    #[tokio::test]
    async fn after_a_failover_a_region_that_hangs_gets_only_a_grace() {
        let promoted = Health { failovers: 1, is_leader: true, ..node("eu-west", 2, Some("eu-west")) };
        let addresses = ["eu-west-1", "ap-south-1", "us-east-1"].map(str::to_owned);
        let answers = [(addresses[0].clone(), Ok(promoted)), answer("ap-south", 1, 1)];
        let gathered = gather(&addresses, then_hanging(answers.into()), None, pending());
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), gathered).await.unwrap().len(), 2);
    }
}
