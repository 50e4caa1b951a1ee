//! The arguments of the six geo search commands.

use super::{
    area::{Area, Shape},
    grid::Point,
    locations::{point, unit_m},
};
use crate::command::{
    error::CommandError::{self, Fixed},
    spec::Access,
    types::{
        sorted_sets::SortedSet,
        words::{Checked, float, is, number, word},
    },
};
use base::proto::Args;

/// Which search command is being parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchCommand {
    /// GEORADIUSBYMEMBER.
    Member {
        may_store: bool,
    },
    /// GEORADIUS.
    Radius {
        may_store: bool,
    },
    Search,
    SearchStore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Farthest,
    Nearest,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Query {
    pub(super) order: Option<Order>,
    pub(super) count: Option<usize>,
    /// ANY: whether the search stops at the first `count` members that it finds.
    pub(super) takes_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_score: bool,
    pub(super) with_point: bool,
    /// The argument index of the key that stores the result.
    pub(super) target: Option<usize>,
    pub(super) stores_distance: bool,
    /// The unit of distances, in metres.
    pub(super) unit_m: f64,
    centre: Option<Point>,
    is_from_member: bool,
    shape: Option<Shape>,
}

impl SearchCommand {
    /// Returns the argument index of the key that is searched.
    pub(super) fn source(self) -> usize {
        1 + usize::from(self == Self::SearchStore)
    }

    /// Returns the keys of a request that may have STORE. If it names several destinations, the last one counts, as in
    /// [`Query::parse`].
    pub(super) fn keys(self, args: Args<'_>) -> Vec<(usize, Access)> {
        let (mut at, mut target) = (self.first_option(), None);
        while at < args.len() {
            // The only other option with an argument is COUNT, and its number cannot be mistaken for an option.
            if self.names_target(args.from(at)) {
                at += 1;
                target = Some((at, Access::Overwrite));
            }
            at += 1;
        }
        [(self.source(), Access::Read)].into_iter().chain(target).collect()
    }

    const fn first_option(self) -> usize {
        match self {
            Self::Member { .. } => 5,
            Self::Radius { .. } => 6,
            Self::Search => 2,
            Self::SearchStore => 3,
        }
    }

    /// Whether `words` starts with STORE or STOREDIST and a key, and this command allows them.
    fn names_target(self, words: Args<'_>) -> bool {
        matches!(self, Self::Member { may_store: true } | Self::Radius { may_store: true })
            && words.len() > 1
            && (is(word(words, 0), "store") || is(word(words, 0), "storedist"))
    }
}

