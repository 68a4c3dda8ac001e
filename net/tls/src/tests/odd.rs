//! Odd and damaged certificates: one for each refusal in Go's `crypto/x509`, and similar ones that
//! Go may accept.
//!
//! No case says which verdict is right. Real etcd decides that (`verdicts.rs`). The odd certificate
//! is never the trusted one, because etcd would not start.
//!
//! Worked example: the case `URI "10.0.0.1:2379"` has a holder with that alternative name.

use std::rc::Rc;

use x509_parser::asn1_rs::{Any, FromDer};

use super::cases::Case;
use super::forge::*;
use crate::keys::Hash;

pub(super) fn all() -> Vec<Case> {
    let of_forms = [frames, subjects, dates, public_keys, signatures, rows_of_extensions];
    let of_extensions = [limits, other_extensions, alternative_names, uris, namesakes];
    let of_constraints = [subtrees, constrained_texts, constrained_addresses];
    of_forms.iter().chain(&of_extensions).chain(&of_constraints).flat_map(|kind| kind()).collect()
}

/// Bytes in hexadecimal digits. Spaces do not count.
fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<_> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
    digits.chunks(2).map(|pair| u8::try_from(pair[0] * 16 + pair[1]).expect("a byte")).collect()
}

fn content(der: &[u8]) -> &[u8] {
    Any::from_der(der).expect("it is a value").1.data
}

fn becomes(bytes: Vec<u8>) -> Edit {
    Rc::new(move |_| bytes.clone())
}

/// Adds bytes at the end of a value's content.
fn ends_with(bytes: Vec<u8>) -> Edit {
    Rc::new(move |der| value(der[0], [content(der), &bytes].concat()))
}

fn followed_by(bytes: Vec<u8>) -> Edit {
    Rc::new(move |der| [der, &bytes].concat())
}

fn tagged(tag: u8) -> Edit {
    Rc::new(move |der| value(tag, content(der)))
}

/// Writes the length with more bytes than it needs.
fn padded() -> Edit {
    Rc::new(|der| {
        let length = u32::try_from(content(der).len()).expect("it is short").to_be_bytes();
        [&[der[0], 0x84][..], &length, content(der)].concat()
    })
}

fn of_holder(name: impl Into<String>, holder: Spec) -> Case {
    Case::new(name, [Spec::authority(), holder])
}

fn edited(name: impl Into<String>, part: Part, edit: Edit) -> Case {
    of_holder(name, Spec::holder().edited(part, edit))
}

/// A case in which the other side also sends a certificate that its chain does not need.
fn beside(name: impl Into<String>, needless: Spec) -> Case {
    let mut case = of_holder(name, Spec::holder());
    case.sent_namesakes.push(needless);
    case
}

fn frames() -> Vec<Case> {
    let mut cases = Vec::new();
    for (name, part) in [
        ("the certificate", Part::Whole),
        ("the signed part", Part::Signed),
        ("the version", Part::Version),
        ("the algorithm", Part::Algorithm),
        ("the validity", Part::Validity),
        ("the subject", Part::Subject),
        ("the key", Part::Key),
        ("the extensions", Part::Extensions),
    ] {
        cases.push(edited(format!("a padded length of {name}"), part, padded()));
        cases.push(edited(format!("{name} as a SET"), part, tagged(0x31)));
        cases.push(edited(format!("NULL at the end of {name}"), part, ends_with(hex("0500"))));
        cases.push(edited(format!("a byte at the end of {name}"), part, ends_with(hex("05"))));
    }
    for version in ["00", "01", "03", "ff", "0002", ""] {
        let edit = becomes(value(0xA0, value(2, hex(version))));
        cases.push(edited(format!("extensions with the version [{version}]"), Part::Version, edit));
    }
    for serial in ["0200", "02020001", "02020080", "0202ff80", "820101", "02810101", "1f020101"] {
        cases.push(edited(
            format!("the serial number {serial}"),
            Part::Serial,
            becomes(hex(serial)),
        ));
    }
    for ids in ["81020001", "82020001", "8102000182020001", "8100", "81810100", "82810100"] {
        cases.push(edited(format!("the unique ids {ids}"), Part::Key, followed_by(hex(ids))));
    }
    let other = becomes(sequence(&[oid("1.2.840.10045.4.3.3")]));
    cases.extend([
        edited("NULL behind the certificate", Part::Whole, followed_by(hex("0500"))),
        edited("another outer algorithm", Part::OuterAlgorithm, other),
        edited("NULL in the outer algorithm", Part::OuterAlgorithm, ends_with(hex("0500"))),
        edited("a padded length of the outer algorithm", Part::OuterAlgorithm, padded()),
    ]);
    for algorithm in ["3000", "30020600", "3003060180", "300406022a03", "300706022a031f0100"] {
        let spec = Spec::authority().edited(Part::Algorithm, becomes(hex(algorithm)));
        cases.push(beside(format!("a needless certificate with the algorithm {algorithm}"), spec));
    }
    cases
}

