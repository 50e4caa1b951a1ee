//! Draws the requests of a case.
//!
//! They are drawn to cause conflicts: few hot keys are written on several nodes at once, the same keys
//! are deleted and created again, requests are frequent around each fault so that streams break and
//! outboxes overflow, and some nodes have no clients after a while, so that only the cluster itself
//! can bring them up to date.

use super::{
    sizes,
    style::{Draft, Style},
};
use crate::{
    case::{Config, Dialect, Fault, Workload, workload::Thinned},
    chance::Chance,
};
use std::collections::BTreeMap;

/// The percentage of scripts that are loaded first and run by their hashes.
const BY_HASH_PERCENT: u64 = 30;

impl Workload {
    pub(super) fn draw(seed: u64, config: &Config, faults: &[Fault]) -> Self {
        let style = Style::draw(seed, config);
        let databases: Vec<u8> =
            (0..config.clients).map(|client| style.database(seed, client)).collect();
        let mut drafts = Vec::new();
        for (client, database) in databases.iter().copied().enumerate() {
            let mut chance = Chance::new(seed, "client", client as u64);
            let home = chance.below(config.nodes as u64) as usize;
            let count = style.steps(seed, client, database);
            for number in 0..count {
                let id = (client as u64) << 32 | number;
                drafts.push(style.step(seed, id, config, (home, database)));
            }
        }
        if style.storms {
            for (number, fault) in faults.iter().enumerate() {
                drafts.extend(style.storm(seed, number as u64, config, fault));
            }
        }
        drafts.sort_by_key(|draft| draft.step.at_ms);
        let total = drafts.iter().map(|draft| draft.asks.len()).sum::<usize>();
        let mut thinned = Thinned::new(sizes::requests_max(seed).min(total), total);
        drafts.iter_mut().for_each(|draft| draft.asks.retain(|_| thinned.keeps()));
        drafts.retain(|draft| !draft.asks.is_empty());
        let fill = |draft: Draft| {
            let database = databases[draft.step.client];
            style.fill(seed, draft, database)
        };
        let steps = drafts.into_iter().map(fill).collect();
        let dialect = |client| {
            let mut chance = Chance::new(seed, "dialect", client as u64);
            chance.pick(&[Dialect::Resp, Dialect::Text])
        };
        let dialects = (0..config.clients).map(dialect).collect();
        let mut workload = Self { steps, dialects, databases };
        workload.break_torn_lines();
        workload.choose_operands(seed);
        workload
    }

    /// Makes each conditional request compare with a value that was recently written to its key. Also chooses which
    /// scripts run by their hash.
    fn choose_operands(&mut self, seed: u64) {
        let mut written: BTreeMap<(u8, String), Vec<String>> = BTreeMap::new();
        let mut number = 0;
        for step in &mut self.steps {
            let db = self.databases[step.client];
            for op in &mut step.ops {
                number += 1;
                let Some(key) = op.key().map(str::to_owned) else { continue };
                let known = written.entry((db, key)).or_default();
                if let (Some(operand), [.., _]) = (op.operand_mut(), &known[..]) {
                    let mut chance = Chance::new(seed, "operand", number);
                    let back = chance.pick(&[1, 1, 1, 2, 3]).min(known.len());
                    known[known.len() - back].clone_into(operand);
                }
                if Chance::new(seed, "by hash", number).percent(BY_HASH_PERCENT) {
                    op.run_by_hash();
                }
                known.extend(op.written().map(str::to_owned));
            }
        }
    }
}