impl Query {
    /// Parses the arguments of a search in `set`. The returned area is meaningless if the set does not exist.
    pub(super) fn parse<'a>(
        form: SearchCommand,
        args: Args<'a>,
        set: SortedSet<'_>,
    ) -> Checked<'a, (Self, Area)> {
        let mut query =
            Self { target: (form == SearchCommand::SearchStore).then_some(1), ..Self::default() };
        match form {
            // If the key does not exist, Redis does not validate the radius.
            SearchCommand::Member { .. } if set.is_empty() => {
                (query.centre, query.shape) =
                    (Some(Point::default()), Some(Shape::Circle { radius_m: 0.0 }));
            }
            SearchCommand::Member { .. } => {
                query.centre = Some(location_of(set, word(args, 2))?);
                query.take_circle(args.from(3))?;
            }
            SearchCommand::Radius { .. } => {
                query.centre = Some(point(args.from(2))?);
                query.take_circle(args.from(4))?;
            }
            SearchCommand::Search | SearchCommand::SearchStore => {}
        }
        let mut at = form.first_option();
        while at < args.len() {
            at += 1 + query.take_option(form, (args, at), set)?;
        }
        if query.target.is_some() && query.details() > 0 {
            let name = if form == SearchCommand::SearchStore {
                "GEOSEARCHSTORE"
            } else {
                "STORE option in GEORADIUS"
            };
            let rest = " is not compatible with WITHDIST, WITHHASH and WITHCOORD options";
            return Err(CommandError::Word("ERR ", name.as_bytes(), rest));
        }
        let missing = |text| CommandError::Word(text, word(args, 0), "");
        let centre = query.centre.ok_or_else(|| {
            missing("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for ")
        })?;
        let shape = query.shape.ok_or_else(|| {
            missing("ERR exactly one of BYRADIUS and BYBOX can be specified for ")
        })?;
        match (query.count, query.takes_any) {
            (None, true) => return Err(Fixed("ERR the ANY argument requires COUNT argument")),
            (Some(_), false) => query.order = query.order.or(Some(Order::Nearest)),
            _ => {}
        }
        Ok((query, Area { centre, shape }))
    }

    /// Returns the number of items that the reply has for each member besides its name.
    pub(super) fn details(self) -> usize {
        [self.with_distance, self.with_score, self.with_point].into_iter().map(usize::from).sum()
    }

    /// Parses the option at index `at`, and returns the number of its arguments.
    fn take_option<'a>(
        &mut self,
        form: SearchCommand,
        (args, at): (Args<'a>, usize),
        set: SortedSet<'_>,
    ) -> Checked<'a, usize> {
        match word(args, at) {
            option if is(option, "withdist") => self.with_distance = true,
            option if is(option, "withhash") => self.with_score = true,
            option if is(option, "withcoord") => self.with_point = true,
            option if is(option, "any") => self.takes_any = true,
            option if is(option, "asc") => self.order = Some(Order::Nearest),
            option if is(option, "desc") => self.order = Some(Order::Farthest),
            option if is(option, "storedist") && form == SearchCommand::SearchStore => {
                self.stores_distance = true
            }
            option if is(option, "count") && at + 1 < args.len() => {
                let count = usize::try_from(number(args, at + 1)?).ok().filter(|count| *count > 0);
                self.count = Some(count.ok_or(Fixed("ERR COUNT must be > 0"))?);
                return Ok(1);
            }
            option if form.names_target(args.from(at)) => {
                (self.target, self.stores_distance) = (Some(at + 1), is(option, "storedist"));
                return Ok(1);
            }
            option if matches!(form, SearchCommand::Search | SearchCommand::SearchStore) => {
                return self.take_area(option, args.from(at + 1), set);
            }
            _ => return Err(CommandError::Syntax),
        }
        Ok(0)
    }

    /// Parses an option that gives the centre or the shape, and returns the number of its arguments. Either may be
    /// given again, but only with the same option.
    fn take_area(
        &mut self,
        option: &[u8],
        rest: Args<'_>,
        set: SortedSet<'_>,
    ) -> Checked<'static, usize> {
        let is_given = |name, words| is(option, name) && rest.len() >= words;
        if is_given("frommember", 1) && (self.centre.is_none() || self.is_from_member) {
            self.centre = Some(if set.is_empty() {
                Point::default()
            } else {
                location_of(set, word(rest, 0))?
            });
            self.is_from_member = true;
            Ok(1)
        } else if is_given("fromlonlat", 2) && !self.is_from_member {
            self.centre = Some(point(rest)?);
            Ok(2)
        } else if is_given("byradius", 2) && !matches!(self.shape, Some(Shape::Box { .. })) {
            self.take_circle(rest).map(|()| 2)
        } else if is_given("bybox", 3) && !matches!(self.shape, Some(Shape::Circle { .. })) {
            self.take_box(rest).map(|()| 3)
        } else {
            Err(CommandError::Syntax)
        }
    }

    fn take_circle(&mut self, words: Args<'_>) -> Checked<'static, ()> {
        let radius = float(word(words, 0)).ok_or(Fixed("ERR need numeric radius"))?;
        if radius < 0.0 {
            return Err(Fixed("ERR radius cannot be negative"));
        }
        self.unit_m = unit_m(word(words, 1))?;
        self.shape = Some(Shape::Circle { radius_m: radius * self.unit_m });
        Ok(())
    }

    fn take_box(&mut self, words: Args<'_>) -> Checked<'static, ()> {
        let width = float(word(words, 0)).ok_or(Fixed("ERR need numeric width"))?;
        let height = float(word(words, 1)).ok_or(Fixed("ERR need numeric height"))?;
        if width < 0.0 || height < 0.0 {
            return Err(Fixed("ERR height or width cannot be negative"));
        }
        self.unit_m = unit_m(word(words, 2))?;
        self.shape =
            Some(Shape::Box { width_m: width * self.unit_m, height_m: height * self.unit_m });
        Ok(())
    }
}

fn location_of(set: SortedSet<'_>, member: &[u8]) -> Checked<'static, Point> {
    set.score(member)
        .and_then(Point::of_any)
        .ok_or(Fixed("ERR could not decode requested zset member"))
}
