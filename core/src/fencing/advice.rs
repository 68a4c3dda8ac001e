//! What a member can find wrong about itself or its peers, and what an operator can do about it.
//!
//! The log line, `docs/FENCED.md` and the operator of the simulator all use these
//! values. So the simulator carries out the same steps that an operator reads.
//!
//! Laws:
//!  1. No step deletes data. A folder that is in the way is moved aside.
//!  2. A remedy names the case in which it helps, because only the operator knows which data are wanted.
//!  3. A log line has the one remedy that fits the evidence best. The manual has all.
//!  4. A log line advises giving up a member or its writes only if there is evidence from peers
//!     against them.
//!  5. A command names a member by its id. The cluster may know it by another name than its flags do.
//!
//! Worked example: a member contradicts the two others. If they serve, the operator replaces the member.
//! To keep the member's data instead, the operator starts a new cluster from them.

/// A problem that a member has detected: a broken assumption, or a reason why it cannot serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    Contradicted,
    Empty,
    Elsewhere,
    Misplaced,
    PeerContradicts,
    PeersAreEmpty,
    AwaitsData,
    NoLeader,
    OtherHistory,
    LostData,
    FoundedTwice,
    OldCopy,
    Removed,
    Stalled,
    FullBesideEtcd,
    LostDataInTakeover,
}

/// What a detected problem does to the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consequence {
    /// The member only logs the problem.
    GoesOn,
    /// The member stays up, and does none of its duties while the problem lasts.
    Fenced,
    Exits,
    /// The member goes on voting, and sends its clients to other members.
    Withdraws,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    OthersServe,
    ThisServes,
    DataAreElsewhere,
    NewOnPurpose,
    OthersWereRestored,
    HasMoved,
    WasRenamed,
    DataAreWanted,
    IsCopy,
    NewFolderIsWanted,
    MembersAreDown,
    IsLastCopy,
    MajorityIsLost,
    TakeoverGoesOn,
    TakeoverEnds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Stop,
    Start,
    StartWithListedName,
    SaveSnapshot,
    MoveAside,
    PutDataBack,
    PutFolderBack,
    RestoreSame,
    RestoreFromThis,
    Replace,
    UpdateUrls,
    StopPeers,
    ReplacePeers,
    StartOthers,
    StopAll,
    Force,
    CorrectUrls,
    RejoinOthers,
    FreeSpace,
    JoinAsShadow,
    GoBack,
}

/// A case, and the steps that fix the problem in that case.
pub type Remedy = (Case, &'static [Step]);

#[derive(Clone, Copy, Debug)]
pub struct Addressee<'a> {
    /// The member's name in its flags.
    pub name: &'a str,
    /// The name by which the cluster knows the member.
    pub listed_name: &'a str,
    pub id: &'a str,
    pub data_dir: &'a str,
    pub peer_urls: &'a str,
}

impl Addressee<'_> {
    /// The placeholder member for the advice in the manual.
    pub const ANY: Addressee<'static> = Addressee {
        name: "NAME",
        listed_name: "OLD_NAME",
        id: "ID",
        data_dir: "DIR",
        peer_urls: "URL",
    };
}

const REPLACE: Remedy = (Case::OthersServe, &[Step::Stop, Step::MoveAside, Step::Replace]);
const PUT_BACK: Remedy = (Case::DataAreElsewhere, &[Step::Stop, Step::PutDataBack, Step::Start]);
pub(crate) const START_OTHERS: Remedy = (Case::MembersAreDown, &[Step::StartOthers]);
const BEGIN_ANEW: Remedy = (Case::NewOnPurpose, &[Step::StopPeers, Step::Stop, Step::Start]);
const GO_BACK: Remedy = (Case::TakeoverEnds, &[Step::GoBack]);
pub(crate) const REBUILD: Remedy =
    (Case::MajorityIsLost, &[Step::StopAll, Step::Force, Step::CorrectUrls, Step::RejoinOthers]);