fn subjects() -> Vec<Case> {
    let mut cases = Vec::new();
    for (name, attribute) in [
        ("no value", "0603550403"),
        ("two values", "0603550403 0c0161 0c0162"),
        ("an empty type", "0600 0c0161"),
        ("a cut type", "06025584 0c0161"),
        ("a padded type", "060455800403 0c0161"),
        ("a type with an arc of 31 bits", "06062a87ffffff7f 0c0161"),
        ("a type with an arc of 32 bits", "06062a8880808000 0c0161"),
        ("a BMPString of three bytes", "0603550403 1e03006100"),
        ("a BMPString with a surrogate", "0603550403 1e04d83dde00"),
        ("a BMPString with U+FFFE", "0603550403 1e02fffe"),
        ("a BMPString with U+FDD0", "0603550403 1e02fdd0"),
        ("a BMPString with a terminator", "0603550403 1e0400610000"),
        ("an IA5String that is not ASCII", "0603550403 1602c3bc"),
        ("a NumericString", "0603550403 12023120"),
        ("a NumericString with a letter", "0603550403 120161"),
        ("a VisibleString", "0603550403 1a0161"),
        ("a constructed string", "0603550403 2c030c0161"),
        ("a number", "0603550403 020101"),
    ] {
        let part = value(0x31, value(0x30, hex(attribute)));
        cases.push(edited(format!("a subject with {name}"), Part::Subject, ends_with(part)));
    }
    let issuer = Spec::authority().edited(Part::Issuer, ends_with(hex("31020500")));
    cases.extend([
        edited("a subject with an empty part", Part::Subject, ends_with(hex("3100"))),
        edited("a subject with NULL as an attribute", Part::Subject, ends_with(hex("31020500"))),
        edited("an empty subject", Part::Subject, becomes(hex("3000"))),
        beside("a needless certificate with a damaged issuer", issuer),
    ]);
    cases
}

fn dates() -> Vec<Case> {
    let utc = ["2001010000Z", "200101000000+0130", "2001010000-0800", "200101000000+0000"];
    let zones = ["200101000000+2400", "200101000000+2500", "200101000000+0060", "200101000000"];
    let days = ["200229000000Z", "210229000000Z", "200101240000Z", "200101000060Z", "20010100Z"];
    let more = ["200101000000Zx", "200101000000z", "+00101000000Z", "200101000000.5Z"];
    let general = ["20200101000000+0100", "20200101000000.5Z", "202001010000Z", "20200101000000"];
    let utc = [&utc[..], &zones, &days, &more].concat().into_iter().map(|text| (0x17, text));
    let all = utc.chain(general.map(|text| (0x18, text))).chain([(0x0C, "200101000000Z")]);
    let case = |(tag, text)| {
        let validity = sequence(&[value(tag, text), value(0x18, "21200101000000Z")]);
        edited(format!("valid from {text} with the tag {tag}"), Part::Validity, becomes(validity))
    };
    all.map(case).collect()
}

