//! The chains of certificates on which Holdfast and etcd must agree.
//!
//! No case says which verdict is right. Real etcd decides that (`verdicts.rs`).
//!
//! Worked example: the case `path length 0 at level 0 of 1 further authorities` has a trusted
//! authority with `pathlen:0`, another authority below it, and the holder below that one.

use super::forge::*;
use crate::keys::Hash;

/// A certificate chain, and how it is presented in the handshake.
pub(super) struct Case {
    pub name: String,
    /// The root comes first, and the holder (the leaf certificate) last.
    specs: Vec<Spec>,
    arrangement: Arrangement,
    /// The host name that a client expects when the holder acts as a server.
    pub host: &'static str,
    /// Other certificates with the same subject as the leaf's issuer. They are sent before it.
    pub sent_namesakes: Vec<Spec>,
    pub trusted_namesakes: Vec<Spec>,
}

/// Which certificates are trusted and which are sent.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Arrangement {
    /// The root is trusted. The holder's certificate is sent, then the authorities up to the root.
    Usual,
    SentWithRoot,
    SentTopDown,
    SentTwice,
    SentAlone,
    HolderTrusted,
    IssuerTrusted,
    NothingTrusted,
    /// Each authority also has an expired certificate, which comes first.
    Renewed,
}

/// The certificates of a case in DER.
pub(super) struct Chain {
    pub trusted: Vec<Vec<u8>>,
    pub sent: Vec<Vec<u8>>,
    /// The holder's private key.
    pub key: Vec<u8>,
}

const EXPIRED: [&str; 2] = ["200101000000Z", "210101000000Z"];

impl Case {
    pub(super) fn new(name: impl Into<String>, specs: impl Into<Vec<Spec>>) -> Case {
        let (name, specs) = (name.into(), specs.into());
        let (arrangement, [sent_namesakes, trusted_namesakes]) =
            (Arrangement::Usual, Default::default());
        Case { name, specs, arrangement, host: "m1.kv", sent_namesakes, trusted_namesakes }
    }

    /// Makes the certificates. `number` makes their subjects unique among all cases.
    pub(super) fn chain(&self, number: usize) -> Chain {
        let mut all = self.signed(number, |spec| spec.clone());
        let holder = all.last().expect("a case has a holder").clone();
        let root = all.remove(0);
        all.pop();
        let (mut trusted, mut others) = (vec![root.clone()], all.clone());
        others.reverse();
        match self.arrangement {
            Arrangement::Usual => {}
            Arrangement::SentWithRoot => others.push(root),
            Arrangement::SentTopDown => others = all,
            Arrangement::SentTwice => others.extend(all),
            Arrangement::SentAlone => others.clear(),
            Arrangement::HolderTrusted => trusted = vec![holder.clone()],
            Arrangement::IssuerTrusted => trusted = vec![others.remove(0)],
            Arrangement::NothingTrusted => {
                others.push(root);
                trusted = Case::new("", [Spec::authority()]).signed(number + 10_000, Spec::clone);
            }
            Arrangement::Renewed => {
                let mut old = self.signed(number, |spec| Spec { dates: EXPIRED, ..spec.clone() });
                old.pop();
                trusted.insert(0, old.remove(0));
                others.splice(..0, old);
            }
        }
        let level = self.specs.len().saturating_sub(2);
        let name = self.specs[level].subject(&format!("{number}.{level}"));
        let namesake = |spec: &Spec| spec.sign(&name, &name, &spec.key);
        trusted.splice(..0, self.trusted_namesakes.iter().map(namesake));
        others.splice(..0, self.sent_namesakes.iter().map(namesake));
        let key = self.specs.last().expect("a case has a holder").key.clone();
        Chain { trusted, sent: [vec![holder], others].concat(), key }
    }

    fn signed(&self, number: usize, change: fn(&Spec) -> Spec) -> Vec<Vec<u8>> {
        let mut issuer: Option<(Vec<u8>, &Spec)> = None;
        let all = self.specs.iter().enumerate().map(|(level, spec)| {
            let own = spec.subject(&format!("{number}.{level}"));
            let (name, signer) = issuer.take().unwrap_or((own.clone(), spec));
            let subject = if spec.is_self_issued { name.clone() } else { own };
            issuer = Some((subject.clone(), spec));
            change(spec).sign(&subject, &name, &signer.key)
        });
        all.collect()
    }
}

