//! Tests of the permissions for the calls of operators, also at a fenced member.

use holdfast_core::fencing::advice::Finding;

use super::*;

#[test]
fn calls_of_operators_need_either_root_or_any_logged_in_user() {
    let (mut rig, bob) = Rig::with_bob();
    let root = rig.log_in("root", "r").expect("the right password");
    let (id, peer_urls) = (MemberId(77), vec!["http://h:1".to_owned()]);
    let kind = AlarmKind::NoSpace;
    let of_root = [
        Query::Write(Write::Alarm(AlarmOp::Raise { member: id, kind, automatic: false })),
        Query::Write(Write::Alarm(AlarmOp::Clear { member: id, kind })),
        Query::Write(Write::Alarm(AlarmOp::Nothing)),
        Query::Write(Write::Compact { revision: 99, physical: false }),
        Query::Write(Write::Compact { revision: 99, physical: true }),
        Query::Defragment,
        Query::Downgrade(Downgrade::Validate("3.6".into())),
        Query::Downgrade(Downgrade::Enable("3.6".into())),
        Query::Downgrade(Downgrade::Cancel),
        Query::Hash,
        Query::HashKv { revision: 0 },
        Query::MoveLeader { to: id },
        Query::Write(Write::MemberChange(MemberChange::Promote { id })),
        Query::Write(Write::MemberChange(MemberChange::Update {
            id,
            peer_urls: peer_urls.clone(),
        })),
        Query::Write(Write::MemberChange(MemberChange::Remove { id })),
        Query::Write(Write::MemberAdd { peer_urls, is_learner: true }),
    ];
    let of_anybody = [
        Query::Status,
        Query::Write(Write::AlarmList),
        Query::Write(Write::Alarm(AlarmOp::List(kind))),
        Query::MemberList { linearizable: false },
        Query::MemberList { linearizable: true },
    ];
    let of_root = of_root.into_iter().map(|query| (query, Some(DENIED)));
    for (query, bobs) in of_root.chain(of_anybody.into_iter().map(|query| (query, None))) {
        let mut refusal = |by| {
            let refused = rig.ask(by, query.clone()).err();
            refused.filter(|refusal| [DENIED, Rejection::UserEmpty].contains(refusal))
        };
        let found = [&Credential::None, &bob, &root].map(&mut refusal);
        assert_eq!(found, [Some(Rejection::UserEmpty), bobs, None], "{query:?}");
    }
}

#[test]
fn only_root_can_log_in_at_a_fenced_member_and_its_token_ends_with_the_fence() {
    let fenced = Status { fence: Some(Finding::Misplaced), ..Status::default() };
    for options in
        [AuthOptions::default(), signed("HS256", "shared", Some(Duration::from_secs(300)))]
    {
        let mut rig = Rig::populated(options);
        let (bob, entries) = (rig.log_in("bob", "b").expect("it is right"), rig.index);
        rig.edge.turned(fenced, &[]);
        assert_eq!(rig.log_in("root", "r"), Err(Rejection::Fenced));

        rig.edge.turned(Status { offers_rescue: true, ..fenced }, &[]);
        assert_eq!(rig.log_in("root", "wrong"), Err(Rejection::AuthFailed));
        assert_eq!(rig.log_in("bob", "b"), Err(Rejection::Fenced));
        let root = rig.log_in("root", "r").expect("it is right");
        assert_eq!(rig.index, entries, "the login has needed the log");
        for (by, expected) in [
            (root.clone(), Ok(AnswerBody::Defragment)),
            (Credential::Certificate("root".into()), Ok(AnswerBody::Defragment)),
            (bob, Err(DENIED)),
            (Credential::None, Err(Rejection::UserEmpty)),
            (Credential::token("later.999".into()), Err(Rejection::InvalidAuthToken)),
        ] {
            assert_eq!(rig.ask(&by, Query::Defragment), expected);
        }
        assert_eq!(rig.ask(&root, get(point("a"))), Err(Rejection::Fenced));

        rig.edge.turned(Status::default(), &[]);
        assert_eq!(rig.ask(&root, get(point("a"))), Err(Rejection::InvalidAuthToken));
    }
}
