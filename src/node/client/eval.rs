//! EVAL and SCRIPT at the client's node: it finds the script and keeps it. The leader runs it.

use std::sync::Arc;

use crate::{
    capacity::disk::Fullness,
    client::{executor::Executor, inquiry::Errand, scripts::key_of},
    conn::{Done, Ticket},
};
use base::{proto::reply::ReplyWriter, record::Db};
use data::command::{
    Eval, Script, ScriptAsk,
    op::{Action, Answer, Op},
    script::{self, Hash},
};

type Resolved = (Hash, Arc<[u8]>);

impl Executor<'_> {
    /// Keeps the script of a request for the strong databases. Returns it if the request has only its hash.
    pub(super) fn resolve(&mut self, eval: Eval<'_>) -> Result<Option<Resolved>, String> {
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
                return self.inquire(ticket, Errand::Replicated(answer));
            }
            Ok(answer) => answer.write(reply),
            Err(error) => reply.error(error),
        }
        Done::Now(None)
    }

    fn load(&mut self, text: &[u8]) -> Result<Answer<'static>, String> {
        self.strong.lua.begin_request();
        let hash = self.learn(text, true)?;
        let cached = self.scripts.get(&hash).ok_or(script::FULL)?;
        cached.is_stored &= std::mem::replace(&mut cached.is_loaded, true);
        if !cached.is_stored {
            self.store_script(&hash);
        }
        Ok(Answer::Bulk(script::hex(&hash).into_bytes().into()))
    }

    /// Checks a script, and keeps it if there is room.
    pub(super) fn learn(&mut self, text: &[u8], by_load: bool) -> Result<Hash, String> {
        let hash = self.strong.lua.compile(text)?;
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
        self.capacity.disk.space.fullness < Fullness::Full
    }

    /// If that is not possible now, the next use of the script tries again.
    fn store_script(&mut self, hash: &Hash) {
        if self.stores_scripts()
            && let Some(value) = self.scripts.get(hash).map(|cached| cached.value())
            && self.local(Db::USERS, &Op::set(&key_of(hash), &value)) == Answer::Ok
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