fn public_keys() -> Vec<Case> {
    let [rsa, curve, edwards, dsa] =
        ["1.2.840.113549.1.1.1", "1.2.840.10045.2.1", "1.3.101.112", "1.2.840.10040.4.1"];
    let (null, p256) = (hex("0500"), oid("1.2.840.10045.3.1.7"));
    let numbers =
        |modulus: &[u8], exponent| sequence(&[value(2, modulus), value(2, hex(exponent))]);
    let group = |generator| value(0x30, hex(&format!("020117 02010b 0201{generator}")));
    let mut cases = Vec::new();
    for (name, id, parameters, bytes) in [
        ("a tiny RSA key", rsa, null.clone(), numbers(&[77], "03")),
        ("RSA without NULL", rsa, vec![], numbers(&[77], "03")),
        ("RSA without numbers", rsa, null.clone(), hex("0500")),
        ("a negative modulus", rsa, null.clone(), numbers(&[0x81], "03")),
        ("a padded modulus", rsa, null.clone(), numbers(&[0, 77], "03")),
        ("a modulus of 20,000 bits", rsa, null.clone(), numbers(&[77; 2500], "03")),
        ("the exponent 0", rsa, null.clone(), numbers(&[77], "00")),
        ("an exponent of 65 bits", rsa, null.clone(), numbers(&[77], "010000000000000001")),
        ("a curve without a name", curve, null.clone(), vec![4; 65]),
        ("an unknown curve", curve, oid("1.3.132.0.10"), vec![4; 65]),
        ("a point beside the curve", curve, p256.clone(), vec![4; 65]),
        ("a compressed point", curve, p256, vec![2; 33]),
        ("Ed25519", edwards, vec![], vec![1; 32]),
        ("Ed25519 with NULL", edwards, null.clone(), vec![1; 32]),
        ("Ed25519 of 31 bytes", edwards, vec![], vec![1; 31]),
        ("DSA", dsa, group("02"), hex("020105")),
        ("DSA with the generator 0", dsa, group("00"), hex("020105")),
        ("DSA without parameters", dsa, vec![], hex("020105")),
        ("DSA without a number", dsa, group("02"), hex("0500")),
        ("X25519 of one byte", "1.3.101.110", null, vec![1]),
        ("an unknown kind of key", "1.2.3", vec![], vec![1]),
        ("damaged parameters of a key", "1.2.3", vec![5], vec![1]),
    ] {
        let bits = value(3, [vec![0], bytes].concat());
        let info = sequence(&[sequence(&[oid(id), parameters]), bits]);
        let spec = Spec::authority().edited(Part::Key, becomes(info));
        cases.push(beside(format!("a needless certificate with {name}"), spec));
    }
    for bits in ["0300", "030101", "03020800", "03020101", "03020102"] {
        let info = sequence(&[sequence(&[oid("1.2.3")]), hex(bits)]);
        for (name, part, bytes) in
            [("key", Part::Key, info), ("signature", Part::Signature, hex(bits))]
        {
            let spec = Spec::authority().edited(part, becomes(bytes));
            cases.push(beside(format!("a needless certificate with the {name} {bits}"), spec));
        }
    }
    let key = key("rsa-exponent-33-bits");
    let root = Spec { key: key.clone(), ..Spec::authority() };
    cases.push(Case::new("root with an exponent of 33 bits", [root, Spec::holder()]));
    cases.push(of_holder("holder with an exponent of 33 bits", Spec { key, ..Spec::holder() }));
    cases
}

