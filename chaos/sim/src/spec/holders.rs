//! The promises of a client (law 29, decision 0144): one change in one directory, and what the client would answer after it has returned.
//!
//! Time passes in ticks, as in [`promises`](super::promises). A connection delivers the leader's frames in order, after any delay, and the
//! client may leave it at any time. The client may read at a mirror, so an answer can come from any earlier state.

use super::{Spec, Steps};

/// The bounds of a search.
#[derive(Clone, Copy, Debug, Default)]
pub struct Holders {
    /// Whether the second leader is that of another cluster, which has no list of holders.
    pub is_switchover: bool,
    pub plant: Option<Plant>,
}

/// A fault that the product does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// A renewal overtakes a recall.
    Reordered,
    /// A promise counts from the arrival of its renewal, and not from the request.
    PromiseFromAnswer,
    OldAnswerKept,
    /// The leader forgets the promises of a connection that has ended for it.
    ForgottenAtClose,
    /// A client that is not on the list gets a promise.
    Unlisted,
    /// A new leader stops waiting for a client at its hello, which may be old.
    HelloBelieved,
    RenewalUnproven,
    FreezeNotDelayed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The change has returned, and the client would answer without it.
    StaleOpen,
    /// The change has returned, and the client would answer with it.
    OpenByPromise,
    Held,
    /// The change has returned although the client has not got the recall.
    HolderPassed,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Tick,
    /// `end_promises`, and its end.
    Suspend,
    Elect,
    /// `ClientGrantor::closed`.
    Close,
    /// `Holder::disconnected`, and a welcome by the second leader.
    Reconnect,
    /// `ClientGrantor::returned`.
    Return,
    /// `Holder::due`.
    Request,
    /// The two steps of `renewals::prepare`, and `shorten_list`.
    List,
    Prove,
    Unlist,
    /// `ClientGrantor::renew`.
    Renew,
    /// `Holder::promised` and `Holder::recalled`.
    TakePromised,
    TakeRecall,
    /// `ClientGrantor::reported`.
    Obeyed,
    /// `Holder::answered`, from a state with or without the change.
    Keep(bool),
    /// `ClientGrantor::applied`.
    Commit,
    /// `ClientGrantor::holds` is false at this leader. The second one may answer a repeated request.
    Reply(usize),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Table {
    #[default]
    None,
    Given,
    Recalling,
    /// The client has obeyed the recall, and the leader has not heard that yet.
    Obeyed,
}

/// Each index is a bool: whether it includes the change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Leader {
    applied: bool,
    table: Table,
    /// Whether the table was renewed in this tick, and whether that was before its recall.
    is_renewed: bool,
    holds: bool,
    is_closed: bool,
    is_suspended: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Request {
    is_recent: bool,
    is_proven: bool,
    is_answered: bool,
    /// The index of the promise, if the answer gives it.
    gives: Option<bool>,
    follows_recall: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    leader: usize,
    request: Option<Request>,
    is_renewed: bool,
    promise: Option<bool>,
    kept: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    leaders: [Leader; 2],
    leader: usize,
    is_listed: bool,
    /// Whether the second leader waits for the client.
    is_unheard: bool,
    client: Client,
    has_returned: bool,
}

impl Leader {
    fn recall(&mut self) {
        if self.table == Table::Given {
            (self.table, self.holds) = (Table::Recalling, self.is_renewed);
        }
    }
}