pub(crate) const REPLACE_PEERS: Remedy = (Case::ThisServes, &[Step::ReplacePeers]);
pub(crate) const STOP_COPY: Remedy = (Case::IsCopy, &[Step::Stop]);
pub(crate) const UPDATE_URLS: Remedy = (Case::HasMoved, &[Step::UpdateUrls]);
pub(crate) const RENAME_BACK: Remedy =
    (Case::WasRenamed, &[Step::Stop, Step::StartWithListedName, Step::UpdateUrls]);
const RESTORE_SAME: Remedy =
    (Case::OthersWereRestored, &[Step::MoveAside, Step::RestoreSame, Step::Start]);
const JOIN_AS_SHADOW: Remedy = (Case::TakeoverGoesOn, &[Step::JoinAsShadow]);

impl Finding {
    pub const ALL: [Finding; 16] = {
        use Finding::*;
        [
            Contradicted,
            PeerContradicts,
            Empty,
            Elsewhere,
            Misplaced,
            PeersAreEmpty,
            AwaitsData,
            NoLeader,
            OtherHistory,
            LostData,
            FoundedTwice,
            OldCopy,
            Removed,
            Stalled,
            FullBesideEtcd,
            LostDataInTakeover,
        ]
    };

    pub fn message(self) -> &'static str {
        match self {
            Finding::Contradicted => "this member's log contradicts that of the majority",
            Finding::Empty => "this member is empty, and a peer has data",
            Finding::Elsewhere => "the peers do not reach this process as their member",
            Finding::Misplaced => "the data directory is not the one that this member has opened",
            Finding::PeerContradicts => "a peer's log contradicts this member's",
            Finding::PeersAreEmpty => "peers are empty, and this member may have the last copy",
            Finding::AwaitsData => "this member is empty, and waits for a member with data",
            Finding::NoLeader => "this member has had no leader for a long time",
            Finding::OtherHistory => "the other members have another history than this one",
            Finding::LostData => {
                "this member's data directory is not the one the cluster knows it by"
            }
            Finding::FoundedTwice => {
                "a peer belongs to an earlier cluster that this member has founded"
            }
            Finding::OldCopy => {
                "this member's data directory is an old copy: its cluster has gone on"
            }
            Finding::Removed => "the member has been permanently removed from the cluster",
            Finding::Stalled => "this member cannot apply an entry of etcd",
            Finding::FullBesideEtcd => "this member's disk is full during a take-over",
            Finding::LostDataInTakeover => "this member has lost its data during a take-over",
        }
    }

    pub fn cause(self) -> &'static str {
        match self {
            Finding::Contradicted => {
                "Disks were rolled back to different moments, or were swapped."
            }
            Finding::Empty => {
                "Members without data have founded a new cluster beside one with data."
            }
            Finding::Elsewhere => {
                "The machine was cloned or moved, or has the disk of another member."
            }
            Finding::Misplaced => {
                "A folder was moved, swapped or deleted, or a volume was mounted over it."
            }
            Finding::PeerContradicts => {
                "A disk was rolled back or swapped, and this member ignores that peer."
            }
            Finding::PeersAreEmpty => "Peers have lost their data, and have founded a new cluster.",
            Finding::AwaitsData => "The member with data does not lead.",
            Finding::NoLeader => "No majority is connected and agrees.",
            Finding::OtherHistory => {
                "Only some members were restored, or from different snapshots."
            }
            Finding::Stalled => "A request is beyond the limits of a mixed cluster.",
            Finding::FullBesideEtcd => "The volume is too small, or has other files.",
            Finding::LostData | Finding::LostDataInTakeover => {
                "The member has started with an empty directory."
            }
            Finding::FoundedTwice => {
                "The member has founded its cluster again without data, and has taken writes."
            }
            Finding::OldCopy => "The disk is a copy from a time with only one voter.",
            Finding::Removed => {
                "The member was removed or replaced, or another one was forced to go on alone."
            }
        }
    }

    pub fn consequence(self) -> Consequence {
        use Finding::*;
        match self {
            Contradicted | Empty | Elsewhere | Misplaced => Consequence::Fenced,
            PeerContradicts | PeersAreEmpty | AwaitsData | NoLeader => Consequence::GoesOn,
            OtherHistory | LostData | FoundedTwice | OldCopy | Removed | LostDataInTakeover => {
                Consequence::Exits
            }
            Stalled | FullBesideEtcd => Consequence::Withdraws,
        }
    }

    /// Whether this problem fences the member, or makes the member ignore a peer.
    pub fn accuses(self) -> bool {
        self.consequence() == Consequence::Fenced || self == Finding::PeerContradicts
    }

    /// The remedies, the most harmless one first.
    pub fn remedies(self) -> &'static [Remedy] {
        use Step::*;
        match self {
            Finding::Contradicted => &[REPLACE, REBUILD],
            Finding::Removed => &[REPLACE, (Case::IsLastCopy, &[RestoreFromThis]), REBUILD],
            Finding::Empty | Finding::FoundedTwice => &[PUT_BACK, BEGIN_ANEW, REPLACE, REBUILD],
            Finding::Elsewhere => {
                &[STOP_COPY, UPDATE_URLS, RENAME_BACK, PUT_BACK, REPLACE, REBUILD]
            }
            Finding::Misplaced => &[
                (Case::DataAreWanted, &[SaveSnapshot, PutFolderBack]),
                (Case::NewFolderIsWanted, &[Stop, Start]),
            ],
            Finding::PeerContradicts | Finding::PeersAreEmpty => {
                &[START_OTHERS, REPLACE_PEERS, REPLACE, REBUILD]
            }
            Finding::AwaitsData => &[START_OTHERS, BEGIN_ANEW, REPLACE, REBUILD],
            Finding::NoLeader => &[START_OTHERS, RENAME_BACK, REPLACE, REBUILD],
            Finding::OtherHistory => &[RESTORE_SAME, REPLACE, REBUILD],
            Finding::Stalled => &[GO_BACK],
            Finding::FullBesideEtcd => &[(Case::TakeoverGoesOn, &[FreeSpace]), GO_BACK],
            Finding::LostDataInTakeover => &[PUT_BACK, JOIN_AS_SHADOW],
            Finding::LostData | Finding::OldCopy => &[PUT_BACK, REPLACE, REBUILD],
        }
    }

    /// The remedy for a case, or else the usual one.
    pub fn remedy(self, case: Case) -> Remedy {
        let fitting = self.remedies().iter().find(|remedy| remedy.0 == case);
        fitting.copied().unwrap_or(self.usual_remedy())
    }

    /// The remedy that fits best without further evidence. It discards data only if peers have
    /// provided evidence of the problem (law 4).
    pub fn usual_remedy(self) -> Remedy {
        match self {
            Finding::OtherHistory | Finding::LostData | Finding::OldCopy => REPLACE,
            Finding::FoundedTwice => BEGIN_ANEW,
            Finding::LostDataInTakeover => JOIN_AS_SHADOW,
            _ => self.remedies()[0],
        }
    }

    /// The advice for a log line, with exactly one remedy (law 3).
    pub fn advice(self, remedy: &Remedy, to: &Addressee<'_>) -> String {
        match (sentence(remedy, to), self.remedies()) {
            (only, [_]) => only,
            (best, _) => best + " For other cases, look this message up in docs/FENCED.md.",
        }
    }
}