fn signatures() -> Vec<Case> {
    let by_rsa = |name: &str, key_name, signing, part, edit| {
        let root = Spec { key: key(key_name), ..Spec::authority() };
        Case::new(name, [root, Spec { signing, ..Spec::holder() }.edited(part, edit)])
    };
    let hash = |last, parameters| {
        sequence(&[oid(&format!("2.16.840.1.101.3.4.2.{last}")), hex(parameters)])
    };
    let (usual, mgf1) = (hash(1, "0500"), "1.2.840.113549.1.1.8");
    let mut cases = Vec::new();
    for (name, own, mask, of_mask, rest) in [
        ("no NULL", hash(1, ""), mgf1, hash(1, ""), "a203020120"),
        ("a number for the hash", hash(1, "020101"), mgf1, usual.clone(), "a203020120"),
        ("a number for the mask", usual.clone(), mgf1, hash(1, "020101"), "a203020120"),
        ("another mask", usual.clone(), "1.2.3", usual.clone(), "a203020120"),
        ("another hash for the mask", usual.clone(), mgf1, hash(2, "0500"), "a203020120"),
        ("a wrong length of the salt", usual.clone(), mgf1, usual.clone(), "a203020114"),
        ("no length of the salt", usual.clone(), mgf1, usual.clone(), ""),
        ("the trailer 1", usual.clone(), mgf1, usual.clone(), "a203020120 a303020101"),
        ("the trailer 2", usual.clone(), mgf1, usual.clone(), "a203020120 a303020102"),
    ] {
        let mask = value(0xA1, sequence(&[oid(mask), of_mask]));
        let parameters = sequence(&[value(0xA0, own), mask, hex(rest)]);
        let edit = becomes(sequence(&[oid("1.2.840.113549.1.1.10"), parameters]));
        let (name, signing) = (format!("PSS with {name}"), Signing::Pss(Hash::Sha256));
        cases.push(by_rsa(&name, "rsa-2048", signing, Part::Algorithm, edit));
    }
    let plain = Signing::Plain(Hash::Sha256);
    for name in ["rsa-1024", "rsa-2048"] {
        let longer: Edit = Rc::new(|der| value(3, [&[0], content(der)].concat()));
        let case = format!("a zero before a signature of {name}");
        cases.push(by_rsa(&case, name, plain, Part::Signature, longer));
    }
    let unused: Edit = Rc::new(|der| value(3, [&[1], &content(der)[1..]].concat()));
    cases.push(by_rsa("an unused bit in a signature", "ed25519", plain, Part::Signature, unused));
    cases.push(by_rsa(
        "Ed25519 with NULL",
        "ed25519",
        plain,
        Part::Algorithm,
        ends_with(hex("0500")),
    ));
    cases.push(edited("a byte behind a signature", Part::Signature, ends_with(vec![0])));
    cases
}

/// Cases that append one extension with unusual fields.
fn rows_of_extensions() -> Vec<Case> {
    let case = |(name, row)| {
        let add = ends_with(hex(row));
        let edit: Edit = Rc::new(move |der| value(0xA3, add(content(der))));
        edited(format!("an extension with {name}"), Part::Extensions, edit)
    };
    let rows = [
        ("no fields", "3000"),
        ("another tag", "3106 06022a03 0400"),
        ("no value", "3004 06022a03"),
        ("NULL as its value", "3006 06022a03 0500"),
        ("a further field", "3008 06022a03 0400 0500"),
        ("FALSE written out", "3009 06022a03 010100 0400"),
        ("TRUE written as 1", "300c 0603551d25 010101 04023000"),
        ("a boolean of two bytes", "300a 06022a03 01020000 0400"),
        ("a padded identifier", "3007 06032a8003 0400"),
        ("an arc of 32 bits", "300a 06062a8880808000 0400"),
    ];
    rows.map(case).into()
}

/// Cases that put each extension that limits an authority into an authority, and into the leaf.
fn limits() -> Vec<Case> {
    let mut cases = Vec::new();
    for (name, id, contents) in [
        (
            "key usage",
            KEY_USAGE,
            "0500,0300,030100,03020205,03020804,030202040500,030400040000,0303060040,0303070080",
        ),
        (
            "basic constraints",
            BASIC,
            "0500,3003010101,30060101ff0201ff,30070101ff02020001,30050101ff0500,30030101ff0500,300a0101ff02050100000000,300e0101ff0209008000000000000000",
        ),
        (
            "purposes",
            "2.5.29.37",
            "0500,30020500,30020600,30080606 2a8880808000,30000500,300e 0604551d2500 06062a8880808000",
        ),
        ("policy mappings", "2.5.29.33", "0500,3000,30020500,3006300406022a03,3006300406000600"),
        (
            "policy constraints",
            "2.5.29.36",
            "0500,3000,30028000,30028100,30038001ff,300480020005,3007 80050100000000,30020500,3006810100800100",
        ),
        (
            "limit of anyPolicy",
            "2.5.29.54",
            "0500,0200,0201ff,02050100000000,0209010000000000000000",
        ),
    ] {
        for content in contents.split(',') {
            let extension = Extension::new(id, hex(content));
            let specs =
                [Spec::authority(), Spec::authority().with(extension.clone()), Spec::holder()];
            cases.push(Case::new(format!("intermediate: {name} {content}"), specs));
            cases.push(of_holder(
                format!("holder: {name} {content}"),
                Spec::holder().with(extension),
            ));
        }
    }
    cases
}

