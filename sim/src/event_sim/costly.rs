//! The requests that exceed their meter. Each sets a key first, which no node may ever have.

use super::runaway::encode;
use crate::case::{Costly, Excess};

pub(super) fn first_key(tag: usize) -> String {
    format!("{{costly{tag}}}first")
}

pub(super) fn bytes_of(request: &Costly, tag: usize) -> Vec<u8> {
    let (first, key) = (first_key(tag), format!("{{costly{tag}}}key"));
    let mut commands = vec![format!("SET {first} 1")];
    commands.extend(match request.excess {
        Excess::Draws => [format!("SADD {key} member"), format!("SRANDMEMBER {key} -20000")],
        Excess::Padding => [format!("SET {key} v"), format!("SETRANGE {key} 100000 v")],
        Excess::Pattern => [
            format!("SADD {key} {}", "a".repeat(2500)),
            format!("SSCAN {key} 0 MATCH *{}b", "a".repeat(1000)),
        ],
        Excess::Repeats => {
            [format!("SETRANGE {key} 4000 v"), format!("MGET{}", format!(" {key}").repeat(40))]
        }
    });
    if request.is_script {
        let calls = commands
            .iter()
            .map(|command| format!("redis.pcall('{}');", command.replace(' ', "','")));
        return encode(&["EVAL", &String::from_iter(calls), "1", &first]);
    }
    let lines = ["MULTI"].into_iter().chain(commands.iter().map(String::as_str)).chain(["EXEC"]);
    lines.flat_map(|line| encode(&Vec::from_iter(line.split(' ')))).collect()
}
