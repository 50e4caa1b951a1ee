//! The partial order of the committed Pub/Sub messages, as far as clients observed it.

use std::collections::BTreeSet;

use super::{History, Received};

#[derive(Debug)]
pub(super) struct Order {
    /// The numbers of the messages that were acknowledged, delivered or found in the journal, sorted.
    pub(super) committed: Vec<usize>,
    /// `precedes[i][j]` is whether message `committed[i]` comes before message `committed[j]`.
    precedes: Vec<Vec<bool>>,
}

impl Order {
    /// Derives the order from what each connection received, the journal, the pipelines and the times of the requests.
    /// Fails if no single order explains them all.
    pub(super) fn of(history: &History, journal: &[usize]) -> Result<Self, String> {
        let number = |(_, received): &(u64, Received)| match received {
            Received::Message { number, .. } => Some(*number),
            _ => None,
        };
        let got =
            history.transcripts.iter().map(|of| of.received.iter().filter_map(number).collect());
        let rows: Vec<Vec<usize>> = got.chain([journal.to_vec()]).collect();
        let acknowledged = history.requests.iter().filter(|it| it.acknowledged_us().is_some());
        let committed = acknowledged.clone().map(|it| it.number).chain(rows.concat());
        let committed: Vec<usize> = committed.collect::<BTreeSet<_>>().into_iter().collect();
        let precedes = vec![vec![false; committed.len()]; committed.len()];
        let mut order = Self { committed: committed.clone(), precedes };
        // A client may receive the same message twice in a row: by its channel, and then by a pattern.
        let pairs = rows.iter().flat_map(|row| row.windows(2)).filter(|pair| pair[0] != pair[1]);
        pairs.for_each(|pair| order.add(pair[0], pair[1]));
        for first in acknowledged {
            let later = committed.iter().filter(|number| **number > first.number);
            for second in later.map(|number| &history.requests[*number]) {
                if second.connection == first.connection || first.end_us < Some(second.start_us) {
                    order.add(first.number, second.number);
                }
            }
        }
        order.close();
        let circle: Vec<&usize> =
            committed.iter().filter(|it| order.precedes(**it, **it)).collect();
        match circle.is_empty() {
            true => Ok(order),
            false => Err(format!("no one order explains the messages {circle:?}")),
        }
    }

    pub(super) fn precedes(&self, first: usize, second: usize) -> bool {
        self.precedes[self.place(first)][self.place(second)]
    }

    fn add(&mut self, first: usize, second: usize) {
        let (first, second) = (self.place(first), self.place(second));
        self.precedes[first][second] = true;
    }

    /// Makes the relation transitive.
    fn close(&mut self) {
        for between in 0..self.precedes.len() {
            let later = self.precedes[between].clone();
            for row in self.precedes.iter_mut().filter(|row| row[between]) {
                row.iter_mut().zip(&later).for_each(|(cell, is_later)| *cell |= is_later);
            }
        }
    }

    fn place(&self, number: usize) -> usize {
        self.committed.binary_search(&number).expect("a committed message")
    }
}