fn other_extensions() -> Vec<Case> {
    let mut cases = Vec::new();
    for (name, id, contents) in [
        ("key identifier", "2.5.29.14", "0500,0400,04010105,"),
        ("authority's key identifier", "2.5.29.35", "0500,3000,3003800101,30028005,30028205"),
        (
            "distribution points",
            "2.5.29.31",
            "0500,3000,30020500,30023000,30043002a005,30043002a000,30063004a002a100,30083006a004a0028605,30083006a004a0028205,30093007a005a0038601ff",
        ),
        (
            "policies",
            "2.5.29.32",
            "0500,3000,30020500,30023000,300430020600,30053003060180,3006300406028001,300c 300406022a03 300406022a03,300a3008 06062a8880808000,3007300506022a0305",
        ),
        (
            "information access",
            "1.3.6.1.5.5.7.1.1",
            "0400,3000,30020500,30023000,3006300406022a03,3008300606022a038605,3008300606022a038205,3009300706022a038601ff",
        ),
        ("issuer's names", "2.5.29.18", "0500"),
    ] {
        for content in contents.split(',') {
            let holder = Spec::holder().with(Extension::new(id, hex(content)));
            cases.push(of_holder(format!("{name} [{content}]"), holder));
        }
        let holder = Spec::holder().with(Extension::new(id, hex("3000")).critical());
        cases.push(of_holder(format!("{name}, critical"), holder));
    }
    cases
}

fn named(further: Vec<u8>) -> Spec {
    Spec::holder().with(names(&[host("m1.kv"), further]))
}

fn alternative_names() -> Vec<Case> {
    let texts = ["8102c3bc", "8202c3bc", "8602c3bc", "8201ff", "820100", "8200", "8100", "8700"];
    let others =
        ["a000", "a40105", "8800", "0500", "a2028200", "c20161", "9f0200", "8205", "82810161"];
    let case = |name: &str| of_holder(format!("the alternative name {name}"), named(hex(name)));
    let mut cases: Vec<_> = texts.into_iter().chain(others).map(case).collect();
    for content in
        ["0500", "3000", "3007 82056d312e6b76 0500", "3007 a2056d312e6b76", "3007 02056d312e6b76"]
    {
        let holder = Spec::holder().with(Extension::new(NAMES, hex(content)));
        cases.push(of_holder(format!("the alternative names {content}"), holder));
    }
    for (shown, wanted) in [("m1.kv..", "m1.kv"), ("*.KV", "m_1.kv.")] {
        let holder = Spec::holder().with(names(&[host(shown)]));
        let mut case = of_holder(format!("{shown} for {wanted}"), holder);
        case.host = wanted;
        cases.push(case);
    }
    cases
}

fn uris() -> Vec<Case> {
    let uris = "|*|a|a/b:c|a b|10.0.0.1:2379|:a|a_b:c|a:%|a:b\n|a:b\x7F|a:b#\n|a:b#%|a:b#%41|a:/%|a:/%4|\
        a:/%41|a:/?%|%|//h/|//h h/|///h h|a:///h|a://|a://h?%|a://h h|a://h.|a://h.:1|a://.h|a://h..i|\
        a://h:|a://h:x|a://h:1:2|a://h:x:2|http://h:1:2|HTTPS://h:1:2|a://h%41|a://h%25|a://h%c3%bc|\
        a://h%|a://h\\i|a://h^|a://h<\">!|a://h]|a://h[|a://[h]|a://[::1|a://[::1]|a://[::1]:1|\
        a://[::1]x|a://[[::1]|a://[1.2.3.4]|a://[::ffff:1.2.3.4]|a://[::1%25e]|a://[::1%25]|\
        a://[::1%e]|a://[::1%25%65]|a://[::1%25%20]|a://[::1%25%2f]|a://[::1%25a..b]|a://u:p@h|\
        a://u@v@h|a://u u@h|a://u%@h|a://u:%zz@h|a://u[@h|a://@";
    let case = |uri| of_holder(format!("URI {uri:?}"), named(value(0x86, uri)));
    uris.split('|').map(case).collect()
}