pub fn sentence((case, steps): &Remedy, to: &Addressee<'_>) -> String {
    let steps: Vec<String> = steps.iter().map(|step| step.text(to)).collect();
    format!("{}: {}.", case.text(), steps.join("; "))
}

impl Case {
    fn text(self) -> &'static str {
        match self {
            Case::OthersServe => "If the other members serve the data that you want to keep",
            Case::ThisServes => "If this member serves the data that you want to keep",
            Case::DataAreElsewhere => {
                "If this member's newest data are elsewhere, as on a volume that is not mounted"
            }
            Case::NewOnPurpose => "If the cluster was founded anew on purpose",
            Case::OthersWereRestored => "If the others were restored, and this member was left out",
            Case::HasMoved => {
                "If the member has moved here with its newest data, and the other members serve"
            }
            Case::WasRenamed => {
                "If the member has moved here under a new name, and its old process will never run again"
            }
            Case::DataAreWanted => "If this member has data that you want to keep",
            Case::IsCopy => "If another process runs under this member's id",
            Case::NewFolderIsWanted => "If the folder that now has the path is the right one",
            Case::MembersAreDown => "If members are down or cut off",
            Case::IsLastCopy => "If this directory has the last copy of the data",
            Case::TakeoverGoesOn => "To go on with the take-over",
            Case::TakeoverEnds => "To go back to etcd, if the etcds still serve",
            Case::MajorityIsLost => {
                "If no majority can be started with the data that you want to keep, go on from one member, \
                 and give up the writes that it lacks"
            }
        }
    }
}

