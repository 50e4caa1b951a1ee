//! Replaces some requests by rarer ones: with an expiry, on several keys, or in a transaction. The
//! other requests stay as they were drawn.

use base::slot::Slot;

use crate::{
    case::{Op, Part},
    chance::Chance,
};

/// An inline command line has room for two values of this size.
const VALUE_SIZE_MAX: usize = 30_000;

/// How often requests are replaced, in percent.
pub(super) struct Mixed {
    /// Percentage of SETs that get an expiry, in the weaker databases.
    terms_percent: u64,
    /// Percentage of GETs that become PEXPIRE, GETEX or PERSIST, in database 0 if values expire there.
    again_percent: u64,
    /// Percentage of requests that get a second key, in the weaker databases.
    several_percent: u64,
    /// Percentage of MGETs that become MSET, in database 0.
    msets_percent: u64,
    /// Percentage of requests that become transactions which read and write.
    transact_percent: u64,
    /// Percentage of transactions that watch their keys. The next field is the percentage that work on numbers.
    watched_percent: u64,
    numbers_percent: u64,
    discards_percent: u64,
    /// Percentage of GETs that become scripts, in database 0.
    scripts_percent: u64,
    /// Percentage of GETs that become PTTL, in database 0.
    ttls_percent: u64,
    /// Percentage of requests that become a MULTI/EXEC of independent requests.
    ordered_percent: u64,
    /// Percentage of GETs that become KEYS, in the weaker databases.
    searches_percent: u64,
    /// Slots per database.
    slots: u32,
}

/// Returns the prefix for the names of a pair of keys. Usually it opens a hash tag, so that both keys are in one slot.
pub(super) fn opening(seed: u64) -> &'static str {
    Chance::new(seed, "opening", 0).pick(&["{", "{", "{}"])
}

impl Mixed {
    pub(super) fn draw(seed: u64, slots: u32) -> Self {
        let mut chance = Chance::new(seed, "mixed share", 0);
        Self {
            terms_percent: chance.pick(&[0, 0, 5, 30, 80]),
            again_percent: chance.pick(&[0, 10, 30]),
            several_percent: chance.pick(&[0, 0, 10, 40]),
            msets_percent: chance.pick(&[0, 30, 60]),
            transact_percent: chance.pick(&[0, 0, 0, 20, 60]),
            watched_percent: chance.pick(&[0, 30, 60]),
            numbers_percent: chance.pick(&[0, 50, 100]),
            discards_percent: chance.pick(&[0, 0, 2]),
            scripts_percent: chance.pick(&[0, 0, 20, 50]),
            ttls_percent: chance.pick(&[0, 0, 10, 30]),
            ordered_percent: chance.pick(&[0, 0, 10, 30]),
            searches_percent: chance.pick(&[0, 0, 0, 0, 10, 30]),
            slots,
        }
    }

    /// Returns `op`, a request on database 0, or its replacement. `ends` is whether values expire in that database, and
    /// `opening` is the prefix for pairs of keys.
    pub(super) fn strong(&self, chance: &mut Chance, op: Op, (ends, opening): (bool, &str)) -> Op {
        let transact = chance.percent(self.transact_percent);
        let dice = chance.below(100);
        match op {
            Op::FlushAll | Op::FlushDb | Op::Save => op,
            Op::Set { key, value } if dice < self.discards_percent => {
                Op::Discard { key, value, abort: None }
            }
            op if transact => self.transaction(chance, &op, opening),
            Op::Get { key } if key.starts_with("hot") && chance.percent(self.scripts_percent) => {
                // The value is chosen once all writes are known.
                let value = "none".to_owned();
                match chance.percent(50) {
                    true => Op::Release { key, value, by_hash: false },
                    false => {
                        let for_ms = chance.pick(&[1, 30, 300, 2000]);
                        Op::Extend { key, value, for_ms, by_hash: false }
                    }
                }
            }
            Op::Get { key } if chance.percent(self.ttls_percent) => Op::Ttl { key },
            op if alone(&op) && chance.percent(self.ordered_percent) => {
                let other = (0..10).map(|number| format!("hot{number}")).find(|other| {
                    let slot = |key: &str| Slot::of(key.as_bytes(), self.slots);
                    op.key().is_some_and(|key| slot(key) != slot(other))
                });
                match other {
                    Some(other) => in_order(chance, op, other),
                    None => op,
                }
            }
            Op::Get { key } if ends && dice < self.again_percent => match chance.below(4) {
                0 | 1 => Op::Persist { key },
                kind => {
                    let for_ms = chance.pick(&[1, 30, 300, 2000]);
                    Op::Expire { key, for_ms, get: kind == 2 }
                }
            },
            // Keys that hold numbers never get other values.
            Op::MGet { keys } if dice < self.msets_percent && keys[0].starts_with("hot") => {
                let value = format!("m{:x}", chance.bits());
                Op::MSet { keys, value }
            }
            op => op,
        }
    }

