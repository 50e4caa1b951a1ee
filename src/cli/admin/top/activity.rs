//! Measures how busy the keys, commands or clients of one node are. A node reports only the requests of its own
//! clients, so the rates of all nodes add up.

use std::{
    collections::BTreeMap,
    io,
    time::{Duration, Instant},
};

use clap::ValueEnum;
use client::{Connection, Value};

/// A sample of keys ends by itself this long after the next update was due, in case `top` has died.
const GRACE: Duration = Duration::from_secs(5);
/// Number of keys that a node reports for each metric: the most that HOTKEYS allows.
const KEYS_PER_NODE: &str = "64";
const NO_DETAILS: &str = "somebody else's HOTKEYS sample is running; HOTKEYS STOP ends it";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum View {
    Nodes,
    Keys,
    Commands,
    Clients,
}

/// What causes load. Names are the users' bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Key { db: i64, name: Vec<u8> },
    Command(String),
    Client { address: String, name: String, user: String, node: String, id: String },
}

/// Requests, bytes and microseconds of execution, as totals or per second.
pub(super) type Figures = [f64; 3];
pub(super) type Activity = BTreeMap<Subject, Figures>;

/// What is kept between the updates of one view, for one connection to a node.
#[derive(Debug, Default)]
pub(super) struct Meter {
    /// The totals at the last update.
    before: Option<(Instant, Activity)>,
    /// When the sample of keys that this meter has started ends by itself.
    samples_until: Option<Instant>,
}

impl Meter {
    /// Returns the rates since the last call, which are empty at the first. The next call is due after `interval`.
    /// An error reply, such as a lack of permission, is the inner error.
    pub(super) fn measure(
        &mut self,
        (node, connection): (&str, &mut Connection),
        view: View,
        interval: Duration,
    ) -> io::Result<Result<Activity, String>> {
        let reply = match view {
            View::Nodes => return Ok(Ok(Activity::new())),
            View::Keys => return self.sample_keys(connection, interval),
            View::Commands => connection.call(&["INFO", "commandstats"])?,
            // Without TYPE, the list has clients of other nodes too.
            View::Clients => connection.call(&["CLIENT", "LIST", "TYPE", "normal"])?,
        };
        let totals = match reply {
            Value::Error(error) => return Ok(Err(error)),
            _ if view == View::Commands => commands(&reply.lossy_text()),
            _ => {
                let subscribers = connection.call(&["CLIENT", "LIST", "TYPE", "pubsub"])?;
                clients(node, &format!("{}\n{}", reply.lossy_text(), subscribers.lossy_text()))
            }
        };
        Ok(Ok(self.rates(Instant::now(), totals)))
    }

    /// Ends the sample of keys, if it is this meter's, and frees its memory.
    pub(super) fn finish(mut self, connection: &mut Connection) -> io::Result<()> {
        if self.stop_sample(connection)? {
            connection.call(&["HOTKEYS", "RESET"])?;
        }
        Ok(())
    }

    fn stop_sample(&mut self, connection: &mut Connection) -> io::Result<bool> {
        let is_own = self.samples_until.take().is_some_and(|end| Instant::now() < end);
        if is_own {
            connection.call(&["HOTKEYS", "STOP"])?;
        }
        Ok(is_own)
    }

    /// Reads the node's sample and starts the next one. A sample that somebody else runs is only read.
    fn sample_keys(
        &mut self,
        connection: &mut Connection,
        interval: Duration,
    ) -> io::Result<Result<Activity, String>> {
        let was_own = self.stop_sample(connection)?;
        let reply = connection.call(&["HOTKEYS", "GET"])?;
        let sample = match &reply {
            Value::Error(error) => return Ok(Err(error.clone())),
            Value::Array(samples) => samples.first(),
            _ => None,
        };
        if sample.and_then(|sample| number(sample, "tracking-active")) == Some(1) {
            return Ok(sample.and_then(keys).ok_or_else(|| NO_DETAILS.to_owned()));
        }
        let (now, seconds) = (Instant::now(), (interval + GRACE).as_secs());
        let start = format!(
            "HOTKEYS START METRICS 2 CPU NET COUNT {KEYS_PER_NODE} DURATION {seconds} DETAILS"
        );
        // This fails if another `top` has just started a sample, which the next update then reads.
        if connection.call(&Vec::from_iter(start.split(' ')))?.error().is_none() {
            self.samples_until = Some(now + Duration::from_secs(seconds));
        }
        Ok(Ok(sample.filter(|_| was_own).and_then(keys).unwrap_or_default()))
    }

