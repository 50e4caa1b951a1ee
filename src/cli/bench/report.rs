//! The result of a benchmark, as text and as JSON.

use std::fmt::Write as _;

use hdrhistogram::Histogram;
use serde_json::{Value as Json, json};

use super::stats::Stats;

const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999)];

/// The results of all rounds for one level or server.
pub(super) struct SubjectResults {
    pub(super) name: String,
    /// The result of writing the initial values of all keys, before round one.
    pub(super) fill: Option<Stats>,
    pub(super) rounds: Vec<Stats>,
}

impl SubjectResults {
    fn all(&self) -> Stats {
        let mut all = Stats::new();
        self.rounds.iter().for_each(|round| all.add(round));
        all
    }

    pub(super) fn done(&self) -> u64 {
        self.rounds.iter().map(Stats::done).sum()
    }

    pub(super) fn first_error(&self) -> Option<String> {
        let all_stats = self.fill.iter().chain(&self.rounds);
        all_stats.flat_map(|stats| stats.errors.keys()).next().cloned()
    }

    fn rates(&self) -> Spread {
        Spread::of(self.rounds.iter().map(Stats::rate).collect())
    }

    /// Returns the ratios of these rates and latencies to those of `other`. Rates are compared round by round.
    fn against(&self, other: &Self) -> Ratio {
        let pairs = self.rounds.iter().zip(&other.rounds);
        let rates = pairs.map(|(own, other)| own.rate() / other.rate()).collect();
        let (own, other) = (self.all(), other.all());
        let (own, other) = (latencies(&own), latencies(&other));
        let quantile =
            |at| own.value_at_quantile(at) as f64 / other.value_at_quantile(at).max(1) as f64;
        Ratio { rates: Spread::of(rates), p50: quantile(0.5), p99: quantile(0.99) }
    }
}

/// Returns the latencies of reads and writes in one histogram.
fn latencies(stats: &Stats) -> Histogram<u64> {
    let mut all = stats.reads.clone();
    all.add(&stats.writes).expect("both have the same bounds");
    all
}

/// The minimum, median and maximum over several rounds.
struct Spread {
    min: f64,
    median: f64,
    max: f64,
}

impl Spread {
    fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let at = |index: usize| values.get(index).copied().unwrap_or(0.0);
        let (last, middle) = (values.len().saturating_sub(1), values.len() / 2);
        let median =
            if values.len() % 2 == 1 { at(middle) } else { (at(middle) + at(last / 2)) / 2.0 };
        Self { min: at(0), median, max: at(last) }
    }
}

struct Ratio {
    rates: Spread,
    p50: f64,
    p99: f64,
}

/// Returns the report as text. If several levels or servers were measured, each is compared with the last one.
pub(super) fn text(results: &[SubjectResults]) -> String {
    let mut text = String::new();
    // Writing to a string does not fail.
    for one in results {
        let (all, rates) = (one.all(), one.rates());
        let _ = write!(text, "{:26} {:.0} ops/s", one.name, rates.median);
        if one.rounds.len() > 1 {
            let _ = write!(text, " (rounds: {:.0} to {:.0})", rates.min, rates.max);
        }
        text.push('\n');
        for (name, histogram) in [("reads", &all.reads), ("writes", &all.writes)] {
            if !histogram.is_empty() {
                let _ = writeln!(text, "  {}", latency_line(name, histogram));
            }
        }
        let _ = writeln!(
            text,
            "  reads of missing keys {}, errors {}, longest time without a success {} ms",
            all.misses,
            all.failed(),
            all.pause.as_millis()
        );
        if all.unsent > 0 {
            let _ = writeln!(
                text,
                "  NOT SENT: {} requests that were due; the rate is too high for it",
                all.unsent
            );
        }
        let fill = one.fill.iter().flat_map(|fill| &fill.errors);
        let fill = fill.map(|(why, times)| ("error while writing the first values", why, times));
        let errors = all.errors.iter().map(|(why, times)| ("error", why, times));
        for (when, why, times) in fill.chain(errors) {
            let _ = writeln!(text, "  {when}: {times} x {why}");
        }
    }
    if let Some((base, others)) = results.split_last() {
        for one in others {
            let Ratio { rates, p50, p99 } = one.against(base);
            let _ = writeln!(
                text,
                "{} / {}: ops/s x {:.2} (rounds: {:.2} to {:.2}), p50 x {p50:.2}, p99 x {p99:.2}",
                one.name, base.name, rates.median, rates.min, rates.max
            );
        }
    }
    text
}

