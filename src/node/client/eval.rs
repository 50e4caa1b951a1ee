//! EVAL and SCRIPT at the client's node: it finds the script and keeps it. The leader of the script's keys
//! runs it, as a step of an atomic batch.

use crate::{
    capacity::disk::Fullness,
    client::{
        executor::{Executor, Place, needs_strong},
        inquiry::About,
        scripts::key_of,
    },
    conn::{Done, Ticket},
    ctx::Ctx,
};
use base::{
    proto::{Style, reply::ReplyWriter},
    record::Db,
};
use data::{
    acl::{Denied, User},
    command::{
        Eval, Script, ScriptAsk, Spec,
        batch::{Call, EncodedCall},
        op::{Action, Answer, Op},
        script::{self, Hash, KnownScript},
    },
};
use log::Batch;
use std::sync::Arc;

/// What a recognized script may do to its key.
const OF_KNOWN_SCRIPTS: [&str; 5] = ["del", "get", "incrby", "pexpire", "set"];

pub(super) enum Prepared<'a> {
    Call(EncodedCall),
    /// What a recognized script comes to.
    Op(Op<'a>),
}

impl Executor<'_> {
    pub(super) fn prepare<'a>(
        &mut self,
        place: Place,
        eval: Eval<'a>,
        (user, style): (Option<&User>, Style),
    ) -> Result<Prepared<'a>, String> {
        let (Eval { script, read_only, .. }, (keys, arguments)) = (eval, eval.operands());
        let hash = match script {
            Script::Hash(digits) => script::hash_of_hex(digits).ok_or(script::NO_SCRIPT)?,
            Script::Text(text) => self.learn(text, false)?,
        };
        let shortage = self.capacity.shortage(&self.replica.store, &self.observer.settings);
        let (text, known, is_stored) = match (script, self.scripts.get(&hash)) {
            (Script::Hash(_), None) => return Err(script::NO_SCRIPT.to_owned()),
            (Script::Hash(_), Some(cached)) => (&*cached.text, cached.known, cached.is_stored),
            (Script::Text(text), Some(cached)) => (text, cached.known, cached.is_stored),
            (Script::Text(text), None) => (text, script::recognize(text), true),
        };
        if place.db != Db::STRONG {
            return Err(needs_strong("EVAL"));
        }
        if !self.all_run_lua {
            let known = known.filter(|_| !read_only).ok_or(script::NO_LUA)?;
            return known_op(known, eval, user, shortage).map(Prepared::Op);
        }
        // The most common script of all takes a fraction of the time as an operation.
        let is_release = known == Some(KnownScript::Release) && user.is_none() && !read_only;
        let prepared =
            if is_release && let Ok(op) = known_op(KnownScript::Release, eval, None, None) {
                Prepared::Op(op)
            } else {
                let user = &user.map(User::permissions).unwrap_or_default();
                Prepared::Call(
                    Call { text, keys, arguments, style, read_only, user, shortage }.encoded(),
                )
            };
        if !is_stored {
            self.store_script(&hash);
        }
        Ok(prepared)
    }

    /// Keeps the script of a request for the strong databases. Returns it if the request has only its hash.
    pub(super) fn resolve(&mut self, eval: Eval<'_>) -> Result<Option<(Hash, Arc<[u8]>)>, String> {
        let hash = match eval.script {
            Script::Hash(digits) => script::hash_of_hex(digits).ok_or(script::NO_SCRIPT)?,
            Script::Text(text) => self.learn(text, false)?,
        };
        let cached =
            self.scripts.get(&hash).map(|cached| (Arc::clone(&cached.text), cached.is_stored));
        if matches!(cached, Some((_, false))) {
            self.store_script(&hash);
        }
        match eval.script {
            Script::Hash(_) => Ok(Some((hash, cached.ok_or(script::NO_SCRIPT)?.0))),
            Script::Text(_) => Ok(None),
        }
    }

    /// Runs a script that has no keys, or whose keys this node leads alone.
    pub(super) fn run_here(&mut self, call: &Call<'_>) -> (Answer<'static>, Option<Batch>) {
        let Self { now, replica, peers, rng, .. } = self;
        self.paxos.run_script_alone(&mut Ctx { now: *now, replica, peers, rng }, call)
    }

    pub(super) fn script(
        &mut self,
        ticket: Ticket,
        ask: ScriptAsk<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let changed = match ask {
            ScriptAsk::Exists { hashes } => {
                reply.array(hashes.len());
                for hash in hashes.iter().map(script::hash_of_hex) {
                    reply.integer(i64::from(hash.is_some_and(|hash| self.scripts.contains(&hash))));
                }
                return Done::Now(None);
            }
            ScriptAsk::Flush => {
                let hashes = self.scripts.hashes();
                hashes.iter().try_for_each(|hash| self.forget_script(hash)).map(|()| Answer::Ok)
            }
            ScriptAsk::Load { text } => self.load(text),
        };
        match changed {
            Ok(answer) if self.stores_scripts() => {
                return self.inquire(ticket, About::Replicated(answer));
            }
            Ok(answer) => answer.write(reply),
            Err(error) => reply.error(error),
        }
        Done::Now(None)
    }

    fn load(&mut self, text: &[u8]) -> Result<Answer<'static>, String> {
        self.paxos.lua().begin_request();
        let hash = self.learn(text, true)?;
        let cached = self.scripts.get(&hash).ok_or(script::FULL)?;
        cached.is_stored &= std::mem::replace(&mut cached.is_loaded, true);
        if !cached.is_stored {
            self.store_script(&hash);
        }
        Ok(Answer::Bulk(script::hex(&hash).into_bytes().into()))
    }

    /// Checks a script, and keeps it if there is room.
    fn learn(&mut self, text: &[u8], by_load: bool) -> Result<Hash, String> {
        let hash = if self.all_run_lua {
            self.paxos.lua().compile(text)?
        } else {
            script::recognize(text).map(|_| script::hash(text)).ok_or(script::NO_LUA)?
        };
        while !self.scripts.contains(&hash) {
            if self.scripts.has_room() {
                self.scripts.insert(hash, text);
            } else if self
                .scripts
                .evictable(by_load)
                .is_none_or(|old| self.forget_script(&old).is_err())
            {
                break;
            }
        }
        Ok(hash)
    }

    /// A full disk must not keep a client from releasing its lock.
    fn stores_scripts(&self) -> bool {
        self.all_run_lua && self.capacity.disk.space.fullness < Fullness::Full
    }

    /// If that is not possible now, the next use of the script tries again.
    fn store_script(&mut self, hash: &Hash) {
        if self.stores_scripts()
            && let Some(value) = self.scripts.get(hash).map(|cached| cached.value())
            && self.local(Db::USERS, &Op::new(&key_of(hash), Action::set(&value))) == Answer::Ok
        {
            self.scripts.on_changed(&self.replica.store, &key_of(hash));
        }
    }

    fn forget_script(&mut self, hash: &Hash) -> Result<(), String> {
        let key = key_of(hash);
        if self.replica.store.get(Db::USERS, &key).is_some()
            && let Answer::Error(error) = self.local(Db::USERS, &Op::new(&key, Action::Delete))
        {
            return Err(error.into_owned());
        }
        self.scripts.remove(hash);
        Ok(())
    }
}

/// What a member without Lua can execute instead of a script.
fn known_op<'a>(
    known: KnownScript,
    eval: Eval<'a>,
    user: Option<&User>,
    shortage: Option<&str>,
) -> Result<Op<'a>, String> {
    let (keys, arguments) = eval.operands();
    let key = keys.get(0).unwrap_or_default();
    let mut needed = OF_KNOWN_SCRIPTS.iter().filter_map(|name| Spec::named(name.as_bytes()));
    if let Some(user) = user
        && let Some(denied) = needed.find(|called| !user.may_update(called, key))
    {
        return Err(format!("NOPERM {} in a script", Denied::Command.error(denied, user.name())));
    }
    if matches!(known, KnownScript::Acquire | KnownScript::Count { .. }) {
        shortage.map_or(Ok(()), Err)?;
    }
    Ok(Op::new(key, known.action(keys, arguments).map_err(|unfit| unfit.error())?))
}
