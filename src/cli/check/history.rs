//! The recorded history as JSON, one object a line.
//!
//! ```text
//! {"answer":"OK","end":95,"f":"SET","key":"check:1f:0:2","process":3,"start":81,"type":"ok","value":"3.7 NX"}
//! ```
//! Times are nanoseconds since the start. `type` is `ok` for an answer, `fail` for an operation that certainly
//! had no effect, and `info` for one that may have had an effect. `answer` is the answer or the reason.
//!
//! For a group of keys, `f` is the command or MULTI, `key` is the name of the group, and `value` has all commands,
//! with the letters that end the names of the keys: `INCRBY a 1; MGET a b`.

use std::io::{self, Write};

use data::check::keys::{Event, Fate, Request};
use serde_json::json;

/// Writes an event as one line of JSON.
pub(super) fn write(event: &Event, out: &mut impl Write) -> io::Result<()> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (command, key, value) = match &event.asked {
        Request::Group(transaction) => {
            let command = match &transaction.words()[..] {
                [words] => words[0].clone(),
                _ => "MULTI".to_owned(),
            };
            (command, transaction.group.clone(), transaction.to_string())
        }
        Request::Key(asked) => {
            let words = asked.words();
            (text(&words[0]), text(&words[1]), text(&words[2..].join(&b' ')))
        }
    };
    let (kind, answer) = match &event.fate {
        Fate::Failed(why) => ("fail", why.clone()),
        Fate::Ok(report) => ("ok", report.to_string()),
        Fate::Unknown(why) => ("info", why.clone()),
    };
    let line = json!({
        "process": event.process,
        "f": command,
        "key": key,
        "value": value,
        "start": event.start,
        "end": event.end,
        "type": kind,
        "answer": answer,
    });
    writeln!(out, "{line}")
}

#[cfg(test)]
mod tests {
    use data::{
        check::cell::{Action, Asked, Observed},
        command::op::{Answer, Condition, SetReply},
    };

    use super::*;

    #[test]
    fn an_event_is_a_line_of_json() {
        let (value, condition) = (&b"a\"\\\n\x01"[..], Condition::Absent);
        let action = Action::Set { value, condition, reply: SetReply::Outcome };
        let asked = Request::Key(Asked::new(b"k", action));
        let fate = Fate::Ok(Observed(Answer::Ok));
        let event = Event { process: 7, asked, start: 1, end: 2, fate };
        let mut line = Vec::new();
        write(&event, &mut line).expect("writing to memory");
        assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1);
        let expected = json!({
            "process": 7, "f": "SET", "key": "k", "value": "a\"\\\n\x01 NX", "start": 1, "end": 2,
            "type": "ok", "answer": "OK",
        });
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&line).expect("JSON"), expected);
    }
}
