//! The table of planted bugs. The comment above each row says why the simulator catches the bug.
//!
//! `sim/planted/tests/bugs.rs` generates the list in `sim/MUTANTS.md` from this text, so each row
//! stays on one line.

use holdfast_core::support::mutant::Bug;

use super::Mutant;

#[rustfmt::skip]
pub(crate) const MUTANTS: [Mutant; 181] = [
    // A follower acknowledges an entry and loses its power. Then a leader without the entry is
    // elected.
    row(Bug::MessagesBeforeFlush, "R7", 974, "messages are sent before the log is flushed"),
    // A member restarts in an earlier term than that of its last message. In one of several hundred
    // seeds, a term also has two leaders (R1).
    row(Bug::VoteNotPersisted, "R3", 15, "term and vote are not saved"),
    // A member forgets a vote that it has sent but not flushed. Voters lose their power during an
    // election.
    row(Bug::VoteAnsweredBeforeFlush, "R3", 15, "a vote is sent before it is flushed"),
    // The entry commits with one follower's answer, although only that follower has it on disk.
    // Then the leader loses its power.
    row(Bug::LeaderCountsUnflushedEntry, "R7", 142, "a leader counts its own entry before it is flushed"),
    // A later leader replaces an entry that was applied.
    row(Bug::AppliedBeforeCommit, "R2", 3, "entries are applied before they are committed"),
    // A leader that was cut off does not know the writes of its successor.
    row(Bug::LeaderReadsAlone, "K1", 33, "a leader answers reads without asking the other members"),
    // A deposed leader serves stale reads, as in M6, but the bug is one layer lower.
    row(Bug::ReadIndexWithoutHeartbeats, "K1", 5_000_000_000_054, "a leader takes its commit index as read index without a round of heartbeats"),
    // A follower answers from a state that is older than acknowledged writes.
    row(Bug::ReadBeforeApplied, "K1", 5_000_000_000_000, "a read is answered before its read index is applied"),
    // After a lost transfer, the follower stays behind for ever.
    row(Bug::SnapshotFateNotReported, "V3", 5_000_000_000_328, "Raft is not told how a snapshot transfer ended"),
    // The member becomes a candidate, and the crate `raft` panics. Followers on slow disks are cut
    // off again while they install a snapshot.
    row(Bug::TicksWhileInstalling, "P0", 3_000_000_000_116, "a member handles ticks and messages while it installs a snapshot"),
    // Clients move the leadership. The chosen member must have started its election by the end of
    // its turn.
    row(Bug::CampaignOrderLost, "V1", 1, "an order to start an election at once is lost"),
    // Two of four voters commit the removal of a voter. The checker computes the majority of each
    // commit from the applied members.
    row(Bug::MembersChangeAtAppend, "R11", 2_000_000_000_006, "a membership change takes effect when it is appended"),
    // A candidate asks the learner for its vote.
    row(Bug::LearnerInQuorum, "R10", 30, "a learner is added as a voter"),
    // A candidate asks the removed member for its vote.
    row(Bug::RemovedMemberVotes, "R10", 0, "a removed member keeps its vote"),
    // Each run of a member numbers its requests from the start. So an entry of an earlier run
    // answers a new request. Messages of an earlier run cannot affect Raft: a connection ends with
    // the process, and followers acknowledge nothing that a crash can lose.
    row(Bug::AnswersEarlierRun, "K1", 5_000_000_000_129, "requests of an earlier run count as requests of this run"),
    // A copy of a member connects, with the same member id and data directory id, but from another
    // cluster. It sends a proposal that nobody in this cluster has made.
    row(Bug::OtherClusterAccepted, "R8", 20_000_000_000_040, "a member accepts messages of another cluster"),
    // A request id is applied twice.
    row(Bug::ProposedAgain, "R9", 0, "a proposal is made again when its answer is late"),
    // The log has an entry without a request id.
    row(Bug::RequestIdLost, "R8", 0, "a forwarded proposal loses its request id"),
    // A batch of several sectors that was only partly written counts as whole.
    row(Bug::LogChecksumsIgnored, "R2", 3_000_000_000_262, "the checksums of the log are not checked"),
    // After a restart, entries come back that a new leader had replaced.
    row(Bug::ConflictNotCut, "R2", 10_000_000_000_051, "a conflicting append does not cut the log"),
    // A crash between the purge and the checkpoint leaves a gap between the old checkpoint and the log.
    row(Bug::LogPurgedTooEarly, "R6", 11, "the log is purged before the checkpoint is durable"),
    // A checkpoint or a long read finds other keys in the page. Pages are freed by epochs, so there are no
    // reference counts that could be wrong. It imitates <https://github.com/etcd-io/etcd/issues/20271>.
    row(Bug::PublishedPageReused, "R5", 6, "a tree page that a published root still uses is overwritten"),
    // After a restart, the entries that the checkpoint names but lacks are never applied. Data and
    // applied index are saved together, so they can differ only between memory and disk. It
    // imitates <https://github.com/etcd-io/etcd/issues/13766>.
    row(Bug::CheckpointMarkTooNew, "R5", 1, "a checkpoint names a later log entry than its data contain"),
    // A crash loses the only copy of an acknowledged write. It imitates
    // <https://github.com/etcd-io/etcd/issues/14370>.
    row(Bug::LoneVoterAnswersEarly, "R7", 38, "the only voter answers before the flush"),
    // The revision in the answer differs from the model's.
    row(Bug::DeleteWithoutRevision, "K1", 0, "a delete does not get a revision of its own"),
    // The revision in the answer differs from the model's.
    row(Bug::RevisionPerOperation, "K1", 3, "each operation of a transaction gets a revision of its own"),
    // Compactions handle one record per turn, and members crash between these turns. It imitates
    // <https://github.com/etcd-io/etcd/issues/17780>.
    row(Bug::CompactionCrashTakesRevisionBack, "K1", 75_000_000_000_616, "a crash during a compaction takes the newest revision back"),
    // Watchers start exactly at the compacted revision, where the deletion is. It imitates
    // <https://github.com/etcd-io/etcd/issues/18089>.
    row(Bug::LastTombstoneDropped, "W3", 8_000_000_000_027, "a watch misses the deletion of a key whose row was compacted"),
    // Watchers start exactly at the compacted revision. It imitates
    // <https://github.com/etcd-io/etcd/issues/19179>.
    row(Bug::CompactedRevisionMissed, "W3", 8, "a watch that starts at the compacted revision misses that revision"),
    // Transactions write several keys. It imitates <https://github.com/etcd-io/etcd/issues/17247>.
    row(Bug::EventsTwice, "W2", 1, "some events of a transaction are sent twice"),
    // Some clients read slowly, and miss events. It imitates
    // <https://github.com/etcd-io/etcd/issues/17529>.
    row(Bug::SlowStreamLosesEvents, "W3", 13, "a slow watch stream loses events"),
    // Clients ask for progress while they are behind. It imitates
    // <https://github.com/etcd-io/etcd/issues/15220>.
    row(Bug::ProgressTooEarly, "W6", 3, "progress is reported before the events up to there are sent"),
    // Members install snapshots while watch streams are open. It imitates
    // <https://github.com/etcd-io/etcd/issues/15271>.
    row(Bug::ResumedWatchGoesBack, "W1", 75, "after a jump of the store, a watch goes back to earlier revisions"),
    // Watchers resume on members that are behind. It imitates
    // <https://github.com/etcd-io/etcd/issues/20221>.
    row(Bug::FutureWatchTooEarly, "W9", 8, "a watch from a future revision gets earlier events"),
    // The model refuses the transaction. It imitates
    // <https://github.com/etcd-io/etcd/issues/18667>.
    row(Bug::CompactedReadInTxn, "K5", 3, "a transaction reads a compacted revision"),
    // Half of the watchers accept fragments, and fragments are small.
    row(Bug::FragmentNotMarked, "W4", 0, "a revision is split over several responses that are not marked as fragments"),
    // The checker compares the previous pair with the model's.
    row(Bug::WrongPreviousPair, "W7", 0, "an event has the previous pair of another revision"),
    // The model's answer has `more` set.
    row(Bug::LimitWithoutMore, "K3", 0, "a range with a limit does not say that there are more keys"),
    // Transactions write several keys at one revision.
    row(Bug::TiesOutOfOrder, "K3", 0, "keys with equal sort values are not in key order"),
    // Clients that use HTTP/2 send such a range end.
    row(Bug::ZeroEndIsOrdinary, "K3", 1, "a range end of one zero byte counts as an ordinary end"),
    // Members compact at different times, and report different data although the data are equal.
    row(Bug::DigestHasMember, "A2", 10_000_000_000_052, "the digest of applied entries contains something that differs between members"),
    // The order of the tombstones differs between members. No hash map in the core could bring such
    // an order into the applied state.
    row(Bug::RevocationOrderDiffers, "R5", 73_000_000_000_623, "a revocation deletes the keys in an order that differs between members"),
    // Leases expire too early after an election.
    row(Bug::NewLeaderShortensLease, "L4", 7, "a new leader gives a lease less than its TTL"),
    // The new leader has renewed these leases. It imitates <https://github.com/etcd-io/etcd/issues/15247>.
    row(Bug::DeposedLeaderExpires, "L1", 50_000_000_000_106, "a deposed leader goes on expiring leases"),
    // The lease was revoked before the keepalive was sent.
    row(Bug::FollowerRenewsLease, "L5", 24_000_000_000_055, "a follower answers a keepalive from its memory"),
    // The keys of one lease show different revisions.
    row(Bug::RevocationInTwoChanges, "L3", 0, "a revocation deletes each key at a revision of its own"),
    // A follower that has installed a snapshot differs from the others.
    row(Bug::SnapshotWithoutLeases, "R5", 3, "a snapshot lacks the leases"),
    // The model refuses requests that were admitted before the last change of users.
    row(Bug::AuthRevisionIgnored, "A1", 3, "a request with an old auth revision is not refused"),
    // The members' tables differ.
    row(Bug::AuthAppliedByOne, "R5", 2, "only one member applies a change of users"),
    // Two followers are behind at the same time.
    row(Bug::SnapshotOfOtherPages, "R5", 10_000_000_000_577, "of two snapshots that are sent at once, the second has the files of the first"),
    // The simulated disk checks all files behind a superblock when it is written, even without a
    // power failure. Files are never rewritten in place, so this is the only way in which
    // reclaiming space could lose a page. It imitates
    // <https://github.com/etcd-io/etcd/issues/14685>.
    row(Bug::SuperblockTooEarly, "D1", 0, "a superblock names files that are not durable"),
    // A paused or slow member serves reads by a confirmation that is older than these reads. It
    // imitates <https://github.com/etcd-io/etcd/issues/20418>.
    row(Bug::ReadJoinsEarlierRound, "K1", 17_000_000_000_122, "a read is served by a round of heartbeats that began before it"),
    // An operator adds a removed member with its old URLs.
    row(Bug::MemberIdReused, "R10", 2_000_000_000_022, "the id of a removed member is used again"),
    // The member that raised the alarm refuses commands in the log, long after it has room again.
    row(Bug::AlarmNotReplicated, "A3", 19, "an alarm is not replicated"),
    // Members have different quotas, so one member skips a write that the others apply.
    row(Bug::QuotaInApply, "R5", 1_000_000_000_019, "each member checks its own quota when it applies an entry"),
    // A follower that was behind differs from the others.
    row(Bug::SnapshotWithoutTable, "R5", 3, "a snapshot lacks the table of keys with a lease"),
    // Watchers resume on members that are behind. It imitates
    // <https://github.com/etcd-io/etcd/issues/20221>.
    row(Bug::FutureWatchProgress, "W9", 0, "progress is reported on a watch that starts in the future"),
    // Clients with windows of a few bytes count the bytes that they receive.
    row(Bug::WindowOverdrawn, "H2", 1, "the server sends more than the window of a stream allows"),
    // Answers wait for the connection's window while another call is cancelled.
    row(Bug::ResetForgetsTurns, "H3", 2_000_000_000_030, "the reset of one stream takes away the other streams' turns to send"),
    // Requests that are refused at once fill a small output buffer. Nothing else wakes the
    // connection's task.
    row(Bug::RoomNotNoticed, "H3", 4, "a connection that has room again neither reads nor handles what has arrived"),
    // A connection has several open calls.
    row(Bug::AnswerOnOtherStream, "H1", 1, "an answer is sent on the newest stream"),
    // A watcher that was slow gets nothing more.
    row(Bug::FullStreamNotResumed, "V5", 1_000_000_000_011, "a stream that was full is not told that it can go on"),
    // Connections break with open calls. At the end of a run, the server must hold no calls.
    row(Bug::CallsLeftBehind, "H3", 4, "a connection that ends leaves its calls open"),
    // Members have several edges, whose turns come later than the driver's.
    row(Bug::EdgeAnswersTooEarly, "K1", 1_000_000_000_001, "an edge on another thread gets answers before the state that they depend on"),
    // The state after half of a deletion and the state after all of it name the same log entry.
    row(Bug::PublishedWithinCommand, "R5", 1, "the state is published in the middle of a command"),
    // The next leader gives the lease only the older remaining time from the log.
    row(Bug::RenewedDespiteNote, "L1", 11_000_000_000_013, "a renewal is confirmed while the log still has an older note of the time left"),
    // Watching clients have tokens of users whose permissions change.
    row(Bug::WatchWithoutPermission, "A4", 1, "a watch is created without checking permissions"),
    // Members lose their disks and come back under their old ids.
    row(Bug::BirthIgnored, "R12", 2_000_000_000_035, "a member that comes back with another birth is accepted"),
    // Only an operator may order a member to remove all others.
    row(Bug::RestartGivesOthersUp, "R13", 0, "a member that restarts removes all others"),
    // The last member has entries that others have applied, but may not know that they are committed.
    row(Bug::ForcedClusterLosesEntries, "R2", 1_000_000_000_059, "a forced new cluster drops entries that were not known to be committed"),
    // A client reads an old value of a key after a checkpoint that has reclaimed space.
    row(Bug::PastReadsCounted, "A2", 3, "a checkpoint deletes values that only reads of old revisions need"),
    // Clients renew leases to which others, with more permissions, have attached keys.
    row(Bug::RenewalWithoutPermission, "A5", 1, "a lease is renewed without checking permissions"),
    // A login succeeds with a password that the user does not have at that time. The checker knows
    // the passwords.
    row(Bug::AnyPassword, "A6", 1, "every password is accepted"),
    // Users read keys that they may not read any more, and no state of the member allows it.
    row(Bug::LocalReadWithoutPermission, "A5", 1, "a serializable read does not check permissions"),
    // The member goes on with its old users, and refuses commands that the others carry out. It
    // imitates <https://github.com/etcd-io/etcd/issues/14571>.
    row(Bug::PermissionsNotReloaded, "R5", 2_000_000_000_010, "permissions are not loaded again when a snapshot is installed"),
    // The next snapshot offer deletes these files, and the member cannot start any more. It
    // imitates <https://github.com/etcd-io/etcd/issues/18055>.
    row(Bug::SnapshotFilesLost, "R6", 2_000_000_000_562, "the receiver of a snapshot keeps its files on its own list after the installation"),
    // A user who logs in after a restart is refused at once.
    row(Bug::FirstTokensVoid, "A7", 7, "tokens from the first log entries after a member's start are void"),
    // The next list has an old value of another key in that piece.
    row(Bug::ListPieceMistaken, "K1", 4_000_000_000_003, "a cached piece of a list is identified by its first change alone"),
    // The simulated disk checks durability at each superblock write. In most seeds a piece has one
    // or two pages, so many files end with a full piece.
    row(Bug::WholePieceNotSynced, "D1", 3, "a file that ends with a full piece is not synced"),
    // The next batch records the refused one as durable, and a start finds that it is missing.
    row(Bug::RefusedWriteCounted, "R6", 1_000_000_000_011, "a log write that a full disk has refused counts as done"),
    // A member comes back with an older copy of its disk, which has entries that were never
    // committed. Heartbeats commit them.
    row(Bug::LogNotCompared, "R2", 44_000_000_000_531, "a leader trusts a follower's log that it has not compared"),
    // A deposed leader gets an old request again, and late answers to that request's first
    // heartbeat round. These answers confirm reads that came in between.
    row(Bug::ReadIndexTwice, "K1", 2_000_000_000_125, "a request for a read index counts each time that it arrives"),
    // The leader dies right after telling the member of its lost entries, and the third member
    // lacks them too.
    row(Bug::VoteDespiteLostEntry, "R7", 316_000_000_000_327, "a member that has lost acknowledged entries votes for a candidate that lacks them, too"),
    // Long lists are read in pieces while the state changes.
    row(Bug::LeaseListAtNewestRevision, "K9", 4_000_000_000_052, "a list of leases, or of a lease's keys, names the newest revision"),
    // All members agree, but the model computes its own hash of the same revisions.
    row(Bug::HashInverted, "K7", 0, "all bits of HashKV are inverted"),
    // The member that answers still has the rows of deleted keys.
    row(Bug::PhysicalCompactionAnsweredEarly, "K10", 3, "a physical compaction is answered when it is decided"),
    // Clients that have sent a physical compaction to such an edge wait for ever.
    row(Bug::EdgesMissCompaction, "K10", 2_000_000_000_012, "edges on other threads are not told that a compaction is finished"),
    // Passwords change while their users go on sending requests. Each change is in the log, so the
    // checker knows when it happened.
    row(Bug::OldTokensStayValid, "A7", 1, "a user's tokens stay valid after a change of the password"),
    // Clients come back to members that they have not used for a while.
    row(Bug::TokensNeverExpire, "A7", 1_000_000_000_010, "tokens never expire"),
    // A token is refused ten seconds after its login, although it was accepted a moment before.
    row(Bug::TokensNotProlonged, "A7", 10, "the use of a token does not extend its life"),
    // Nobody has renewed the lease for a while.
    row(Bug::GrantedTimeAsRemaining, "L9", 0, "the granted TTL is reported as the time left"),
    // The client knows when it has renewed the lease.
    row(Bug::RemainingTimeTooShort, "L9", 0, "the time left of a lease is reported too low, by three seconds"),
    // All clients use one id. When its lease is about to expire, one client revokes it and others
    // grant it again.
    row(Bug::ExpiryHitsNewLease, "L10", 16_000_000_000_437, "an expiry also ends a newer lease with the same id"),
    // Members carry out requests that cross their quota.
    row(Bug::QuotaIgnored, "A3", 19, "the quota refuses nothing"),
    // Clients send a progress request every second once the faults have stopped.
    row(Bug::ProgressQuestionIgnored, "V5", 3, "a progress request on a watch stream gets no answer"),
    // Nobody renews the leases once the clients stop sending requests.
    row(Bug::LeasesExpireLate, "L2", 3, "leases expire five seconds late"),
    // Compactions have made room, and the alarm is still raised at the end.
    row(Bug::AlarmNotCleared, "A3", 1_000_000_000_092, "an alarm stays when there is room again"),
    // The same member has answered a write in a later term.
    row(Bug::ReadsInOldTerm, "K2", 0, "reads are answered with the term of the member's start"),
    // A small socket buffer is full in the middle of an answer, and the client decrypts some bytes
    // twice.
    row(Bug::EncryptedTwice, "H1", 1_000_000_000_047, "bytes are encrypted twice when the socket is full"),
    // RangeStream returns the pairs in key order, while Range sorts them.
    row(Bug::SortTargetIgnored, "K3", 1, "RangeStream ignores a sort target that comes without a sort order"),
    // An entry has several changes, and the revision of the first one is restored.
    row(Bug::RestoreGoesTooFar, "B1", 2_000_000_000_013, "a restore applies the whole log entry that contains the wanted revision"),
    // A byte of a value changes in an object, and the restored value is wrong.
    row(Bug::ArchiveChecksumsIgnored, "B2", 11_000_000_000_060, "the checksums of archived pieces of the log are not checked"),
    // One request fails, and at the end of the run the archive lacks the last entries.
    row(Bug::ArchiveGivesUp, "B3", 7, "after a failure, nothing more is archived"),
    // It deletes a snapshot that is needed for a moment of the last 40 seconds.
    row(Bug::ArchiveKeepsTooLittle, "B4", 3, "the archive keeps its objects for a quarter of the promised time"),
    // The follower has already proposed the command again.
    row(Bug::ProposalTermIgnored, "R9", 72_000_000_000_082, "a leader takes a forwarded proposal of an earlier term"),
    // The command was committed while the member was cut off, and the snapshot contains it.
    row(Bug::ProposedAgainAfterSnapshot, "R9", 2_000_000_000_010, "a command is proposed again after a snapshot that may contain it"),
    // A member restarts with a lease or a member that the log has removed.
    row(Bug::ChangeNotSaved, "R6", 4_000_000_000_001, "a checkpoint that saves the changes of the index forgets the removals"),
    // A snapshot for the archive is still being read, and needs a block of that file.
    row(Bug::FileRemovedUnderReader, "B3", 97_000_000_000_189, "a file whose space is reclaimed is removed while it still has readers"),
    // A read does not find its record in the block, and answers that the data is corrupt.
    row(Bug::BlockOfOtherFile, "A2", 0, "the cache does not tell apart blocks of different files"),
    // The member crashes soon afterwards, loses that file, and starts without the entries.
    row(Bug::SegmentNotWitnessed, "D2", 13_000_000_000_013, "batches in a new segment are acknowledged before the witness names it"),
    // The end of the newest file is zeroed, and the member starts without entries that are seconds
    // old.
    row(Bug::EndNotWitnessed, "D2", 365_000_000_000_224, "the witness is written only for a new segment"),
    // All files of the log are removed before the first checkpoint.
    row(Bug::LostLogBegunAnew, "D2", 55_000_000_000_004, "a member without a log and a checkpoint begins a new log"),
    // The voter runs on an old copy of its disk, and serves although its cluster dials it.
    row(Bug::OldCopyGoesOn, "R20", 0, "the only voter ignores a later list of members"),
    // The old copy starts again while no peer can reach it.
    row(Bug::OldCopyNotMarked, "R20", 0, "an old copy stops and does not mark its disk"),
    // A restored member meets a stale one before the restored cluster has a leader.
    row(Bug::OnePeerBelieved, "R21", 20, "one peer of another history stops a member"),
    // A member with data from before a restore never tells its operator.
    row(Bug::StaleMemberGoesOn, "R21", 2, "a member goes on although its voters have another history"),
    // The old cluster adds a new member, which the forced member does not know as removed.
    row(Bug::OldClusterHeard, "R22", 4, "a forced member accepts later members of its old cluster"),
    // Without the marker (id of the new history), an old cluster that removes the same members
    // looks like a later state of the forced cluster.
    row(Bug::ForceLeavesNoMarker, "R22", 16, "a forced start leaves no marker"),
    // A single request to replace a member arrives while that member is only down.
    row(Bug::SilenceRemovesMember, "R23", 39, "a member is replaced although nobody claims its place any more"),
    // Two edges check their mailboxes between two steps of the router.
    row(Bug::StateServedBeforeRelease, "E1", 1, "an edge takes a new state before the other mailboxes have it"),
    // The checkpoint has merged or reclaimed a file that the edge's state still has.
    row(Bug::IdleEdgeKeepsFiles, "E2", 1, "a checkpoint does not wake an idle edge"),
    // Two edges check their mailboxes between two steps of the router, in the turn in which the
    // term changes.
    row(Bug::TermNotStaged, "E1", 15_000_000_000_009, "the edges learn a new term one after the other"),
    // A member that catches up applies entries faster than its checkpoints save them.
    row(Bug::AppliedBeyondUnsavedLimit, "U1", 9, "entries are applied although the unsaved records have reached their limit"),
    // The member counts too few bytes, and applies entries beyond the limit.
    row(Bug::LaterRecordsCountAsSaved, "U1", 9, "records that were applied during a checkpoint count as saved by it"),
    // A member applies an entry late, and a restore to a time lacks a write that was answered
    // before.
    row(Bug::EntriesUndated, "B1", 67_000_000_000_007, "an entry is dated when a member applies it"),
    // A copy of the archive lacks the last writes, but accepts a restore to their time.
    row(Bug::TimePastEndRestored, "B1", 3, "a time after the end of the archive is restored"),
    // The wall clock is right again, and a restore to a later time is refused.
    row(Bug::ClockJumpStays, "B5", 5, "the times after a clock that was ahead stay ahead"),
    // All clocks jump, and a snapshot that is needed for the last 40 seconds is deleted.
    row(Bug::RetentionTrustsClock, "B4", 7, "retention believes a clock that has jumped ahead"),
    // A second process asks to replace a running member.
    row(Bug::LivingMemberReplaced, "R23", 3_000_000_000_033, "a member is replaced although it is connected"),
    // A member loses its disk, and its successor catches up.
    row(Bug::SuccessorStaysLearner, "R24", 3, "the successor of a voter never gets its vote"),
    // The object store is down, and a checkpoint becomes durable meanwhile.
    row(Bug::LogNotKeptForArchive, "B5", 3, "the log drops entries that the archive lacks"),
    // All members restart while the object store is down.
    row(Bug::ArchiveSkipsOldLog, "B5", 24_000_000_000_012, "after a restart, the log before the checkpoint is not archived"),
    // The archive of an idle cluster is emptied, and gets no new snapshot.
    row(Bug::EmptiedArchiveUnnoticed, "B6", 2077, "the leader never looks whether its archive is still there"),
    // The archive is emptied and begins again, but the metric stays 0.
    row(Bug::GapNotCounted, "B6", 37, "a gap in the archive is not counted"),
    // A copy of the disk loses its newest segment, and starts as if the log had ended before it.
    row(Bug::DamagedLogCut, "D2", 6_000_000_000_002, "a damaged log is cut, and the lost entries are forgotten"),
    // One follower lags, the other loses the end of its log, and the leader crashes.
    row(Bug::ShortLogVotes, "D3", 54_000_000_000_002, "a member with a damaged log votes as its short log allows"),
    // A member with damage that it has not found yet sends a snapshot.
    row(Bug::DamagedBlockSent, "D4", 9_000_000_000_002, "a snapshot is sent without verifying its blocks"),
    // A start from a copy of the disk still cannot read the block.
    row(Bug::DamagedFileKept, "D5", 5, "a value file whose records were fetched is never written anew"),
    // The log submits the next batch.
    row(Bug::FailedFlushBelieved, "D6", 1_000_000_000_002, "a batch whose write or flush has failed counts as durable"),
    // All writes outside the log fail for some seconds.
    row(Bug::FailingDiskGoesOn, "D6", 42, "a member goes on although no checkpoint can be written"),
    // A member crashes soon after a vote, and a copy of its disk loses the newest segment.
    row(Bug::VoteNotWitnessed, "D2", 24, "a vote is sent before the witness has it"),
    // The power fails after the files of a damaged log are removed.
    row(Bug::UnfinishedRebuildIgnored, "D7", 3_000_000_000_019, "a start does not finish the rebuild of a log that an earlier start has begun"),
    // A flood of writes is proposed in full before the single write of another client.
    row(Bug::WriteWindowIgnored, "F1", 3, "all writes go to the driver at once"),
    // A write to another key prefix waits behind a flood of writes on its connection.
    row(Bug::FlowsIgnorePrefixes, "F1", 3, "all writes of a connection are one flow"),
    // A write that is too large for the reserved capacity waits behind a flood of writes.
    row(Bug::WritesWaitInOrder, "F1", 3, "waiting writes go in the order of their arrival"),
    // A member with free space gets a put during the alarm of another member.
    row(Bug::RefusedWritesProposed, "A3", 19, "writes that the alarm NOSPACE refuses are proposed"),
    // The operator sends an etcd a request that gives a member a second URL. Only the etcds store the URL.
    row(Bug::UpdateAddsLearner, "T1", 0, "etcd's update of a member is read as a new learner, as the crate `raft` numbers it"),
    // The operator adds a second learner at an etcd. The entry changes nothing in the etcds.
    row(Bug::EtcdLearnersUnlimited, "T1", 0, "etcd's addition of a learner is applied without `--max-learners`"),
    // An etcd lags behind a Holdfast leader. The database that it receives has more entries than
    // the message says.
    row(Bug::ShipmentNamesOlderEntry, "T1", 3, "a snapshot for etcd names an earlier entry than its database has"),
    // The etcds refuse a write that Holdfast applies.
    row(Bug::EntryUserDropped, "T1", 1, "an entry goes to etcd without its user"),
    // A lease expires under a Holdfast leader. The entry would crash each etcd.
    row(Bug::OwnRequestSentToEtcd, "T1", 4_000_000_000_000, "the expiry of a lease goes to etcd as a request that etcd does not know"),
    // A run ends with Holdfast leading a cluster that still uses etcd's log, and leases are left (L2).
    row(Bug::MixedLeaderKeepsLeases, "T3", 4_000_000_000_008, "the leader of a mixed cluster revokes no leases"),
    // In the log, the addition of an etcd comes just before the switch to Holdfast's own format.
    row(Bug::SwitchIgnoresMembers, "T2", 9, "the switch takes effect although the members have changed"),
    // A single member is rolled back, and its log grows past the archive's end while the object
    // store is down.
    row(Bug::ArchiveTrustsTerms, "O6", 5, "a member continues a timeline that ends with the same index and term"),
    // The other two voters have room, and refuse puts because of the alarm.
    row(Bug::FullMemberAlwaysNeeded, "O7", 9, "one full disk raises NOSPACE although a majority has room"),
    // A leader is cut off with entries that its successor replaces.
    row(Bug::UncommittedEntryAccuses, "O0", 0, "an entry that is not committed counts as a contradiction"),
    // A chunk takes seconds on a slow link, and its copies queue up behind it.
    row(Bug::ChunksRepeatedByTimer, "N1", 5, "chunks of a snapshot have the full size, and are repeated when no answer comes"),
    // A follower catches up over a slow link while clients read at the leader.
    row(Bug::EntriesRepeatedByHeartbeat, "N1", 11, "each answer to a heartbeat lets a leader send unconfirmed entries again"),
    // A follower that lacks three entries gets a whole snapshot.
    row(Bug::RestartForgetsOldEntries, "N1", 23, "a restart forgets the entries before the checkpoint"),
    // Clients read at the leader, and the full member drops the same entries again and again.
    row(Bug::FullMemberFlooded, "N1", 29, "a leader sends entries to a member that reports that it drops them"),
    // A client dials again after the GOAWAY, and sends its puts to the full member.
    row(Bug::WithdrawnMemberGreets, "C1", 25, "a member that has withdrawn greets new connections"),
    // A watch stays open on the member with the hung disk, and gets no events.
    row(Bug::HangingDiskUnnoticed, "C2", 7, "a member whose disk hangs keeps its clients"),
    // All flushes are slow, and the leader steps down because it hears no majority.
    row(Bug::HeartbeatAnswersWaitForFlush, "V7", 6_000_000_000_004, "an answer to a heartbeat waits for the follower's log"),
    // The leader is killed while all flushes are slow, and each candidacy expires.
    row(Bug::VotesUseUpTimeout, "V7", 4, "the election timer runs while votes are saved"),
    // No majority has room, and a client cannot send its deletes.
    row(Bug::NeededMemberWithdraws, "C3", 10, "a full member withdraws without the leader's confirmation"),
    // A fourth voter is added while one of three is fenced.
    row(Bug::ConnectedVotersCount, "C4", 125, "the strict check counts only connections"),
    // The leader's snapshot never fits on the small disk.
    row(Bug::StateNeverDiscarded, "C5", 8, "a member keeps its outdated state although it may discard it"),
    // Forty connections keep their incomplete requests.
    row(Bug::CeilingIgnored, "H4", 9, "no connection is refused above the ceiling"),
    // A request from before an election reaches the deposed leader after a read of its own client.
    row(Bug::ConfirmationReleasesQueue, "R15", 44, "a follower's request also confirms the reads that are queued at the leader"),
    // The new leader does not know that its predecessor has answered a put.
    row(Bug::ConfirmedBeforeOwnCommit, "R15", 50, "a request confirms a leader that has not committed in its term"),
    // A follower answers a put, and its acknowledgement is lost.
    row(Bug::ReadIndexLacksAnnounced, "R15", 2, "a read index does not cover the announced entries"),
    // As with M502, but the reads begin when the leader has stopped announcing.
    row(Bug::AnnouncedForgottenAtStop, "R15", 8, "a leader that stops announcing forgets what it has announced"),
    // A read at the leader waits for the flush of a follower.
    row(Bug::AnnouncesToSlowFollowers, "N4", 2, "a leader announces entries to followers with slow disks"),
    // A follower gets an announcement without its entries, and commits those of the next term.
    row(Bug::AnnouncementOutlivesTerm, "R15", 32, "an announcement counts in a later term"),
    // A follower grants a lease, and the leader says that there is none.
    row(Bug::RenewalIgnoresAnnounced, "R15", 14, "a renewal does not wait for the announced entries of its lease"),
    // Renewals at a follower take two round trips while clients write.
    row(Bug::RenewalWaitsForAll, "N4", 2, "a renewal waits for all announced entries"),
    // A follower answers a put while both other disks are slow.
    row(Bug::AppendTakenForAnnouncement, "R15", 26, "a follower takes an append for proof of the leader's flush"),
    // A follower answers a put, is rolled back, and elects a member without the put.
    row(Bug::AnnouncedEntriesUnprotected, "R15", 38, "a leader does not remind a restarted follower of announced entries"),
    // A learner is added to three far voters.
    row(Bug::AnnouncesToLearners, "R14", 27, "a leader announces entries to learners"),
    // The members of a far cluster are changed.
    row(Bug::AnnouncesAcrossChange, "R14", 1, "a leader announces entries while a membership change is pending"),
    // A deposed leader is cut off with one of its four followers.
    row(Bug::AnyFollowerConfirms, "R15", 56, "the request of any member confirms the leader"),
];