    /// Draws a transaction on the two keys of a pair. It sets the value that `op` would have set, or a new one.
    fn transaction(&self, chance: &mut Chance, op: &Op, opening: &str) -> Op {
        let numbers = chance.percent(self.numbers_percent);
        let (tag, pair) = (if numbers { "sum" } else { "mix" }, chance.below(2));
        let value = match op.written().and_then(|value| value.split('-').next()) {
            Some(value) => value.to_owned(),
            None => format!("t{:x}", chance.bits()),
        };
        let watched = chance.percent(self.watched_percent);
        let count = chance.pick(&[1, 2, 2, 3]);
        let mut part = || {
            let key = format!("{opening}{tag}{pair}}}{}", chance.pick(&["a", "b"]));
            match (chance.below(10), numbers) {
                (0, _) => Part::Del { key },
                (1..=4, _) => Part::Get { key },
                (_, true) => Part::Add { key, by: chance.pick(&[1, 1, -1, 1 << 20, -(1 << 30)]) },
                (_, false) => Part::Set { key, value: value.clone() },
            }
        };
        let mut parts: Vec<Part> = std::iter::repeat_with(&mut part).take(count).collect();
        if watched && parts.iter().all(|part| matches!(part, Part::Get { .. })) {
            let key = parts.remove(0).key().to_owned();
            parts.push(Part::Del { key });
        }
        Op::Transact { watched, parts, script: false }
    }

    /// Returns `op`, a request on a weaker database, or its replacement, which may also use the key `other`.
    pub(super) fn others(&self, chance: &mut Chance, op: Op, other: String) -> Op {
        let several = chance.percent(self.several_percent)
            && op.key().is_some_and(|key| key != other)
            && op.written().is_none_or(|value| value.len() < VALUE_SIZE_MAX);
        let dice = chance.below(100);
        let ordered = op.key().is_some_and(|key| key != other) && part(&op).is_some();
        match op {
            op if ordered && chance.percent(self.ordered_percent) => in_order(chance, op, other),
            Op::Del { key } if several => Op::MDel { keys: vec![key, other] },
            Op::Exists { mut keys } if several => {
                keys.push(other);
                Op::Exists { keys }
            }
            Op::Get { .. } if chance.percent(self.searches_percent) => {
                Op::Keys { prefix: String::new() }
            }
            Op::Get { key } if several => Op::MGet { keys: vec![other, key] },
            Op::Set { key, value } if several => Op::MSet { keys: vec![other, key], value },
            Op::Set { key, value } if dice < self.terms_percent => {
                Op::SetFor { key, value, for_ms: chance.pick(&[1, 30, 300, 2000]) }
            }
            Op::Set { key, value } if chance.percent(self.discards_percent) => {
                Op::Discard { key, value, abort: None }
            }
            op => op,
        }
    }
}

/// Returns whether the request can be part of a transaction and its key belongs to no pair.
fn alone(op: &Op) -> bool {
    part(op).is_some() && op.key().is_some_and(|key| !key.starts_with('{'))
}

/// Converts the request to a part of a transaction, if possible. The value loses its padding.
fn part(op: &Op) -> Option<Part> {
    Some(match op.clone() {
        Op::Del { key } => Part::Del { key },
        Op::Get { key } => Part::Get { key },
        Op::Set { key, value } => {
            let value = value.split('-').next().unwrap_or_default().to_owned();
            Part::Set { key, value }
        }
        _ => return None,
    })
}

/// Returns a MULTI/EXEC of `op` and further requests, on the key of `op` and on `other`.
fn in_order(chance: &mut Chance, op: Op, other: String) -> Op {
    let (Some(first), Some(key)) = (part(&op), op.key().map(str::to_owned)) else { return op };
    let value = match &first {
        Part::Set { value, .. } => value.clone(),
        _ => format!("o{:x}", chance.bits()),
    };
    let second = match chance.below(4) {
        0 => Part::Del { key: other.clone() },
        1 => Part::Get { key: other.clone() },
        _ => Part::Set { key: other.clone(), value },
    };
    let mut parts = vec![first, second];
    if chance.percent(50) {
        parts.reverse();
    }
    let key = if chance.percent(50) { key } else { other };
    match chance.below(6) {
        0 => parts.push(Part::Del { key }),
        1..=3 => parts.push(Part::Get { key }),
        _ => {}
    }
    Op::InOrder { parts }
}