/// Cases in which many authorities have the same subject as the leaf's issuer.
fn namesakes() -> Vec<Case> {
    let with_id = |spec: Spec, id: Option<u8>| match id {
        Some(id) => spec.with(Extension::new("2.5.29.14", value(4, [id]))),
        None => spec,
    };
    let mut cases = Vec::new();
    for (count, of_others, of_issuer, wanted) in [
        (110, Some(2), Some(1), Some(1)),
        (110, None, Some(1), Some(1)),
        (110, Some(2), None, Some(1)),
        (110, Some(2), None, None),
        (110, None, Some(2), Some(1)),
        (1, Some(1), Some(2), Some(1)),
        (99, None, None, None),
        (100, None, None, None),
    ] {
        let mut holder = Spec::holder();
        let wanted_id = wanted.map(|id| sequence(&[value(0x80, [id])]));
        holder.extensions.extend(wanted_id.map(|id| Extension::new("2.5.29.35", id)));
        let name = format!(
            "{count} namesakes with the id {of_others:?}, the issuer with {of_issuer:?}, wanted {wanted:?}"
        );
        let mut case = Case::new(name, [with_id(Spec::authority(), of_issuer), holder]);
        case.trusted_namesakes =
            (0..count).map(|_| with_id(Spec::authority(), of_others)).collect();
        cases.push(case);
    }
    // Ed25519 signatures are deterministic, so the copies are identical.
    let copies = vec![Spec { key: key("ed25519"), ..Spec::authority() }; 110];
    let specs = [Spec::authority(), Spec::authority(), Spec::holder()];
    let [mut trusted, mut sent] = ["trusted", "sent"]
        .map(|how| Case::new(format!("110 {how} copies of a namesake"), specs.clone()));
    (trusted.trusted_namesakes, sent.sent_namesakes) = (copies.clone(), copies);
    cases.extend([trusted, sent]);
    cases
}

const PERMITTED: u8 = 0xA0;
const EXCLUDED: u8 = 0xA1;

fn list(tag: u8, subtrees: &[Vec<u8>]) -> Vec<u8> {
    let subtrees: Vec<_> = subtrees.iter().map(|subtree| value(0x30, subtree)).collect();
    sequence(&[value(tag, subtrees.concat())])
}

fn constrained(name: String, constraints: Vec<u8>, further: Vec<u8>) -> Case {
    let limited = Spec::authority().with(Extension::new("2.5.29.30", constraints));
    Case::new(name, [Spec::authority(), limited, named(further)])
}

/// Name constraints that may be invalid by themselves.
fn subtrees() -> Vec<Case> {
    let texts = [
        (0x82, "a.|.|..a|a..b|a b|ü|*.a"),
        (0x81, "a.|.a|ü@a|@a|a@|a@.b|a@b@c|a b@c|\"a b\"@c|\"a@b|a..b@c|a(@b"),
        (0x86, "a.|ü|1.2.3.4|::1|01.2.3.4|[::1]|a://b"),
    ];
    let texts =
        texts.into_iter().flat_map(|(tag, all)| all.split('|').map(move |text| (tag, text)));
    let texts = texts.map(|(tag, text)| (format!("{tag:x} {text:?}"), value(tag, text)));
    let bytes = "87040a000000,87080a000000ff00ff00,87080a000000fd000000,,0500,a20161,8201618001018101,820161 05";
    let bytes = bytes.split(',').map(|text| (format!("[{text}]"), hex(text)));
    let subtrees = texts.chain(bytes).map(|(name, subtree)| {
        constrained(format!("the excluded subtree {name}"), list(EXCLUDED, &[subtree]), vec![])
    });
    let lists = "0500,3000,3002a000,3004a000a100,3009a000a1053003820161,3007a1053003820161 0500,\
                 3009a10530038201610500,3004a1020500,3007 81053003820161";
    let lists =
        lists.split(',').map(|all| constrained(format!("the constraints {all}"), hex(all), vec![]));
    let damaged = Spec::holder().with(Extension::new("2.5.29.30", hex("3000")));
    subtrees.chain(lists).chain([of_holder("holder: empty name constraints", damaged)]).collect()
}

/// Two cases for a name: one permits the subtrees, and the other excludes them.
fn both_ways(shown: &str, subtrees: &[Vec<u8>], name: &[u8]) -> [Case; 2] {
    [("permits", PERMITTED), ("excludes", EXCLUDED)]
        .map(|(how, tag)| constrained(format!("{how} {shown}"), list(tag, subtrees), name.to_vec()))
}

