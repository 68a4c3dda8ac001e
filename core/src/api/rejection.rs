//! The reasons for which a client's request is refused.
//!
//! A refusal is a regular answer, not a fault of the member. The texts are etcd's, to the letter,
//! since clients compare them. The gRPC codes are in `net`.

use std::fmt;

macro_rules! rejections {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// Why a request was refused; `Display` is etcd's text.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Rejection { $($(#[$doc])* $name,)* }

        impl Rejection {
            pub const ALL: &'static [Rejection] = &[$(Rejection::$name,)*];

            pub const fn text(self) -> &'static str {
                match self { $(Rejection::$name => $text,)* }
            }
        }
    };
}

rejections! {
    EmptyKey = "etcdserver: key is not provided",
    /// ignore_value or ignore_lease on a missing key; also an empty operation in a transaction.
    KeyNotFound = "etcdserver: key not found",
    ValueProvided = "etcdserver: value is provided",
    LeaseProvided = "etcdserver: lease is provided",
    /// A transaction over `--max-txn-ops`.
    TooManyOps = "etcdserver: too many operations in txn request",
    /// Two writes of one key in a transaction's branch.
    DuplicateKey = "etcdserver: duplicate key given in txn request",
    InvalidSortOption = "etcdserver: invalid sort option",
    /// Metadata that is not UTF-8.
    InvalidClientApiVersion = "etcdserver: invalid client api version",
    Compacted = "etcdserver: mvcc: required revision has been compacted",
    FutureRevision = "etcdserver: mvcc: required revision is a future revision",
    /// The quota, or the disk, is exhausted.
    NoSpace = "etcdserver: mvcc: database space exceeded",
    LeaseNotFound = "etcdserver: requested lease not found",
    LeaseExists = "etcdserver: lease already exists",
    /// A TTL above 9,000,000,000 s.
    LeaseTtlTooLarge = "etcdserver: too large lease TTL",
    /// The replicated form of a request is over `--max-request-bytes`.
    RequestTooLarge = "etcdserver: request is too large",
    TooManyRequests = "etcdserver: too many requests",
    /// The request timed out waiting for answer memory, which other answers were holding.
    NoAnswerMemory = "etcdserver: too little memory for the answer, ask for less or again later",
    UserEmpty = "etcdserver: user name is empty",
    AuthNotEnabled = "etcdserver: authentication is not enabled",
    /// Authentication cannot be enabled without the user root.
    RootUserNotExist = "etcdserver: root user does not exist",
    /// Authentication cannot be enabled unless the user root has the role root.
    RootRoleNotExist = "etcdserver: root user does not have root role",
    UserAlreadyExists = "etcdserver: user name already exists",
    UserNotFound = "etcdserver: user name not found",
    RoleAlreadyExists = "etcdserver: role name already exists",
    RoleNotFound = "etcdserver: role name not found",
    RoleEmpty = "etcdserver: role name is empty",
    /// An unknown user or a wrong password.
    AuthFailed = "etcdserver: authentication failed, invalid user ID or password",
    PermissionNotGiven = "etcdserver: permission not given",
    RoleNotGranted = "etcdserver: role is not granted to the user",
    PermissionNotGranted = "etcdserver: permission is not granted to the role",
    /// An attempt to take away rights from root, or a permission with an empty range.
    InvalidAuthMgmt = "etcdserver: invalid auth management",
    /// Users or roles have changed since the request was admitted.
    AuthOldRevision = "etcdserver: revision of auth store is old",
    /// A password was given for a user without one, or a password hash cannot be decoded.
    NoPasswordUser = "auth: authentication failed, password was given for no password user",
    /// This member can verify tokens, but cannot issue them.
    VerifyOnly = "auth: token signing attempted with verify-only key",
    PasswordTooLong = "bcrypt: password length exceeds 72 bytes",
    PermissionDenied = "etcdserver: permission denied",
    /// An unknown or expired token.
    InvalidAuthToken = "etcdserver: invalid auth token",
    NoLeader = "etcdserver: no leader",
    /// Leadership cannot go to a member that does not exist, or has no vote.
    BadLeaderTransferee = "etcdserver: bad leader transferee",
    /// The member that leadership was handed to did not take it in time.
    TimeoutLeaderTransfer = "etcdserver: request timed out, leader transfer took too long",
    NotLeader = "etcdserver: not leader",
    LeaderChanged = "etcdserver: leader changed",
    /// The cluster version is not known yet.
    NotCapable = "etcdserver: not capable",
    Stopped = "etcdserver: server stopped",
    Timeout = "etcdserver: request timed out",
    /// Consensus took too long, and the leader was lost meanwhile.
    TimeoutLeaderFail = "etcdserver: request timed out, possibly due to previous leader failure",
    /// Consensus took too long, and the member has no connection to the leader.
    TimeoutConnectionLost = "etcdserver: request timed out, possibly due to connection lost",
    /// A lease call to a leader that is behind in applying its log.
    TimeoutWaitAppliedIndex =
        "etcdserver: request timed out, waiting for the applied index took too long",
    Corrupt = "etcdserver: corrupt cluster",
    NotSupportedForLearner = "etcdserver: rpc not supported for learner",
    /// This member cannot confirm that it still leads.
    NotPrimaryLessor = "not a primary lessor",
    WatchCanceled = "etcdserver: watch canceled",
    /// The member id is unknown, or was removed.
    MemberNotFound = "etcdserver: member not found",
    MemberExists = "etcdserver: member ID already exist",
    PeerUrlExists = "etcdserver: Peer URLs already exists",
    /// Too few started members would be left for a quorum.
    NotEnoughStarted =
        "etcdserver: re-configuration failed due to not enough started members",
    MemberBadUrls = "etcdserver: given member URLs are invalid",
    MemberNotLearner = "etcdserver: can only promote a learner member",
    LearnerNotReady =
        "etcdserver: can only promote a learner member which is in sync with leader",
    TooManyLearners = "etcdserver: too many learner members in cluster",
    /// This member has not been connected to a quorum for long enough.
    Unhealthy = "etcdserver: unhealthy cluster",
    /// The target of a downgrade is not a valid version.
    WrongDowngradeVersionFormat = "etcdserver: wrong downgrade target version format",
    /// The target of a downgrade is not exactly one minor version lower.
    InvalidDowngradeTargetVersion = "etcdserver: invalid downgrade target version",
    ClusterVersionUnavailable = "etcdserver: cluster version not found during downgrade",
    /// Not in etcd: no version of etcd can read the data, so none could take over.
    DowngradeUnsupported =
        "etcdserver: downgrade is not supported: the data is in a format of Holdfast that no version of etcd reads",
    /// Not in etcd: this member has fenced itself, because it may be unsafe for it to serve or vote.
    Fenced = "etcdserver: this member is fenced, and its log says why",
    /// Not in etcd: this member cannot follow the log, and has not carried out the call.
    Withdrawn = "etcdserver: this member serves no clients now, and its log says why",
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

impl std::error::Error for Rejection {}