impl Step {
    fn text(self, to: &Addressee<'_>) -> String {
        let Addressee { name, listed_name, id, data_dir, peer_urls } = to;
        match self {
            Step::Stop => "stop this process".into(),
            Step::Start => "start the member".into(),
            Step::StartWithListedName => {
                format!("start it with `--name {listed_name}`, and do the same for other renamed members")
            }
            Step::SaveSnapshot => {
                "leave it running, and save them with `holdfast ctl snapshot save FILE`".into()
            }
            Step::PutFolderBack => "give the opened folder its path again, unless it was deleted".into(),
            Step::MoveAside => format!("move {data_dir}/member aside, out of {data_dir}"),
            Step::PutDataBack => format!("mount or move these data to {data_dir}"),
            Step::RestoreSame => "restore the same snapshot here".into(),
            Step::RestoreFromThis => format!("move {data_dir} to OLD, and make a new cluster with `holdfast util snapshot restore OLD` \
                 and the flags of each member"),
            Step::Replace => format!(
                "run `holdfast ctl member replace {id} --name {name} --peer-urls {peer_urls}` against the \
                 others, and start the member when the command says so"
            ),
            Step::UpdateUrls => {
                format!("run `holdfast ctl member update {id} --peer-urls {peer_urls}` against a member that serves")
            }
            Step::FreeSpace => format!("free space on the volume of {data_dir}, or enlarge it"),
            Step::JoinAsShadow => format!(
                "run `holdfast ctl member remove {id}`, and add a new learner with `holdfast ctl takeover next`"
            ),
            Step::GoBack => "leave this member running, and repeat `holdfast ctl takeover back`".into(),
            Step::StopPeers => "stop the members of the other cluster".into(),
            Step::ReplacePeers => "stop each peer that the message names, move its folder `member` \
                                   aside, and replace it with `holdfast ctl member replace` and its id"
                .into(),
            Step::StartOthers => "start them, and check the network".into(),
            Step::StopAll => "stop all members".into(),
            Step::Force => "start the chosen one, which must not be a removed member, once with `--force-new-cluster`".into(),
            Step::CorrectUrls => "run `holdfast ctl member update` if its peer URLs have changed".into(),
            Step::RejoinOthers => "for one other member at a time, move its folder `member` aside, \
                                   repeat `holdfast ctl member add` until it succeeds, and start it with the printed flags"
                .into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_one_remedy_and_gives_up_data_only_on_evidence_from_peers() {
        use Finding::*;
        let refused = [Contradicted, OtherHistory, LostData, OldCopy, Removed, LostDataInTakeover];
        for finding in Finding::ALL {
            let remedy = finding.usual_remedy();
            let advice = finding.advice(&remedy, &Addressee::ANY);
            let is_said = |it: &&Remedy| advice.contains(&sentence(it, &Addressee::ANY));
            assert_eq!(Vec::from_iter(finding.remedies().iter().filter(is_said)), [&remedy]);
            let harmful = [Step::MoveAside, Step::ReplacePeers, Step::Force, Step::JoinAsShadow];
            let gives_up = remedy.1.iter().any(|step| harmful.contains(step));
            assert_eq!(gives_up, refused.contains(&finding), "{finding:?}");
            assert!(
                !advice.contains("replace NAME") && !advice.contains("remove NAME"),
                "{advice}"
            );
        }
    }
}
