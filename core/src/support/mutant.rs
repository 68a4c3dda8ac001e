//! Switches on deliberate bugs, which prove that the simulator finds bugs.
//!
//! The bugs stand in the patches of the crate `holdfast-planted`, which makes a copy of the source
//! with them. `sim/MUTANTS.md` lists the bugs, and the checker that must find each.

use std::cell::Cell;

/// The planted bugs. The number of each is its name in `sim/MUTANTS.md`: 1 is M1.
#[expect(missing_docs, reason = "sim/MUTANTS.md describes each bug")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Bug {
    MessagesBeforeFlush = 1,
    VoteNotPersisted = 2,
    VoteAnsweredBeforeFlush = 3,
    LeaderCountsUnflushedEntry = 4,
    AppliedBeforeCommit = 5,
    LeaderReadsAlone = 6,
    ReadIndexWithoutHeartbeats = 7,
    ReadBeforeApplied = 9,
    SnapshotFateNotReported = 10,
    TicksWhileInstalling = 11,
    CampaignOrderLost = 12,
    MembersChangeAtAppend = 13,
    LearnerInQuorum = 14,
    RemovedMemberVotes = 16,
    AnswersEarlierRun = 17,
    OtherClusterAccepted = 18,
    ProposedAgain = 19,
    RequestIdLost = 20,
    LogChecksumsIgnored = 21,
    ConflictNotCut = 23,
    LogPurgedTooEarly = 28,
    PublishedPageReused = 35,
    CheckpointMarkTooNew = 36,
    LoneVoterAnswersEarly = 37,
    DeleteWithoutRevision = 38,
    RevisionPerOperation = 39,
    CompactionCrashTakesRevisionBack = 40,
    LastTombstoneDropped = 41,
    CompactedRevisionMissed = 42,
    EventsTwice = 43,
    SlowStreamLosesEvents = 44,
    ProgressTooEarly = 45,
    ResumedWatchGoesBack = 46,
    FutureWatchTooEarly = 47,
    CompactedReadInTxn = 48,
    FragmentNotMarked = 49,
    WrongPreviousPair = 50,
    LimitWithoutMore = 51,
    TiesOutOfOrder = 52,
    ZeroEndIsOrdinary = 53,
    DigestHasMember = 54,
    RevocationOrderDiffers = 55,
    NewLeaderShortensLease = 57,
    DeposedLeaderExpires = 58,
    FollowerRenewsLease = 59,
    RevocationInTwoChanges = 60,
    SnapshotWithoutLeases = 61,
    AuthRevisionIgnored = 62,
    AuthAppliedByOne = 63,
    SnapshotOfOtherPages = 64,
    SuperblockTooEarly = 65,
    ReadJoinsEarlierRound = 66,
    MemberIdReused = 67,
    AlarmNotReplicated = 68,
    QuotaInApply = 69,
    SnapshotWithoutTable = 70,
    FutureWatchProgress = 71,
    WindowOverdrawn = 72,
    ResetForgetsTurns = 73,
    RoomNotNoticed = 74,
    AnswerOnOtherStream = 75,
    FullStreamNotResumed = 76,
    CallsLeftBehind = 77,
    EdgeAnswersTooEarly = 78,
    PublishedWithinCommand = 90,
    RenewedDespiteNote = 91,
    WatchWithoutPermission = 92,
    BirthIgnored = 93,
    RestartGivesOthersUp = 94,
    ForcedClusterLosesEntries = 95,
    PastReadsCounted = 96,
    RenewalWithoutPermission = 97,
    AnyPassword = 98,
    LocalReadWithoutPermission = 99,
    PermissionsNotReloaded = 100,
    SnapshotFilesLost = 101,
    FirstTokensVoid = 102,
    ListPieceMistaken = 103,
    WholePieceNotSynced = 110,
    RefusedWriteCounted = 111,
    LogNotCompared = 120,
    ReadIndexTwice = 121,
    VoteDespiteLostEntry = 122,
    SortTargetIgnored = 130,
    LeaseListAtNewestRevision = 140,
    HashInverted = 141,
    PhysicalCompactionAnsweredEarly = 142,
    EdgesMissCompaction = 143,
    OldTokensStayValid = 144,
    TokensNeverExpire = 145,
    TokensNotProlonged = 146,
    GrantedTimeAsRemaining = 147,
    RemainingTimeTooShort = 148,
    ExpiryHitsNewLease = 149,
    QuotaIgnored = 150,
    ProgressQuestionIgnored = 151,
    LeasesExpireLate = 152,
    AlarmNotCleared = 153,
    ReadsInOldTerm = 154,
    EncryptedTwice = 155,
    RestoreGoesTooFar = 160,
    ArchiveChecksumsIgnored = 161,
    ArchiveGivesUp = 162,
    ArchiveKeepsTooLittle = 163,
    ProposalTermIgnored = 170,
    ProposedAgainAfterSnapshot = 171,
    ChangeNotSaved = 180,
    FileRemovedUnderReader = 181,
    BlockOfOtherFile = 182,
    SegmentNotWitnessed = 190,
    EndNotWitnessed = 191,
    LostLogBegunAnew = 192,
    OldCopyGoesOn = 200,
    OldCopyNotMarked = 201,
    OnePeerBelieved = 202,
    StaleMemberGoesOn = 203,
    OldClusterHeard = 204,
    ForceLeavesNoMarker = 205,
    StateServedBeforeRelease = 210,
    IdleEdgeKeepsFiles = 211,
    TermNotStaged = 212,
    AppliedBeyondUnsavedLimit = 220,
    LaterRecordsCountAsSaved = 221,
    EntriesUndated = 230,
    TimePastEndRestored = 231,
    ClockJumpStays = 232,
    RetentionTrustsClock = 233,
    LogNotKeptForArchive = 240,
    ArchiveSkipsOldLog = 241,
    EmptiedArchiveUnnoticed = 242,
    GapNotCounted = 243,
}

thread_local!(static ACTIVE: Cell<u16> = const { Cell::new(0) });

/// Whether this source contains the bugs. A patch changes this line.
const IS_PLANTED: bool = false;

impl Bug {
    /// Whether the bug is switched on in this thread.
    pub fn is_on(self) -> bool {
        ACTIVE.get() == self as u16
    }
}

/// Switches the bug with this number on in this thread; 0 switches off.
pub fn activate(number: u16) {
    let is_possible = IS_PLANTED || number == 0;
    assert!(is_possible, "this source has no planted bugs: `sim/MUTANTS.md` says how to get them");
    ACTIVE.set(number);
}