    /// Returns how fast the totals have risen. A subject that is new, or whose totals were reset, has risen from zero.
    fn rates(&mut self, now: Instant, totals: Activity) -> Activity {
        let mut rates = Activity::new();
        if let Some((then, before)) = &self.before {
            let seconds = (now - *then).as_secs_f64();
            for (subject, total) in &totals {
                let earlier = before.get(subject).filter(|earlier| earlier[0] <= total[0]);
                let earlier = earlier.copied().unwrap_or_default();
                let rate = std::array::from_fn(|at| (total[at] - earlier[at]).max(0.0) / seconds);
                rates.insert(subject.clone(), rate);
            }
        }
        self.before = Some((now, totals));
        rates
    }
}

fn number(sample: &Value, name: &str) -> Option<i64> {
    if let Value::Integer(number) = sample.field(name)? { Some(*number) } else { None }
}

/// Returns the rates of the keys in a sample of HOTKEYS. `None` if it was started without DETAILS.
fn keys(sample: &Value) -> Option<Activity> {
    use Value::{Array, Bulk, Integer};
    let Array(rows) = sample.field("keys")? else { return None };
    let milliseconds = number(sample, "collection-duration-ms")?.max(1);
    let scale = number(sample, "sample-ratio")? as f64 * 1000.0 / milliseconds as f64;
    let mut rates = Activity::new();
    for row in rows {
        if let Array(row) = row
            && let [Integer(db), Bulk(name), Integer(requests), Integer(bytes), Integer(us)] =
                &row[..]
        {
            let key = Subject::Key { db: *db, name: name.clone() };
            add(&mut rates, key, [requests, bytes, us].map(|total| *total as f64 * scale));
        }
    }
    Some(rates)
}

pub(super) fn add(activity: &mut Activity, subject: Subject, figures: Figures) {
    let sums = activity.entry(subject).or_default();
    sums.iter_mut().zip(figures).for_each(|(sum, more)| *sum += more);
}

/// Returns the value of `name` in a list like `calls=3,usec=17`.
fn part<'a>(list: &'a str, separator: char, name: &str) -> &'a str {
    let value = |part: &'a str| part.strip_prefix(name)?.strip_prefix('=');
    list.split(separator).find_map(value).unwrap_or_default()
}

/// Parses INFO commandstats.
fn commands(info: &str) -> Activity {
    let command = |line: &str| {
        let (name, parts) = line.strip_prefix("cmdstat_")?.split_once(':')?;
        let total = |name| part(parts, ',', name).parse().unwrap_or(0.0);
        Some((Subject::Command(name.to_owned()), [total("calls"), 0.0, total("usec")]))
    };
    info.lines().filter_map(command).collect()
}

/// Parses CLIENT LIST.
fn clients(node: &str, list: &str) -> Activity {
    let client = |line: &str| {
        let total = |name| part(line, ' ', name).parse::<f64>().ok();
        let figures = [total("tot-cmds")?, total("tot-net-in")? + total("tot-net-out")?, 0.0];
        let [address, name, user, id] =
            ["addr", "name", "user", "id"].map(|name| part(line, ' ', name).to_owned());
        Some((Subject::Client { address, name, user, node: node.to_owned(), id }, figures))
    };
    list.lines().filter_map(client).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_count_from_the_last_update_or_from_a_reset() {
        let (mut meter, now) = (Meter::default(), Instant::now());
        let first = commands(
            "# Commandstats\r\ncmdstat_get:calls=10,usec=20\r\ncmdstat_set:calls=90,usec=9\r\n",
        );
        assert!(meter.rates(now, first).is_empty());
        let second = commands(
            "cmdstat_del:calls=2,usec=2\r\ncmdstat_get:calls=30,usec=80,usec_per_call=2.67\r\n\
             cmdstat_set:calls=4,usec=8\r\n",
        );
        let rates = meter.rates(now + Duration::from_secs(2), second);
        let expected = [[1.0, 0.0, 1.0], [10.0, 0.0, 30.0], [2.0, 0.0, 4.0]];
        assert_eq!(Vec::from_iter(rates.into_values()), expected);
    }

    #[test]
    fn a_client_name_cannot_pose_as_a_field() {
        let list = "id=7 addr=a:1 laddr=b:2 name=tot-cmds=9 user=ann tot-net-in=3 tot-net-out=4 tot-cmds=2\n";
        let [address, name, user, node, id] =
            ["a:1", "tot-cmds=9", "ann", "n:1", "7"].map(str::to_owned);
        let client = Subject::Client { address, name, user, node, id };
        assert_eq!(clients("n:1", list), Activity::from([(client, [2.0, 7.0, 0.0])]));
    }
}
