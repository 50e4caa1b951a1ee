//! Unions, intersections and differences. Their sources may be plain sets, whose members have the score 1.

use super::{
    edits::{LOOKUP_COST, WRITE_COST, build_distinct, store},
    score::{self, write_members},
    view::SortedSet,
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        spec::Spec,
        types::{
            sets,
            words::{Checked, Done, Reply, at_least, count, float, is, key, number, word},
        },
    },
    store::{
        Key,
        strong::{Collection, Kind},
    },
    tx::Tx,
};
use base::proto::Args;

/// Lookups that ZINTERCARD makes in the hope of reaching its limit, before it asks for the time to go through all.
const HOPEFUL_LOOKUPS: usize = 16 * 1024;

type Scored<'t> = (&'t [u8], f64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Difference,
    Intersection,
    Union,
}

/// What becomes of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    Count,
    Reply,
    Store,
}

#[derive(Clone, Copy, Debug)]
enum Aggregate {
    Max,
    Min,
    Sum,
}

#[derive(Clone, Copy, Debug)]
struct Source<'a> {
    key: Key<'a>,
    weight: f64,
    len: usize,
    /// Bytes.
    size: usize,
}

#[derive(Debug)]
struct Request<'a> {
    /// There is at least one.
    sources: Vec<Source<'a>>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: Option<usize>,
}

/// A source while it is read.
#[derive(Clone, Copy, Debug)]
struct Input<'t> {
    collection: Option<Collection<'t>>,
    weight: f64,
}

pub(super) fn combine<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    (operation, output): (Operation, Output),
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let target = (output == Output::Store).then(|| key(tx, args, 1)).transpose()?;
    let mut request = Request::parse(tx, args, (operation, output))?;
    // Redis goes from the smallest source to the largest, and sums are rounded in that order.
    if operation != Operation::Difference {
        request.sources.sort_by_key(|source| source.len);
    }
    if output == Output::Count {
        return count(request.count_common(tx)?, reply);
    }
    let (elements, bytes) = request.work(operation);
    tx.take_on_whole(elements.saturating_add(request.sources[0].len * WRITE_COST), bytes)?;
    let seed = target.map(|_| tx.rng.bits());
    let inputs = request.inputs(tx);
    let mut members = match operation {
        Operation::Difference if request.has_few_to_subtract() => subtract_sorted(&inputs),
        Operation::Difference => subtract(&inputs),
        Operation::Intersection => intersect(&inputs, request.aggregate, usize::MAX).collect(),
        Operation::Union => unite(&inputs, request.aggregate),
    };
    if let Some((target, seed)) = target.zip(seed) {
        let built = (members.len(), build_distinct(seed, members.into_iter()));
        return store(tx, target, built, reply);
    }
    members.sort_unstable_by_key(|(member, score)| (score::encode(*score), *member));
    write_members((members.len(), request.with_scores), members.into_iter(), reply);
    Ok(())
}

impl<'a> Request<'a> {
    /// Redis checks the types of the keys before the options.
    fn parse(
        tx: &mut Tx<'_>,
        args: Args<'a>,
        (operation, output): (Operation, Output),
    ) -> Checked<'a, Self> {
        let first = 2 + usize::from(output == Output::Store);
        let keys = match number(args, first - 1)? {
            ..1 => {
                let (before, name) =
                    ("ERR at least 1 input key is needed for '", Spec::of(args)?.name);
                return Err(CommandError::Word(before, name.as_bytes(), "' command"));
            }
            keys if keys as usize > args.len() - first => return Err(CommandError::Syntax),
            keys => keys as usize,
        };
        let sources = (first..first + keys).map(|at| Source::read(tx, key(tx, args, at)?));
        let sources = sources.collect::<Checked<'a, _>>()?;
        let mut request =
            Self { sources, aggregate: Aggregate::Sum, with_scores: false, limit: None };
        let weighs = operation != Operation::Difference && output != Output::Count;
        let mut rest = args.from(first + keys);
        while let Some(option) = rest.get(0) {
            let used = if weighs && is(option, "weights") && rest.len() > keys {
                for (source, text) in request.sources.iter_mut().zip(rest.from(1).iter()) {
                    source.weight = float(text).ok_or(Fixed("ERR weight value is not a float"))?;
                }
                keys
            } else if weighs && is(option, "aggregate") {
                request.aggregate = Aggregate::named(word(rest, 1)).ok_or(CommandError::Syntax)?;
                1
            } else if output == Output::Reply && is(option, "withscores") {
                request.with_scores = true;
                0
            } else if output == Output::Count && is(option, "limit") && rest.len() > 1 {
                let limit = at_least(rest, 1, 0, "ERR LIMIT can't be negative")?;
                request.limit = (limit > 0).then_some(limit);
                1
            } else {
                return Err(CommandError::Syntax);
            };
            rest = rest.from(1 + used);
        }
        Ok(request)
    }

    /// The elements and bytes that it takes to find the members of the result.
    fn work(&self, operation: Operation) -> (usize, usize) {
        let (first, all) = (self.sources[0], self.sources.iter());
        let through_all =
            all.fold((0, 0), |(len, size), source| (len + source.len, size + source.size));
        match operation {
            Operation::Union => (through_all.0 * WRITE_COST, through_all.1),
            Operation::Difference if self.has_few_to_subtract() => {
                (through_all.0 * LOOKUP_COST, through_all.1)
            }
            Operation::Difference | Operation::Intersection => (
                first.len.saturating_mul((self.sources.len() - 1) * LOOKUP_COST + 1),
                first.size.saturating_mul(self.sources.len()),
            ),
        }
    }

    /// Whether sorting the members of the other sources is less work than asking each for each member of the first.
    fn has_few_to_subtract(&self) -> bool {
        let others: usize = self.sources[1..].iter().map(|source| source.len).sum();
        others < self.sources[0].len.saturating_mul(self.sources.len().saturating_sub(2))
    }

    fn inputs<'t>(&self, tx: &'t Tx<'_>) -> Vec<Input<'t>> {
        let input =
            |source: &Source<'_>| Input { collection: tx.peek(source.key), weight: source.weight };
        self.sources.iter().map(input).collect()
    }

    fn count_common(&self, tx: &mut Tx<'_>) -> Checked<'a, usize> {
        let limit = self.limit.unwrap_or(usize::MAX);
        let among = |tx: &Tx<'_>, tried| {
            intersect(&self.inputs(tx), self.aggregate, tried).take(limit).count()
        };
        let ((elements, bytes), len) = (self.work(Operation::Intersection), self.sources[0].len);
        let hopeful = HOPEFUL_LOOKUPS / self.sources.len();
        if limit <= hopeful && hopeful < len {
            tx.take_on(elements / len * hopeful, bytes / len * hopeful)?;
            if among(tx, hopeful) == limit {
                return Ok(limit);
            }
        }
        tx.take_on_whole(elements, bytes)?;
        Ok(among(tx, usize::MAX))
    }
}