pub(super) fn all() -> Vec<Case> {
    let kinds = [keys, forms, extensions, arrangements, hosts, name_constraints, policies];
    kinds.into_iter().flat_map(|kind| kind()).chain(super::odd::all()).collect()
}

pub(super) const KEYS: [&str; 11] = [
    "p256",
    "p384",
    "p521",
    "ed25519",
    "rsa-1024",
    "rsa-2048",
    "rsa-2560",
    "rsa-5120",
    "rsa-8704",
    "rsa-exponent-3",
    "rsa-3-primes",
];

fn keys() -> Vec<Case> {
    let mut cases = Vec::new();
    for name in KEYS {
        let holder = Spec { key: key(name), ..Spec::holder() };
        cases.push(Case::new(format!("holder with {name}"), [Spec::authority(), holder]));
        let hashes = [Hash::Sha256, Hash::Sha384, Hash::Sha512];
        let (plain, pss) = (hashes.map(Signing::Plain), hashes.map(Signing::Pss));
        let signings = match name {
            "p256" | "p384" | "p521" => [&plain[..], &[Signing::EcdsaWithSha1]].concat(),
            "rsa-1024" => [&plain[..], &pss[..2]].concat(),
            "rsa-2048" => [&plain[..], &pss, &[Signing::PssWithLongSalt]].concat(),
            _ => plain[..1].to_vec(),
        };
        for signing in signings {
            let root = Spec { key: key(name), signing, ..Spec::authority() };
            let holder = Spec { signing, ..Spec::holder() };
            cases.push(Case::new(format!("root with {name} signs {signing:?}"), [root, holder]));
        }
    }
    cases
}

/// Three cases, which apply `change` to the root, to an intermediate authority, and to the leaf.
fn at_each_level(name: &str, change: impl Fn(Spec) -> Spec) -> [Case; 3] {
    [(0, "root"), (1, "intermediate"), (2, "holder")].map(|(level, place)| {
        let mut specs = [Spec::authority(), Spec::authority(), Spec::holder()];
        specs[level] = change(specs[level].clone());
        Case::new(format!("{place}: {name}"), specs)
    })
}

fn forms() -> Vec<Case> {
    let mut cases = Vec::new();
    for version in [1, 2] {
        let name = format!("version {version}");
        cases.extend(at_each_level(&name, |spec| Spec { version, ..spec }));
    }
    for signing in [Signing::Forged, Signing::EcdsaWithSha1] {
        cases.extend(at_each_level(&format!("{signing:?}"), |spec| Spec { signing, ..spec }));
    }
    for dates in [
        EXPIRED,
        ["21000101000000Z", "21200101000000Z"],
        ["500101000000Z", "99991231235959Z"],
        ["00010101000000Z", "21200101000000Z"],
    ] {
        let name = format!("valid from {} to {}", dates[0], dates[1]);
        cases.extend(at_each_level(&name, |spec| Spec { dates, ..spec }));
    }
    // etcd does not start with the last three in its CA file, so their roots are left out.
    for (name, common_name, first_level) in [
        ("T61String", value(0x14, b"app_\xE4"), 0),
        ("BMPString", value(0x1E, b"\0a\x20\xAC"), 0),
        ("PrintableString with a star", value(0x13, "*.kv"), 0),
        ("PrintableString with an underscore", value(0x13, "app_1"), 1),
        ("invalid UTF-8", value(0x0C, b"\xFF"), 1),
        ("UniversalString", value(0x1C, b"\0\0\0a"), 1),
    ] {
        let change = |spec| Spec { common_name: common_name.clone(), ..spec };
        let levels = at_each_level(&format!("common name as {name}"), change);
        cases.extend(levels.into_iter().skip(first_level));
    }
    for serial in [vec![0], vec![0x80], vec![1; 30]] {
        let name = format!("serial number of {} bytes, first {}", serial.len(), serial[0]);
        let change = |spec| Spec { serial: serial.clone(), ..spec };
        cases.extend(at_each_level(&name, change).into_iter().skip(1));
    }
    let twice = |spec: Spec| Spec { extensions: [&spec.extensions[..]; 2].concat(), ..spec };
    cases.extend(at_each_level("an extension twice", twice).into_iter().skip(1));
    cases
}

