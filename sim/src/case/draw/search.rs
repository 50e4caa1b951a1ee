//! Draws the sessions that use JSON, Bloom filters and search.

use super::{
    queues::{is_wide, moment_ms},
    sessions::{OUTBOX_MIN, pipeline},
};
use crate::{
    case::{
        Case, Feature, Features, Port, Session, Task,
        search::{Document, DocumentKey, EmbeddingOp, Expiry, Filter, Format, SearchOp, Shape},
    },
    chance::Chance,
};

/// The commands of this feature that write, in the format of `commands.txt`.
const COMMANDS: &str = include_str!("search_commands.txt");
/// The document that expires, and the hash whose color does.
const EXPIRING: u8 = 2;
const FADING: DocumentKey = DocumentKey(Format::Hash, 3);
const BLOOM_ITEMS: u64 = 6;
const EMBEDDING_KEYS: u8 = 12;

/// What all sessions of a case share.
struct Style {
    chance: Chance,
    formats: &'static [Format],
    /// Number of documents in each format.
    documents: u8,
    /// The padding of the large documents. They are trees if it is 1800 or more.
    padding: usize,
    bloom_capacity: u32,
    has_scripts: bool,
}

pub(super) fn add(case: &mut Case, features: Features) {
    let (mut chance, config) = (Chance::new(case.seed, "search", 0), &case.config);
    let is_wide = is_wide(config);
    let mut style = Style {
        formats: chance.pick(&[&[Format::Hash][..], &[Format::Json], &Format::ALL]),
        documents: if is_wide { chance.pick(&[2, 5, 8]) } else { 4 },
        padding: if is_wide { chance.pick(&[100, 1800, 1800, 5000]) } else { 20 },
        bloom_capacity: if is_wide { chance.pick(&[2, 1000]) } else { 2 },
        has_scripts: features.has(Feature::Scripts),
        chance: Chance::new(case.seed, "search requests", 0),
    };
    let mut tasks = vec![(config.start_ms, Task::Search(style.load()))];
    for _ in 0..chance.between(2, 4) {
        let mut at_ms = moment_ms(&mut chance, config, &case.faults);
        for _ in 0..chance.between(1, 2) {
            tasks.push((at_ms, Task::Search(style.pipelines())));
            at_ms += chance.below(4 * config.slowest_ms() + 1);
        }
    }
    let lines = chance.pick(&Vec::from_iter(COMMANDS.split("\n\n")));
    let commands = pipeline(&mut chance, lines, if is_wide { 6 } else { 2 });
    tasks.push((moment_ms(&mut chance, config, &case.faults), Task::Commands(commands)));
    let nodes = if case.following.is_some() { case.cluster_size() } else { config.nodes };
    for (at_ms, task) in tasks {
        let node = chance.below(nodes as u64) as usize;
        case.sessions.push(Session { at_ms, node, port: Port::Main, task });
    }
    if features.has(Feature::Users) {
        for _ in 0..chance.between(2, 4) {
            let format = chance.pick(style.formats);
            let (filter, shape) = style.filter_and_shape();
            let task = Task::Search(vec![vec![SearchOp::LimitedQuery(format, filter, shape)]]);
            let at_ms = moment_ms(&mut chance, config, &case.faults);
            let node = chance.below(nodes as u64) as usize;
            case.sessions.push(Session { at_ms, node, port: Port::Main, task });
        }
    }
    if is_wide && chance.percent(30) {
        add_embeddings(case, &mut chance, nodes, style.has_scripts);
    }
    case.sessions.sort_by_key(|session| session.at_ms);
    let limits = &mut case.config.limits;
    limits.outbox_size_max = limits.outbox_size_max.max(OUTBOX_MIN);
}