fn constrained_texts() -> Vec<Case> {
    let mut cases = Vec::new();
    for (tag, subtree, names) in [
        (
            0x81,
            "a@b.org",
            r#""a"@b.org|"\a"@b.org|\a@b.org|""a""@b.org|"a"b@b.org|a@b.org.|a@*.org"#,
        ),
        (0x81, r#""\a"@b.org"#, "a@B.org"),
        (
            0x81,
            "b.org",
            r#"a@c@b.org|a@c@d.b.org|"a@c"@b.org|a(@b.org|a\(@b.org|.a@b.org|a.@b.org"#,
        ),
        (
            0x81,
            "b.org",
            "a\\..b@b.org|\"\"@b.org|\"\t\"@b.org|\"\\\t\"@b.org|\"\\\n\"@b.org|a@|a\\|a@*.org",
        ),
        (
            0x86,
            "b.org",
            "a://b.org:c.org/|a://b.org:|a://b.org:1:2|a://b.org.:1|a://B.ORG:1|//b.org",
        ),
        (
            0x86,
            "b.org",
            "a://%25.b.org|a://].b.org|a://].b.org:1|a://:1|a://*.org|a://c.org#@b.org",
        ),
        (
            0x86,
            "b.org",
            "a://c.org?@b.org|a:/b.org|b.org|a://[::1]|a://[::1]:1|a://1.2.3.4:1|a://01.2.3.4",
        ),
        (0x86, "", "a://b.org|a://:1|a:b"),
    ] {
        for name in names.split('|') {
            let shown = format!("{subtree:?} for {name:?}");
            cases.extend(both_ways(&shown, &[value(tag, subtree)], &value(tag, name)));
        }
    }
    for name in ["", "a.org.", ".a.org", "a b.org", "*.org", "*x.ORG", "*.a.org", "*", "xa.org"] {
        let (shown, name) = (format!("a.org for the host {name:?}"), host(name));
        let permitted = list(PERMITTED, &[host("kv"), host("a.org")]);
        cases.push(constrained(format!("permits {shown}"), permitted, name.clone()));
        cases.push(constrained(
            format!("excludes {shown}"),
            list(EXCLUDED, &[host("a.org")]),
            name,
        ));
    }
    cases
}

fn constrained_addresses() -> Vec<Case> {
    let bytes = |text: &str| match text.parse().expect("it is an address") {
        std::net::IpAddr::V4(address) => address.octets().to_vec(),
        std::net::IpAddr::V6(address) => address.octets().to_vec(),
    };
    let network = |text: &str| {
        let (address, bits) = text.split_once('/').expect("it has a prefix");
        let (address, bits) = (bytes(address), bits.parse().expect("it is a number"));
        let mask = (!u128::MAX.checked_shr(bits).unwrap_or(0)).to_be_bytes();
        value(0x87, [&address, &mask[..address.len()]].concat())
    };
    let mut cases = Vec::new();
    // `is_overlooked` marks the exclusions that Go fails to apply.
    for (networks, address, is_overlooked) in [
        ("10.0.0.9/8", "10.0.0.1", false),
        ("9.0.0.0/8 10.0.0.9/8", "10.0.0.10", false),
        ("9.0.0.0/8 10.0.0.9/8", "10.0.0.1", true),
        ("10.1.0.0/16 10.0.0.0/8", "10.2.0.1", false),
        ("10.1.0.0/16 10.9.0.0/8", "10.2.0.1", true),
        ("10.0.0.0/8", "::ffff:10.0.0.1", false),
        ("::/0", "10.0.0.1", false),
        ("::/0", "::ffff:10.0.0.1", true),
        ("::ffff:10.0.0.0/104", "::ffff:10.0.0.1", false),
        ("::ffff:10.0.0.0/104", "10.0.0.1", false),
        ("::ffff:10.0.0.0/64", "::1", true),
        ("10.0.0.0/8 fd00::/8", "fd00::1", false),
    ] {
        let subtrees: Vec<_> = networks.split(' ').map(network).collect();
        let shown = format!("{networks} for {address}");
        let [permits, mut excludes] = both_ways(&shown, &subtrees, &value(0x87, bytes(address)));
        if is_overlooked {
            excludes.name.insert_str(0, "stricter: ");
        }
        cases.extend([permits, excludes]);
    }
    cases
}