fn extensions() -> Vec<Case> {
    let usages = |ids: &[&str]| {
        Extension::new("2.5.29.37", sequence(&ids.iter().map(|id| oid(id)).collect::<Vec<_>>()))
    };
    let (server, client) = ("1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2");
    let usage = |unused, bits| Extension::new(KEY_USAGE, value(3, [unused, bits])).critical();
    let unknown = Extension::new("1.2.3.4", value(5, []));
    let policy = Extension::new("2.5.29.32", sequence(&[sequence(&[oid("1.2.3")])]));
    let list = value(0xA0, value(0xA0, value(0x86, "http://kv/crl")));
    let list = Extension::new("2.5.29.31", sequence(&[sequence(&[list])]));
    let mut cases = Vec::new();
    for (name, extension) in [
        ("for servers", usages(&[server])),
        ("for clients", usages(&[client])),
        ("for both, critical", usages(&[server, client]).critical()),
        ("for any purpose", usages(&["2.5.29.37.0"])),
        ("for code signing", usages(&["1.3.6.1.5.5.7.3.3"])),
        ("for an unknown purpose", usages(&["1.2.3"])),
        ("an empty list of purposes", usages(&[])),
        ("keyCertSign only", usage(2, 0x04)),
        ("digitalSignature only", usage(7, 0x80)),
        ("keyEncipherment only", usage(5, 0x20)),
        ("a key usage with trailing zero bits", usage(0, 0x84)),
        ("CA:FALSE", Extension::new(BASIC, sequence(&[]))),
        ("CA:FALSE written out", Extension::new(BASIC, sequence(&[value(1, [0])]))),
        ("CA:TRUE, not critical", Extension::new(BASIC, sequence(&[value(1, [0xFF])]))),
        ("an unknown extension", unknown.clone()),
        ("an unknown critical extension", unknown.critical()),
        ("critical policies", policy.critical()),
        ("critical distribution points", list.critical()),
        ("critical names", names(&[host("m1.kv")]).critical()),
        ("only a critical registered id", names(&[value(0x88, [42, 3])]).critical()),
        (
            "a critical Netscape type",
            Extension::new("2.16.840.1.113730.1.1", value(3, [7, 0x80])).critical(),
        ),
    ] {
        cases.extend(at_each_level(name, |spec| spec.with(extension.clone())));
    }
    let identifier = Extension::new("2.5.29.14", value(4, [1, 2, 3])).critical();
    let critical = at_each_level("a critical key identifier", |spec| spec.with(identifier.clone()));
    cases.extend(critical.into_iter().skip(1));
    cases.extend(at_each_level("no basic constraints", |spec| {
        spec.without(BASIC).with(usage(2, 4))
    }));
    cases
}

fn arrangements() -> Vec<Case> {
    use Arrangement::*;
    let chain = |further: usize| -> Vec<Spec> {
        (0..=further).map(|_| Spec::authority()).chain([Spec::holder()]).collect()
    };
    let mut cases = Vec::new();
    for arrangement in [
        SentWithRoot,
        SentTopDown,
        SentTwice,
        SentAlone,
        HolderTrusted,
        IssuerTrusted,
        NothingTrusted,
        Renewed,
    ] {
        cases.push(Case { arrangement, ..Case::new(format!("{arrangement:?}"), chain(2)) });
    }
    for further in [0, 6, 7, 20, 60, 100] {
        cases.push(Case::new(format!("{further} further authorities"), chain(further)));
    }
    for (most, level, further) in [(0, 0, 0), (0, 0, 1), (1, 0, 1), (1, 0, 2), (0, 1, 1), (0, 1, 2)]
    {
        let mut specs = chain(further);
        specs[level] = Spec::authority().with(path_length(most));
        let name = format!("path length {most} at level {level} of {further} further authorities");
        cases.push(Case::new(name, specs));
    }
    let mut specs = chain(1);
    specs[1].is_self_issued = true;
    cases.push(Case::new("an intermediate with the root's name", specs.clone()));
    specs[0] = Spec::authority().with(path_length(0));
    cases.push(Case::new("an intermediate with the name of a root with path length 0", specs));
    let authority = Spec::authority().with(names(&[host("m1.kv")]));
    cases.push(Case::new("a trusted holder that signs itself", [Spec::holder()]));
    cases.push(Case::new("a trusted authority as the holder", [authority]));
    cases.push(Case::new(
        "a trusted holder that has expired",
        [Spec { dates: EXPIRED, ..Spec::holder() }],
    ));
    cases
}

