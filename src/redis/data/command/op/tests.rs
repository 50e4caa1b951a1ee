//! Tests of the answers of operations, of options, and of the arithmetic that all databases share.

use std::borrow::Cow;

use proptest::prelude::{any, prop};
use xxhash_rust::xxh3::xxh3_64;

use super::{apply::references_to, errors::NOT_A_FLOAT, *};
use base::{
    buffer::OutBuf,
    proto::{Style, reply::ReplyWriter},
    record::{Db, NodeId, Record, Version},
};

const NOW: u64 = 50;

fn held(value: &[u8]) -> Held<'_> {
    Held { value, expires_at_ms: Some(70), version: Version::at(5 << 16, NodeId(2), 9) }
}

fn error(text: &str) -> Answer<'_> {
    Answer::Error(Cow::Borrowed(text))
}

fn bulk(value: &[u8]) -> Answer<'_> {
    Answer::Bulk(Cow::Borrowed(value))
}

fn answer(action: Action, held: Option<Held<'_>>) -> Answer<'_> {
    Op::new(b"k", action).answer(held, NOW)
}

#[test]
fn answers_with_and_without_the_key() {
    let (digest, number) = (format!("{:016x}", xxh3_64(b"four")), Answer::Integer);
    for (action, with, without) in [
        (Action::Delete, number(1), number(0)),
        (Action::Digest, bulk(digest.as_bytes()), Answer::Nil),
        (Action::Encoding, bulk(b"embstr"), Answer::Nil),
        (Action::Exists, number(1), number(0)),
        (Action::Get, bulk(b"four"), Answer::Nil),
        (Action::RefCount, number(1), Answer::Nil),
        (Action::Strlen, number(4), number(0)),
        (Action::Type, Answer::Status("string".into()), Answer::Status("none".into())),
        (Action::Version, bulk(b"00000000000500000002000000000009"), Answer::Nil),
    ] {
        assert_eq!((answer(action, Some(held(b"four"))), answer(action, None)), (with, without));
        assert_eq!(Op::new(b"k", action).is_read(), action != Action::Delete);
    }
    for why in [Refusal::ExpireTime, Refusal::NotAnInteger] {
        assert_eq!(answer(Action::Refused(why), None), Answer::Nil);
        assert_eq!(answer(Action::Refused(why), Some(held(b"v"))), error(why.text()));
    }
}

#[test]
fn small_numbers_are_shared_objects() {
    assert_eq!([&b"0"[..], b"9999"].map(references_to), [i64::from(i32::MAX); 2]);
    assert_eq!([&b"10000"[..], b"-1", b"07", b"x"].map(references_to), [1; 4]);
}

#[test]
fn a_kept_operation_is_the_same() {
    let long = [7; 100];
    for op in [Op::new(b"", Action::Get), Op::set(b"k", b""), Op::set(b"key", &long)] {
        assert_eq!((op.kept().op(), op.kept().size()), (op, op.key.len() + op.value.len()));
    }
}

#[test]
fn conditions_compare_with_the_held_value() {
    let hash = xxh3_64(b"a");
    for (condition, expected) in [
        (Condition::Always, [true, true, true]),
        (Condition::Absent, [true, false, false]),
        (Condition::Present, [false, true, true]),
        (Condition::Equal(b"a"), [false, true, false]),
        (Condition::Different(b"a"), [true, false, true]),
        (Condition::DigestEqual(hash), [false, true, false]),
        (Condition::DigestDifferent(hash), [true, false, true]),
    ] {
        let met = [None, Some(held(b"a")), Some(held(b"b"))].map(|held| condition.is_met(held));
        assert_eq!(met, expected, "{condition:?}");
    }
}

#[test]
fn versions_as_text_have_the_order_of_versions() {
    let text = |version| answer(Action::Version, Some(Held { version, ..held(b"") }));
    let Answer::Bulk(low) = text(Version::from_bits(9)) else { panic!("a text") };
    let Answer::Bulk(high) = text(Version::from_bits(u128::MAX / 3)) else { panic!("a text") };
    assert!(low < high);
    assert_eq!((low.len(), high.len()), (32, 32));
}

#[test]
fn expired_values_are_not_held() {
    let version = Version::from_bits(3);
    let value = Some(&b"v"[..]);
    let record = Record {
        db: Db::STRONG,
        key: b"k",
        version,
        expires_at_ms: Some(100),
        value,
        is_collection: false,
    };
    let seen = Held { value: b"v", expires_at_ms: Some(100), version };
    assert_eq!(Held::of(&record, 99), Some(seen));
    assert_eq!(Held::of(&record, 100), None);
    assert_eq!(Held::of(&Record { value: None, ..record }, 0), None);
}

#[test]
fn answers_have_the_style_of_the_connection() {
    let text = |answer: &Answer<'_>, style| {
        let mut out = OutBuf::new();
        answer.write(&mut ReplyWriter::new(&mut out, style));
        String::from_utf8(out.pending().to_vec()).expect("the test writes text")
    };
    let cases = [
        (bulk(b"OK"), "$2\r\nOK\r\n", "\"OK\"\n"),
        (error("ERR a"), "-ERR a\r\n", "ERR a\n"),
        (Answer::Integer(-4), ":-4\r\n", "-4\n"),
        (Answer::Nil, "$-1\r\n", "Not Found\n"),
        (Answer::List(vec![Answer::Ok, Answer::Integer(1)]), "*2\r\n+OK\r\n:1\r\n", "OK\n1\nEND\n"),
        (Answer::NotSet, "$-1\r\n", "Not Set\n"),
        (Answer::Ok, "+OK\r\n", "OK\n"),
        (Answer::Status(Cow::Borrowed("string")), "+string\r\n", "string\n"),
    ];
    for (answer, clients, people) in cases {
        assert_eq!(text(&answer, Style::Resp), clients);
        assert_eq!(text(&answer, Style::Plain), people);
    }
}