fn latency_line(name: &str, histogram: &Histogram<u64>) -> String {
    let mut line = format!("{name:6} {:>9}", histogram.len());
    for (quantile, at) in QUANTILES {
        let _ = write!(line, "  {quantile} {:.2}", milliseconds(histogram.value_at_quantile(at)));
    }
    let _ = write!(line, "  max {:.2} ms", milliseconds(histogram.max()));
    line
}

fn milliseconds(microseconds: u64) -> f64 {
    microseconds as f64 / 1000.0
}

/// Returns the report as JSON.
pub(super) fn json(results: &[SubjectResults]) -> Json {
    let base = results.last();
    let one = |one: &SubjectResults| {
        let (all, rates) = (one.all(), one.rates());
        let mut report = json!({
            "name": one.name,
            "ops_per_second": {
                "median": rates.median, "least": rates.min, "most": rates.max,
                "rounds": one.rounds.iter().map(Stats::rate).collect::<Vec<f64>>(),
            },
            "all": latency_json(&latencies(&all)),
            "reads": latency_json(&all.reads),
            "writes": latency_json(&all.writes),
            "misses": all.misses,
            "errors": all.errors,
            "fill_errors": one.fill.as_ref().map(|fill| &fill.errors),
            "not_sent": all.unsent,
            "longest_pause_ms": all.pause.as_millis() as u64,
        });
        if let Some(base) = base.filter(|base| base.name != one.name) {
            let Ratio { rates, p50, p99 } = one.against(base);
            report["ratio"] = json!({
                "to": base.name,
                "ops": { "median": rates.median, "least": rates.min, "most": rates.max },
                "p50": p50,
                "p99": p99,
            });
        }
        report
    };
    results.iter().map(one).collect()
}

fn latency_json(histogram: &Histogram<u64>) -> Json {
    if histogram.is_empty() {
        return json!({ "count": 0 });
    }
    let mut report = json!({ "count": histogram.len(), "max_ms": milliseconds(histogram.max()) });
    for (quantile, at) in QUANTILES {
        report[format!("{quantile}_ms")] = milliseconds(histogram.value_at_quantile(at)).into();
    }
    report
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cli::bench::workload::RequestKind;

    fn round(reads: u64, took_us: u64) -> Stats {
        let mut stats = Stats::new();
        stats.succeed(RequestKind::Read, Duration::from_micros(took_us), reads);
        stats.elapsed = Duration::from_secs(1);
        stats
    }

    fn two() -> Vec<SubjectResults> {
        let mut first = round(100, 2000);
        first.fail("NOREPLICAS no");
        first.unsent = 5;
        let rounds = vec![first, round(300, 2000), round(200, 2000)];
        let slow = SubjectResults { name: "strong".to_owned(), fill: None, rounds };
        let rounds = vec![round(200, 1000), round(400, 1000), round(1000, 1000)];
        vec![slow, SubjectResults { name: "other:1".to_owned(), fill: Some(round(1, 1)), rounds }]
    }

    #[test]
    fn the_text_has_rates_latencies_errors_and_ratios() {
        let text = text(&two());
        for part in [
            "200 ops/s (rounds: 100 to 300)",
            "reads        600  p50 2.00",
            "  error: 1 x NOREPLICAS no\n",
            "errors 1,",
            "NOT SENT: 5 requests",
            "400 ops/s (rounds: 200 to 1000)",
            "strong / other:1: ops/s x 0.50 (rounds: 0.20 to 0.75), p50 x 2.00, p99 x 2.00",
        ] {
            assert!(text.contains(part), "no {part:?} in:\n{text}");
        }
        assert!(!text.contains("writes"), "{text}");
    }

    #[test]
    fn the_json_has_the_same_figures() {
        let report = json(&two());
        assert_eq!(report[0]["ops_per_second"]["median"], 200.0);
        assert_eq!(report[0]["errors"]["NOREPLICAS no"], 1);
        assert_eq!(report[0]["not_sent"], 5);
        assert_eq!(report[0]["ratio"]["ops"]["median"], 0.5);
        assert_eq!(report[1]["reads"]["p99_ms"], 1.0);
        assert!(report[1].get("ratio").is_none());
    }

    #[test]
    fn a_median_is_in_the_middle() {
        let median = |values: &[f64]| Spread::of(values.to_vec()).median;
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(median(&[]), 0.0);
    }
}