fn hosts() -> Vec<Case> {
    let mapped = [&[0; 10][..], &[0xFF, 0xFF, 127, 0, 0, 1]].concat();
    let mut cases = Vec::new();
    for (shown, name, wanted) in [
        ("*.kv", None, "m1.kv"),
        ("*.kv", None, "a.m1.kv"),
        ("*.kv", None, "kv"),
        ("*", None, "kv"),
        ("*.*", None, "m1.kv"),
        ("m*.kv", None, "m1.kv"),
        ("m1.*", None, "m1.kv"),
        ("M1.KV", None, "m1.kv"),
        ("m1.kv", None, "m1.kv."),
        ("m1.kv.", None, "m1.kv."),
        ("m_1.kv", None, "m_1.kv"),
        ("m2.kv", None, "m1.kv"),
        ("127.0.0.1", None, "127.0.0.1"),
        ("the address", Some(value(0x87, [127, 0, 0, 1])), "127.0.0.1"),
        ("another address", Some(value(0x87, [127, 0, 0, 2])), "127.0.0.1"),
        ("the address in IPv6", Some(value(0x87, mapped)), "127.0.0.1"),
        ("an address of five bytes", Some(value(0x87, [127, 0, 0, 1, 0])), "127.0.0.1"),
    ] {
        let holder = Spec::holder().with(names(&[name.unwrap_or_else(|| host(shown))]));
        let case = Case::new(format!("{shown} for {wanted}"), [Spec::authority(), holder]);
        cases.push(Case { host: wanted, ..case });
    }
    let holder = Spec { common_name: value(0x0C, "m1.kv"), ..Spec::holder().without(NAMES) };
    cases.push(Case::new("the host only as the common name", [Spec::authority(), holder]));
    cases
}

fn name_constraints() -> Vec<Case> {
    let (uri, mail) = (|text| value(0x86, text), |text| value(0x81, text));
    let network = value(0x87, [10, 0, 0, 0, 255, 0, 0, 0]);
    let directory = value(0xA4, Spec::holder().subject("corp"));
    let mut cases = Vec::new();
    for (name, subtree, further) in [
        ("host kv", host("kv"), vec![]),
        ("host .kv", host(".kv"), vec![]),
        ("host M1.kv", host("M1.kv"), vec![]),
        ("host .m1.kv", host(".m1.kv"), vec![]),
        ("host 1.kv", host("1.kv"), vec![]),
        ("an empty host", host(""), vec![]),
        ("host kv, and a name outside", host("kv"), host("other")),
        ("host m2.kv, and a wildcard", host("m2.kv"), host("*.kv")),
        ("a network, and no address", network.clone(), vec![]),
        ("a network, and an address in it", network.clone(), value(0x87, [10, 1, 2, 3])),
        ("a network, and an address outside", network.clone(), value(0x87, [11, 1, 2, 3])),
        ("a network, and an IPv6 address", network, value(0x87, [10; 16])),
        ("URI a.org, and spiffe://a.org", uri("a.org"), uri("spiffe://a.org/app")),
        ("URI .a.org, and spiffe://a.org", uri(".a.org"), uri("spiffe://a.org/app")),
        ("URI a.org, and a port below it", uri("a.org"), uri("https://u@b.a.org:1/x")),
        ("URI a.org, and it as the user", uri("a.org"), uri("https://a.org@b.org/")),
        ("URI a.org, and an address", uri("a.org"), uri("https://10.0.0.1/")),
        ("URI a.org, and a URN", uri("a.org"), uri("urn:a.org")),
        ("host kv, and a URN", host("kv"), uri("urn:a.org")),
        ("mail a.org, and me@a.org", mail("a.org"), mail("me@a.org")),
        ("mail a.org, and me@b.org", mail("a.org"), mail("me@b.org")),
        ("mail me@a.org, and me@A.org", mail("me@a.org"), mail("me@A.org")),
        ("mail me@a.org, and Me@a.org", mail("me@a.org"), mail("Me@a.org")),
        ("mail a.org, and no address", mail("a.org"), mail("a.org")),
        ("a directory name", directory, vec![]),
    ] {
        for (how, tag, level, is_critical) in [
            ("root permits", 0xA0, 0, false),
            ("intermediate permits", 0xA0, 1, true),
            ("intermediate excludes", 0xA1, 1, true),
        ] {
            let content = sequence(&[value(tag, sequence(std::slice::from_ref(&subtree)))]);
            let holder = Spec::holder().with(names(&[host("m1.kv"), further.clone()]));
            let mut specs = [Spec::authority(), Spec::authority(), holder];
            specs[level].extensions.push(Extension { id: "2.5.29.30", is_critical, content });
            cases.push(Case::new(format!("{how} {name}"), specs));
        }
    }
    let [kv, other] = ["kv", "other"].map(|name| sequence(&[host(name)]));
    let odd = [kv.clone(), sequence(&[value(0x0C, "odd")])].concat();
    for (name, lists) in [
        ("excluded before permitted names", [value(0xA1, &other), value(0xA0, &other)]),
        ("an exclusion beside one of no known kind", [value(0xA0, &kv), value(0xA1, odd)]),
    ] {
        let limited = Spec::authority().with(Extension::new("2.5.29.30", sequence(&lists)));
        cases.push(Case::new(name, [Spec::authority(), limited, Spec::holder()]));
    }
    let only_kv = Extension::new("2.5.29.30", sequence(&[value(0xA0, sequence(&[host("kv")]))]));
    let named = Spec::authority().with(names(&[host("other")]));
    let specs = [Spec::authority().with(only_kv.clone()), named.clone(), Spec::holder()];
    cases.push(Case::new("an intermediate's name breaks the root's constraint", specs));
    let specs = [Spec::authority(), named.with(only_kv), Spec::holder()];
    cases.push(Case::new("an intermediate's name breaks its own constraint", specs));
    cases
}