#[test]
fn a_time_is_absolute_or_relative_and_one_in_the_past_is_over() {
    let end = |expiry: Expiry| expiry.end(Some(held(b"old")), (NOW, NOW));
    assert_eq!(end(Expiry::In(5)), End::Open(Some(55)));
    assert_eq!(end(Expiry::At(60)), End::Open(Some(60)));
    assert_eq!(end(Expiry::Keep), End::Open(Some(70)));
    assert_eq!(Expiry::Keep.end(None, (NOW, NOW)), End::Open(None));
    assert_eq!(end(Expiry::Never), End::Open(None));
    assert_eq!(end(Expiry::At(50)), End::Over);
    assert_eq!(end(Expiry::In(i64::MAX)), End::Open(Some(i64::MAX as u64)));
    assert_eq!(Expiry::In(5).unheld(NOW), Some(Some(55)));
    assert_eq!(Expiry::At(-1).unheld(NOW), None);
}

#[test]
fn expire_checks_its_conditions() {
    let always = When::default();
    let (nx, xx) = (When { never: true, ..always }, When { ends: true, ..always });
    let (gt, lt) = (When { later: true, ..always }, When { earlier: true, ..always });
    // The expected results are for a key that expires at 70 and for one that never expires.
    for (at, when, expected) in [
        (60, always, [true, true]),
        (40, always, [true, true]),
        (60, nx, [false, true]),
        (60, xx, [true, false]),
        (80, gt, [true, false]),
        (70, gt, [false, false]),
        (60, lt, [true, true]),
        (80, lt, [false, true]),
        (-1, lt, [true, true]),
        (80, When { ends: true, ..lt }, [false, false]),
    ] {
        let end = Expiry::At(at).end(None, (NOW, NOW));
        assert_eq!(
            [Some(70), None].map(|before| when.is_met(before, end)),
            expected,
            "{at} {when:?}"
        );
    }
}

#[test]
fn times_to_live_are_rounded_as_in_redis() {
    let ending = |expires_at_ms| Some(Held { expires_at_ms, ..held(b"v") });
    for (millis, absolute, number) in
        [(true, false, 1520), (false, false, 2), (true, true, 1570), (false, true, 2)]
    {
        let ttl = |held| answer(Action::Ttl { form: TimeForm { millis, absolute } }, held);
        assert_eq!(
            [ending(Some(1570)), ending(None), None].map(ttl),
            [number, -1, -2].map(Answer::Integer)
        );
    }
}

