//! The busiest keys, commands or clients of all nodes together, as text and as JSON.

use clap::ValueEnum;
use serde_json::{Value as Json, json};
use tool::{
    output::{display_key, escape_controls, size},
    table::{self, Column},
};

use super::activity::{Activity, Figures, Subject, View, add};

/// Maximum number of rows.
const ROWS_MAX: usize = 50;

/// What rows are sorted by. Its number is an index into [`Figures`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Sort {
    Requests,
    Bytes,
    Time,
}

impl Sort {
    /// Returns the figures that a view has. The first is its default order.
    pub(super) const fn of(view: View) -> &'static [Self] {
        match view {
            View::Nodes => &[],
            View::Keys => &[Self::Requests, Self::Bytes, Self::Time],
            View::Commands => &[Self::Time, Self::Requests],
            View::Clients => &[Self::Requests, Self::Bytes],
        }
    }

    /// Returns the title of the figure's column, and its field in JSON.
    const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Requests => ("requests/s", "requests_per_second"),
            Self::Bytes => ("bytes/s", "bytes_per_second"),
            Self::Time => ("ms/s", "us_per_second"),
        }
    }

    fn cell(self, figures: &Figures) -> String {
        let figure = figures[self as usize];
        match self {
            Self::Requests if figure < 10.0 => format!("{figure:.1}"),
            Self::Requests => format!("{figure:.0}"),
            Self::Bytes => size(figure as u64),
            Self::Time => format!("{:.2}", figure / 1000.0),
        }
    }
}

pub(super) struct Ranking {
    view: View,
    sort: Sort,
    rows: Vec<(Subject, Figures)>,
    problems: Vec<String>,
}

impl Ranking {
    /// Adds up what the nodes report. Each comes with its name, and its rates or why there are none.
    pub(super) fn new<'a>(
        (view, sort): (View, Sort),
        nodes: impl Iterator<Item = (&'a str, Result<&'a Activity, &'a str>)>,
    ) -> Self {
        let (mut all, mut problems) = (Activity::new(), Vec::new());
        for (name, rates) in nodes {
            match rates {
                Ok(rates) => rates.iter().for_each(|(of, rate)| add(&mut all, of.clone(), *rate)),
                Err(error) => problems.push(format!("{name}: {error}")),
            }
        }
        let mut rows = Vec::from_iter(all);
        rows.retain(|(_, rates)| rates.iter().any(|rate| *rate > 0.0));
        rows.sort_by(|(_, first), (_, second)| {
            second[sort as usize].total_cmp(&first[sort as usize])
        });
        rows.truncate(ROWS_MAX);
        Self { view, sort, rows, problems }
    }

    /// Returns a line for each problem, and the table. The table is ASCII, and its lines are cut to `width`.
    pub(super) fn text(&self, width: usize) -> String {
        let figures = Sort::of(self.view);
        let title = |figure: &Sort| {
            format!("{}{}", if *figure == self.sort { "*" } else { "" }, figure.names().0)
        };
        let mut titles = Vec::from_iter(figures.iter().map(title));
        titles.extend(self.names().1.iter().map(|&title| title.to_owned()));
        let row = |(subject, rates): &(Subject, Figures)| {
            Vec::from_iter(
                figures.iter().map(|figure| figure.cell(rates)).chain(cells(subject, rates)),
            )
        };
        let rows = Vec::from_iter([titles].into_iter().chain(self.rows.iter().map(row)));
        let mut columns = vec![Column::RIGHT; figures.len()];
        columns.resize(rows[0].len(), Column::LEFT);
        let mut lines =
            Vec::from_iter(self.problems.iter().map(|line| format!("! {}", escape_controls(line))));
        lines.extend(table::lines(&columns, &rows, "  ").iter().map(|line| cut(line, width)));
        lines.join("\n") + "\n"
    }

    pub(super) fn json(&self) -> Json {
        let row = |(subject, rates): &(Subject, Figures)| {
            let mut row = match subject {
                Subject::Key { db, name } => {
                    json!({ "db": db, "key": name.escape_ascii().to_string() })
                }
                Subject::Command(name) => json!({ "command": name }),
                Subject::Client { address, name, user, node, .. } => {
                    json!({ "address": address, "name": name, "user": user, "node": node })
                }
            };
            for figure in Sort::of(self.view) {
                row[figure.names().1] = json!(rates[*figure as usize]);
            }
            row
        };
        json!({ self.names().0: Vec::from_iter(self.rows.iter().map(row)), "problems": self.problems })
    }

    /// Returns the name of the view, and the titles of its [`cells`].
    const fn names(&self) -> (&'static str, &'static [&'static str]) {
        match self.view {
            View::Nodes => ("nodes", &[]),
            View::Keys => ("keys", &["bytes/request", "db", "key"]),
            View::Commands => ("commands", &["us/request", "command"]),
            View::Clients => ("clients", &["address", "node", "user", "name"]),
        }
    }
}

/// Returns the cells that follow the figures, in printable ASCII.
fn cells(subject: &Subject, [requests, bytes, us]: &Figures) -> Vec<String> {
    let each = |total: f64| if *requests > 0.0 { total / requests } else { 0.0 };
    match subject {
        Subject::Key { db, name } => {
            vec![size(each(*bytes).round() as u64), db.to_string(), display_key(name)]
        }
        Subject::Command(name) => vec![format!("{:.1}", each(*us)), display_key(name.as_bytes())],
        Subject::Client { address, name, user, node, .. } => {
            [address, node, user, name].map(|text| display_key(text.as_bytes())).into()
        }
    }
}

/// Cuts an ASCII line to `width`, and marks the cut.
fn cut(line: &str, width: usize) -> String {
    if line.len() <= width {
        return line.to_owned();
    }
    format!("{}...", &line[..width.saturating_sub(3)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranking(sort: Sort) -> Ranking {
        let key = |name: &[u8]| Subject::Key { db: 3, name: name.to_vec() };
        let first = Activity::from([
            (key(b"hot"), [60.0, 600.0, 50.0]),
            (key(b"\x1b[2J\xff\n\xe6\x97\xa5"), [100.0, 4096.0, 10.0]),
        ]);
        let second = Activity::from([(key(b"hot"), [60.0, 600.0, 50.0]), (key(b"idle"), [0.0; 3])]);
        let nodes = [("a:1", Ok(&first)), ("b:1", Ok(&second)), ("c:1", Err("no\x1b"))];
        Ranking::new((View::Keys, sort), nodes.into_iter())
    }

    #[test]
    fn the_rates_of_all_nodes_are_added_and_sorted() {
        let json = ranking(Sort::Requests).json();
        let expected = json!({
            "db": 3, "key": "hot", "requests_per_second": 120.0, "bytes_per_second": 1200.0, "us_per_second": 100.0
        });
        assert_eq!(json["keys"][0], expected);
        assert_eq!(json["keys"].as_array().map(Vec::len), Some(2));
        assert_eq!(ranking(Sort::Bytes).json()["keys"][1], expected);
    }

    #[test]
    fn names_stay_text_and_fit_the_terminal() {
        let text = ranking(Sort::Bytes).text(200);
        assert!(text.contains(r"\x1b[2J\xff\n\xe6\x97\xa5") && text.contains("*bytes/s"), "{text}");
        assert!(text.bytes().all(|byte| matches!(byte, b'\n' | b' '..=b'~')), "{text}");
        assert!(ranking(Sort::Bytes).text(50).lines().all(|line| line.len() <= 50));
    }
}