/// Chains with random policy extensions. Most of them require a policy somewhere.
fn policies() -> Vec<Case> {
    let ids = |letters: &str| -> Vec<Vec<u8>> {
        let id = |letter| match letter {
            'a' => "1.2.3",
            'b' => "1.2.4",
            _ => "2.5.29.32.0",
        };
        letters.chars().map(|letter| oid(id(letter))).collect()
    };
    let mut random = holdfast_core::support::rng::Rng::new(1);
    let mut pick = |choices: &[&'static str]| choices[random.below(choices.len() as u64) as usize];
    let case = |number: usize| {
        let (mut name, mut specs) = (format!("policies {number}:"), vec![Spec::authority()]);
        for left in (0..2 + number % 3).rev() {
            let mut spec = if left == 0 { Spec::holder() } else { Spec::authority() };
            let own = pick(&["", "a", "a", "b", "ab", "ab", "*", "*", "*"]);
            let mapping = pick(&["", "", "", "", "ab", "ab", "ba", "ab", "", "", "", "*a"]);
            let limits = [["", "0", "0", "1", "2"], ["", "", "", "0", "1"], ["", "", "", "0", "1"]];
            let [require, inhibit, any] = limits.map(|choices| pick(&choices));
            let number = |tag, text: &str| text.parse().map_or(vec![], |n: u8| value(tag, [n]));
            let own_ids: Vec<_> = ids(own).into_iter().map(|id| sequence(&[id])).collect();
            let constraints = sequence(&[number(0x80, require), number(0x81, inhibit)]);
            for (id, is_there, content) in [
                ("2.5.29.32", !own.is_empty(), sequence(&own_ids)),
                ("2.5.29.33", !mapping.is_empty(), sequence(&[sequence(&ids(mapping))])),
                ("2.5.29.36", !require.is_empty() || !inhibit.is_empty(), constraints),
                ("2.5.29.54", !any.is_empty(), number(2, any)),
            ] {
                spec.extensions.extend(is_there.then(|| Extension::new(id, content).critical()));
            }
            spec.is_self_issued = left > 0 && pick(&["self", "", "", "", "", ""]) == "self";
            let own = format!("{own}{}", if spec.is_self_issued { " self" } else { "" });
            name += &format!(" [{own},{mapping},{require},{inhibit},{any}]");
            specs.push(spec);
        }
        Case::new(name, specs)
    };
    (0..120).map(case).collect()
}