#[test]
fn decimal_numbers_are_exact() {
    let sum = |value: &[u8], by: &[u8]| float_sum(value, by).unwrap_or_else(str::to_owned);
    let sums = [
        ("10.5", "0.1", "10.6"),
        ("0.1", "0.2", "0.3"),
        ("5.0e3", "2.0e2", "5200"),
        ("3", "-3", "0"),
        ("-1.5", "0.25", "-1.25"),
        ("1e-17", "0", "0.00000000000000001"),
        ("1e20", "0.5", "100000000000000000000.5"),
        // Numbers beyond the exact range give the same results as in Redis, which computes in 80 bits.
        ("1e40", "1", "9999999999999999999783686092270256259072"),
        ("123456789012345678901234567890", "1", "123456789012345678899921813504"),
        ("1.7e308", "-1.7e308", "0"),
        ("0.1234567890123456789", "0", "0.12345678901234568"),
        ("1e-20", "0", "0"),
        ("-1e-17", "-1e-18", "-0.00000000000000001"),
        ("0x10", "0x1.8p1", "19"),
        ("0X1p-1", "-0x.8", "0"),
        (".5", "5.", "5.5"),
        ("1", ".", NOT_A_FLOAT),
        ("1", "+", NOT_A_FLOAT),
        ("", "1", NOT_A_FLOAT),
        ("1", "1e", NOT_A_FLOAT),
        ("1", "0x", NOT_A_FLOAT),
        ("1", "+-1", NOT_A_FLOAT),
        ("1", "1_0", NOT_A_FLOAT),
        ("1e5000", "1", NOT_A_FLOAT),
        ("1e-5000", "1", NOT_A_FLOAT),
        ("-infinity", "1", "ERR increment would produce NaN or Infinity"),
        ("Inf", "-inf", "ERR increment would produce NaN or Infinity"),
        ("1.1e4932", "1.1e4932", "ERR increment would produce NaN or Infinity"),
        ("a", "1", NOT_A_FLOAT),
        ("1", "nan", NOT_A_FLOAT),
        (" 1", "1", NOT_A_FLOAT),
        ("1", "inf", "ERR increment would produce NaN or Infinity"),
    ];
    for (value, by, wanted) in sums {
        assert_eq!(sum(value.as_bytes(), by.as_bytes()), wanted, "{value} + {by}");
    }
    let largest = sum(b"0", b"1e4932");
    assert!(largest.starts_with("1000000000000000000006018949387963891"), "{largest}");
    assert_eq!(largest.len(), 4933);
    assert_eq!(sum(largest.as_bytes(), b"-1e4932"), "0");
    assert_eq!(sum(&[b'1'; 5120], b"1"), NOT_A_FLOAT);
}

/// Reference implementation that lists every position in a range, following Redis' documentation.
fn slow_range(size: usize, start: i64, end: i64) -> Vec<usize> {
    let size = size as i64;
    let from_end = |place: i64| if place < 0 { (size + place).max(0) } else { place };
    if start < 0 && end < 0 && start > end {
        return Vec::new();
    }
    let (start, end) = (from_end(start), from_end(end));
    (0..size).filter(|at| (start..=end).contains(at)).map(|at| at as usize).collect()
}

proptest::proptest! {
    #[test]
    fn ranges_and_bits_agree_with_a_plain_model(
        value in prop::collection::vec(any::<u8>(), 0..20),
        start in -25..25_i64,
        end in -25..25_i64,
        offset in 0..200_u32,
    ) {
        let (of, number) = (|action| answer(action, Some(held(&value))), |n: usize| Answer::Integer(n as i64));
        let bits: Vec<bool> =
            value.iter().flat_map(|byte| (0..8).map(move |bit| byte & (0x80 >> bit) != 0)).collect();
        let range: Vec<u8> = slow_range(value.len(), start, end).iter().map(|at| value[*at]).collect();
        assert_eq!(of(Action::GetRange { start, end }), bulk(&range));
        let count = |unit| of(Action::BitCount { range: Some((start, end)), unit });
        assert_eq!(count(Unit::Byte), number(range.iter().map(|byte| byte.count_ones() as usize).sum()));
        let ones = slow_range(bits.len(), start, end).iter().filter(|at| bits[**at]).count();
        assert_eq!(count(Unit::Bit), number(ones));
        let all = bits.iter().filter(|bit| **bit).count();
        assert_eq!(of(Action::BitCount { range: None, unit: Unit::Byte }), number(all));
        let is_set = bits.get(offset as usize) == Some(&true);
        assert_eq!(of(Action::GetBit { offset }), number(is_set.into()));
    }
}