impl<'a> Source<'a> {
    fn read(tx: &mut Tx<'_>, key: Key<'a>) -> Checked<'a, Self> {
        let is_plain = tx.meet(key).is_some_and(|(kind, _)| kind == Some(Kind::Set));
        let collection =
            tx.read_collection(key, if is_plain { Kind::Set } else { Kind::SortedSet })?;
        let elements = collection.map(|collection| collection.elements).unwrap_or_default();
        let len = if is_plain { elements.len() } else { SortedSet::of(collection).len() };
        Ok(Self { key, weight: 1.0, len, size: elements.size() })
    }
}

impl<'t> Input<'t> {
    /// The collection as a plain set and as a sorted one. One of the two is absent.
    fn split(self) -> (Option<Collection<'t>>, SortedSet<'t>) {
        let of = |kind| self.collection.filter(|collection| collection.head.kind == kind);
        (of(Kind::Set), SortedSet::of(of(Kind::SortedSet)))
    }

    /// With their weighted scores.
    fn members(self) -> impl Iterator<Item = Scored<'t>> {
        let (plain, sorted) = self.split();
        let plain = plain.into_iter().flat_map(sets::members).map(|member| (member, 1.0));
        let all = plain.chain(sorted.range(0..sorted.len()));
        all.map(move |(member, score)| (member, zero_if_nan(score * self.weight)))
    }

    /// The weighted score, which may be NaN.
    fn score(self, member: &[u8]) -> Option<f64> {
        match self.split() {
            (Some(plain), _) => sets::contains(plain, member).then_some(self.weight),
            (None, sorted) => sorted.score(member).map(|score| score * self.weight),
        }
    }
}

impl Aggregate {
    fn named(word: &[u8]) -> Option<Self> {
        let all = [("max", Self::Max), ("min", Self::Min), ("sum", Self::Sum)];
        all.into_iter().find(|(name, _)| is(word, name)).map(|(_, aggregate)| aggregate)
    }

    /// `next` may be NaN. The result never is.
    fn of(self, so_far: f64, next: f64) -> f64 {
        match self {
            Self::Max if next > so_far => next,
            Self::Min if next < so_far => next,
            Self::Max | Self::Min => so_far,
            Self::Sum => zero_if_nan(so_far + next),
        }
    }
}

const fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

fn unite<'t>(inputs: &[Input<'t>], aggregate: Aggregate) -> Vec<Scored<'t>> {
    let mut all = Vec::from_iter(inputs.iter().flat_map(|input| input.members()));
    all.sort_by_key(|(member, _)| *member);
    all.dedup_by(|next, kept| {
        if next.0 == kept.0 {
            kept.1 = aggregate.of(kept.1, next.1);
        }
        next.0 == kept.0
    });
    all
}

/// It looks at no more than `tried` members of the first input.
fn intersect<'t>(
    inputs: &[Input<'t>],
    aggregate: Aggregate,
    tried: usize,
) -> impl Iterator<Item = Scored<'t>> {
    inputs[0].members().take(tried).filter_map(move |(member, score)| {
        let next = |so_far, input: &Input<'_>| Some(aggregate.of(so_far, input.score(member)?));
        Some((member, inputs[1..].iter().try_fold(score, next)?))
    })
}

fn subtract<'t>(inputs: &[Input<'t>]) -> Vec<Scored<'t>> {
    let is_kept = |member| inputs[1..].iter().all(|input| input.score(member).is_none());
    inputs[0].members().filter(|(member, _)| is_kept(member)).collect()
}

fn subtract_sorted<'t>(inputs: &[Input<'t>]) -> Vec<Scored<'t>> {
    let others = inputs[1..].iter().flat_map(|input| input.members());
    let mut others = Vec::from_iter(others.map(|(member, _)| member));
    others.sort_unstable();
    inputs[0].members().filter(|(member, _)| others.binary_search(member).is_err()).collect()
}