/// The bugs that only the madsim world finds: it alone runs their code, or has their operator.
#[rustfmt::skip]
pub(super) const OF_MADSIM: [Mutant; 18] = [
    // A member that has joined restarts, and its flags give other ids than its files.
    row(Bug::IdentityFromFlags, "R6", 3, "a member with data takes its identity from its flags"),
    // The first state of the new member lists other members than the first state of the founders.
    row(Bug::JoinerTakesMembersForFounders, "R5", 6, "a member that joins takes the present members for the founders"),
    // The leader never hears that the member has lost its disk.
    row(Bug::ClaimNotSent, "R24", 2, "a process without data does not claim the place of its member"),
    // A member restarts, and its peers send it nothing any more.
    row(Bug::PeerDialledOnce, "V1", 3, "a peer is not dialled again after its connection is lost"),
    // A member behind a firewall gets no messages, or cannot answer them.
    row(Bug::AcceptedConnectionUnused, "N2", 2, "a member sends only over connections that it has dialled"),
    // Two commands of the log have the same id.
    row(Bug::EdgesShareRequestIds, "R9", 16, "all edges of a member number their requests alike"),
    // A watcher on an edge with its own thread gets no events.
    row(Bug::FurtherSessionsSilent, "V5", 43_000_000_000_001, "the sessions of a further edge do not send what the edge has for them"),
    // Disks go back to different moments, and the member that is ahead acknowledges its own entries.
    row(Bug::ContentsNotCompared, "O1", 13, "members take an index and a term for proof of one history"),
    // A clone makes a quorum while its original is down, and the original returns.
    row(Bug::CloneAccepted, "O2", 157, "a process at another address counts as the member"),
    // The original stops, and its peers send to the clone over the connections that the clone has dialled.
    row(Bug::CloneHidesDoubt, "N3", 5, "a process that may be a clone says in its Hello that it is none"),
    // The leader sends a snapshot to the member that has the only copy of some writes.
    row(Bug::ContradictedMemberFollows, "O3", 94, "a member takes a snapshot from a peer that contradicts it"),
    // The operator chooses that member, and no remedy keeps its data.
    row(Bug::LastCopyToldToGo, "O4", 94, "a member of another history is only advised to replace itself"),
    // Two wiped members serve an empty store beside the member with the keys.
    row(Bug::EmptyMembersOutvote, "O5", 48, "empty members elect each other, and are not fenced"),
    // A wiped member connects while a copy of its old disk runs, and the other empty members stop
    // being fenced.
    row(Bug::EmptyProcessHidesKeys, "O5", 195, "a member forgets a process with keys when an empty one has the same id"),
    // In a copy of a running member, `wal/end` names a batch that the segments lack.
    row(Bug::CopyNotRecognised, "O8", 0, "a start takes the copy of a running member for a loss"),
    // A backup is unpacked over a directory that has a later checkpoint.
    row(Bug::LeftoversRemoved, "O8", 10, "a start from a backup does not keep the later files aside"),
    // Three members start from copies, and never elect a leader.
    row(Bug::CopiesKeepTails, "O8", 25, "copies of all voters wait for the entries that none of them has"),
    // The log is deleted shortly before the stop, and the next start is refused.
    row(Bug::StopSkipsCheck, "O9", 1_000_000_000_000, "an orderly stop does not check the files of the log"),
];

const fn row(bug: Bug, checker: &'static str, near: u64, what: &'static str) -> Mutant {
    Mutant { number: bug as u16, checker, near, what }
}