/// Adds a session that writes all embeddings, and some that change them.
fn add_embeddings(case: &mut Case, chance: &mut Chance, nodes: usize, has_scripts: bool) {
    let all = (0..EMBEDDING_KEYS).map(EmbeddingOp::Write).chain([EmbeddingOp::Create]);
    let mut pipelines = vec![(case.config.start_ms, Vec::from_iter(all))];
    for _ in 0..chance.between(1, 3) {
        let at_ms = moment_ms(chance, &case.config, &case.faults);
        let ops = (0..chance.between(1, 4)).map(|_| {
            let number = chance.below(EMBEDDING_KEYS.into()) as u8;
            match chance.below(4) {
                0 if has_scripts => EmbeddingOp::Abort(number),
                1 => EmbeddingOp::Delete(number),
                _ => EmbeddingOp::Write(number),
            }
        });
        pipelines.push((at_ms, ops.collect()));
    }
    for (at_ms, ops) in pipelines {
        let task = Task::Search(vec![ops.into_iter().map(SearchOp::Embedding).collect()]);
        let node = chance.below(nodes as u64) as usize;
        case.sessions.push(Session { at_ms, node, port: Port::Main, task });
    }
}

impl Style {
    /// Draws pipelines that write all documents, and then create and search their index.
    fn load(&mut self) -> Vec<Vec<SearchOp>> {
        let mut pipelines = Vec::new();
        for &format in self.formats {
            let keys = (0..self.documents).map(|number| DocumentKey(format, number));
            pipelines.push(keys.map(|key| self.write(key)).collect());
            pipelines.push(vec![SearchOp::Create(format), self.query(format)]);
        }
        pipelines
    }

    /// Draws a few requests of any kind, and then a query for the next node.
    fn pipelines(&mut self) -> Vec<Vec<SearchOp>> {
        let format = self.chance.pick(self.formats);
        let first = (0..self.chance.between(1, 4)).map(|_| self.request(format)).collect();
        vec![first, vec![self.query(format)]]
    }

    fn request(&mut self, format: Format) -> SearchOp {
        let key = DocumentKey(format, self.chance.below(self.documents.into()) as u8);
        let item = self.chance.below(BLOOM_ITEMS) as u8;
        match self.chance.below(100) {
            0..12 if self.has_scripts => SearchOp::Abort(key),
            12..18 => SearchOp::Alter(format),
            18..24 => SearchOp::BloomAdd { item, capacity: self.bloom_capacity },
            24..30 => SearchOp::BloomExists { item },
            30..36 => SearchOp::Delete(key),
            36..39 => SearchOp::Drop { format, deletes_documents: self.chance.percent(30) },
            39..55 if key.1 != EXPIRING && key != FADING => SearchOp::Edit(key),
            55..80 => self.query(format),
            _ => self.write(key),
        }
    }

    fn write(&mut self, key: DocumentKey) -> SearchOp {
        let for_ms = self.chance.pick(&[1, 30, 300, 2000]);
        let expiry = match key {
            DocumentKey(_, EXPIRING) => Some(Expiry::Key(for_ms)),
            FADING => Some(Expiry::Color(for_ms)),
            _ => None,
        };
        let is_large = self.chance.percent(if key.1 == 0 { 80 } else { 10 });
        SearchOp::Write { key, padding: if is_large { self.padding } else { 1 }, expiry }
    }

    fn query(&mut self, format: Format) -> SearchOp {
        let (filter, shape) = self.filter_and_shape();
        SearchOp::Query(format, filter, shape)
    }

    fn filter_and_shape(&mut self) -> (Filter, Shape) {
        let chance = &mut self.chance;
        let filter = match chance.below(6) {
            0 => Filter::Color(chance.below(Document::COLORS)),
            1 => Filter::NotColor(chance.below(Document::COLORS)),
            2 => Filter::RankBelow(chance.below(Document::RANKS)),
            3 => Filter::Word(chance.below(Document::WORDS)),
            _ => Filter::All,
        };
        let count = chance.between(1, 3) as usize;
        let shape = match chance.below(6) {
            0 => Shape::Groups,
            1 => Shape::Lowest(count),
            2 => Shape::Nearest(count),
            3 => Shape::Rows,
            _ => Shape::Documents,
        };
        (filter, shape)
    }
}