impl Holders {
    fn cluster(&self, state: &State, steps: &mut Steps<Self>) {
        steps.add(true, Action::Tick, |next| {
            (next.is_unheard, next.client.is_renewed) = (false, false);
            next.leaders.iter_mut().for_each(|leader| (leader.is_renewed, leader.holds) = (false, false));
            next.client.request = next.client.request.map(|request| Request { is_recent: false, ..request });
        });
        let first = state.leaders[0];
        steps.add(self.is_switchover, Action::Suspend, |next| {
            next.leaders[0].is_suspended = true;
            next.leaders[0].recall();
        });
        let is_drained = first.is_suspended && (!first.holds || self.has(Plant::FreezeNotDelayed));
        steps.add(state.leader == 0 && (!self.is_switchover || is_drained), Action::Elect, |next| {
            next.is_listed &= !self.is_switchover;
            (next.leader, next.is_unheard, next.leaders[1].applied) = (1, next.is_listed, first.applied);
        });
        steps.add(true, Action::Close, |next| {
            next.leaders[0].is_closed = true;
            if self.has(Plant::ForgottenAtClose) {
                next.leaders[0].table = Table::None;
            }
        });
        steps.add(state.client.leader < state.leader, Action::Reconnect, |next| {
            next.client = Client { leader: 1, ..Client::default() }
        });
        steps.add(state.client.leader == 1 || self.has(Plant::HelloBelieved), Action::Return, |next| next.is_unheard = false);
        let is_renewing =
            state.client.leader == state.leader && state.client.request.is_some_and(|it| it.is_proven && !it.is_answered);
        steps.add(!state.leaders[state.leader].is_renewed && !state.is_unheard && !is_renewing, Action::Unlist, |next| {
            next.is_listed = false
        });
        steps.add(!state.leaders[state.leader].applied, Action::Commit, |next| {
            next.leaders[state.leader].applied = true;
            next.leaders[state.leader].recall();
        });
        for (at, leader) in state.leaders.iter().enumerate() {
            let is_held = leader.holds || (at == 1 && state.is_unheard);
            steps.add(leader.applied && !is_held, Action::Reply(at), |next| next.has_returned = true);
        }
    }

    fn client(&self, state: &State, steps: &mut Steps<Self>) {
        let (client, at) = (state.client, state.client.leader);
        let (leader, leads) = (state.leaders[at], at == state.leader);
        for index in [false, state.leaders[state.leader].applied] {
            let is_covered = client.promise.is_some_and(|from| index || !from || self.has(Plant::OldAnswerKept));
            steps.add(is_covered, Action::Keep(index), |next| next.client.kept = Some(index));
        }
        let is_behind_answer = client.request.is_some_and(|request| request.is_answered && !request.follows_recall);
        steps.add(leader.table == Table::Recalling && !is_behind_answer, Action::TakeRecall, |next| {
            (next.client.promise, next.client.kept, next.leaders[at].table) = (None, None, Table::Obeyed);
        });
        steps.add(leader.table == Table::Obeyed, Action::Obeyed, |next| {
            (next.leaders[at].table, next.leaders[at].holds) = (Table::None, false)
        });
        let Some(request) = client.request else {
            return steps.add(true, Action::Request, |next| {
                next.client.request = Some(Request { is_recent: true, ..Request::default() })
            });
        };
        steps.add(leads, Action::List, |next| next.is_listed = true);
        steps.add(
            (leads || self.has(Plant::RenewalUnproven)) && (state.is_listed || self.has(Plant::Unlisted)),
            Action::Prove,
            |next| {
                next.client.request = Some(Request { is_proven: true, ..request });
            },
        );
        steps.add(
            request.is_proven && !request.is_answered && !leader.is_closed && !leader.is_suspended,
            Action::Renew,
            |next| {
                let (gives, follows_recall) =
                    ((leader.table == Table::None).then_some(leader.applied), leader.table == Table::Recalling);
                (next.leaders[at].table, next.leaders[at].is_renewed) = (gives.map_or(leader.table, |_| Table::Given), true);
                next.client.request = Some(Request { is_answered: true, gives, follows_recall, ..request });
            },
        );
        let is_behind_recall = request.follows_recall && leader.table == Table::Recalling && !self.has(Plant::Reordered);
        steps.add(request.is_answered && !is_behind_recall, Action::TakePromised, |next| {
            let is_renewed = request.is_recent || self.has(Plant::PromiseFromAnswer);
            next.client = Client { request: None, is_renewed, promise: request.gives.or(client.promise), ..client };
        });
    }
}

impl Spec for Holders {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        self.cluster(state, steps);
        self.client(state, steps);
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        let answer = state.client.kept.filter(|_| state.has_returned && state.client.is_renewed);
        match fact {
            Fact::StaleOpen => answer == Some(false),
            Fact::OpenByPromise => answer == Some(true),
            Fact::Held => state.leaders.iter().any(|leader| leader.applied && leader.holds),
            Fact::HolderPassed => state.has_returned && state.client.kept == Some(false),
        }
    }
}
