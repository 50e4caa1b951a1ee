//! Tests which blocked commands are run again after a change, and what they reply then.

use super::{
    host::{Host, LEADER, store},
    words,
};
use crate::{
    command::Spec,
    tx::{Due, Options, Replies, Requests, Tx, Wait, Waiters},
};
use base::proto::Stored;

/// A leader with its blocked commands. The number of a blocked command is its index in `waits`.
struct Leader {
    host: Host,
    waiters: Waiters,
    waits: Vec<(String, Wait)>,
}

impl Leader {
    fn new(lines: &str) -> Self {
        let mut leader = Self { host: Host::new(4, 1), waiters: Waiters::default(), waits: vec![] };
        assert_eq!(leader.reruns(lines), []);
        leader
    }

    /// Runs a command. Returns its reply, or what it waits for if it blocks.
    fn run(
        &mut self,
        line: &str,
        block_state: Option<&[u8]>,
        may_block: bool,
    ) -> Result<String, Wait> {
        let (host, mut stored) = (&mut self.host, Stored::default());
        let (mut requests, mut changes) = (Requests::new(host.context.clone()), Vec::new());
        store(&words(line), &mut stored);
        requests.push(Spec::of(stored.get(0)).unwrap(), stored.get(0));
        let waiters = Some(&mut self.waiters);
        let options =
            Options { waiters, block_state, may_block, ..Options::new(LEADER, host.wall_ms) };
        let mut tx = Tx::new(&mut host.tables, &mut changes, &mut host.rng, options);
        let replies = &mut Replies::default();
        requests.run(0, &mut tx, &mut host.lua, replies, |_, _, _| true);
        let reply = || String::from_utf8_lossy(replies.bytes(0, 1)).trim_end().to_owned();
        tx.finish().wait.map_or_else(|| Ok(reply()), Err)
    }

    /// Runs commands that are separated by `;`. Returns the numbers of the blocked commands that were run again as a
    /// result, and asserts that none of those blocks again.
    fn reruns(&mut self, lines: &str) -> Vec<u64> {
        let (mut due, mut numbers) = (Due::default(), Vec::new());
        for line in lines.split(';') {
            match self.run(line, None, true) {
                Ok(reply) => assert!(!reply.starts_with('-'), "{line}: {reply}"),
                Err(wait) => {
                    self.waiters.add(self.waits.len() as u64, &wait, &self.host.tables);
                    self.waits.push((line.to_owned(), wait));
                }
            }
            while let Some(number) = due.poll(&mut self.waiters, &self.host.tables) {
                let (waiting, wait) = self.waits[number as usize].clone();
                let outcome = self.run(&waiting, Some(&wait.state), true);
                assert!(outcome.is_ok(), "{line} has run {waiting} again in vain");
                self.waiters.remove(number, &wait, &self.host.tables);
                numbers.push(number);
            }
        }
        numbers
    }
}

#[test]
fn only_the_readers_of_a_stream_that_get_a_reply_are_run_again() {
    let leader = &mut Leader::new(
        "XADD s 1 f v;XADD s 2 f v;XGROUP CREATE s g 0;XGROUP CREATE s h $;\
        XREADGROUP GROUP g a STREAMS s >;\
        XREADGROUP GROUP g a BLOCK 0 STREAMS s >;XREAD BLOCK 0 STREAMS s 4;\
        XREADGROUP GROUP g b BLOCK 0 STREAMS s >;XREAD BLOCK 0 STREAMS s $;\
        XREADGROUP GROUP h a BLOCK 0 STREAMS s >;XREADGROUP GROUP h b BLOCK 0 STREAMS s >;\
        XREADGROUP GROUP g c BLOCK 0 STREAMS s >;XREADGROUP GROUP g d BLOCK 0 STREAMS s >",
    );
    let idle = "XACK s g 1;XCLAIM s g z 0 2;XAUTOCLAIM s g y 0 0;XDEL s 1;XTRIM s MAXLEN 0;EXPIRE s 9;\
        XGROUP CREATE s i 0;XGROUP DESTROY s i;XGROUP CREATECONSUMER s g x;XGROUP SETID s g $";
    assert_eq!(leader.reruns(idle), []);
    assert_eq!(leader.reruns("XADD s 3 f v"), [0, 3, 4]);
    assert_eq!(leader.reruns("XGROUP DESTROY s h"), [5]);
    assert_eq!(leader.reruns("XADD s 5 f v"), [1, 2]);
    assert_eq!(leader.reruns("XGROUP SETID s g 0"), [6]);
    assert_eq!(leader.reruns("SET s text"), [7]);
    assert!(leader.waiters.is_empty());
}

#[test]
fn only_as_many_pops_are_run_again_as_there_are_elements_of_their_type() {
    let leader =
        &mut Leader::new("BLPOP k 0;BZPOPMIN k 0;BRPOP j k 0;BZPOPMAX k 0;BLMOVE k j LEFT LEFT 0");
    assert_eq!(leader.reruns("SET k text;DEL k;SADD k a;DEL k"), []);
    assert_eq!(leader.reruns("ZADD k 1 a"), [1]);
    assert_eq!(leader.reruns("RPUSH k a b"), [0, 2]);
}

#[test]
fn a_move_of_an_exact_number_is_run_again_only_when_the_list_is_long_enough() {
    let leader = &mut Leader::new("RPUSH k a;BLMOVEM k j LEFT LEFT 0 EXACTLY 3 OBO");
    assert_eq!(leader.reruns("RPUSH k b;LSET k 0 x;DEL k;SADD k a b c;DEL k;RPUSH k a b"), []);
    assert_eq!(leader.reruns("LPUSH k c"), [0]);
}

#[test]
fn a_key_that_becomes_a_string_is_no_error_at_a_timeout_or_for_a_new_leader() {
    for line in [
        "BLPOP k 1",
        "BLMPOP 1 2 j k LEFT",
        "BLMOVE k j LEFT LEFT 1",
        "BLMOVEM k j LEFT LEFT 1 EXACTLY 2 OBO",
        "BRPOPLPUSH k j 1",
        "BZMOVE k j MIN 1",
        "BZPOPMIN j k 1",
        "BZMPOP 1 1 k MIN",
        "XREAD BLOCK 1 STREAMS k $",
    ] {
        let leader = &mut Leader::new(&format!("{line};SET k text"));
        let (_, wait) = leader.waits[0].clone();
        assert_eq!(leader.run(line, Some(&wait.state), true), Err(wait.clone()), "{line}");
        assert_eq!(leader.run(line, Some(&wait.state), false), Ok("*-1".into()), "{line}");
        assert!(leader.run(line, None, true).is_ok_and(|reply| reply.starts_with("-WRONGTYPE")));
    }
}
