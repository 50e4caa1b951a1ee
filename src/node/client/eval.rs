//! EVAL and SCRIPT on the client's node, which looks the script up and caches it. The leader runs it.

use std::sync::Arc;

use crate::{
    client::{
        executor::{Executor, fail},
        inquiry::{About, Errand},
        keeper::Change,
        scripts::KEPT_SIZE_MAX,
    },
    conn::{Done, Ticket},
    strong::while_mixed,
};
use base::proto::reply::ReplyWriter;
use data::command::{
    Eval, Script, ScriptAsk,
    op::Answer,
    script::{self, Hash},
};

type Resolved = (Hash, Arc<[u8]>);

impl Executor<'_> {
    /// Caches and stores the script of a request for the strong databases. Returns the script if the request contains
    /// only its hash.
    pub(super) fn resolve(&mut self, eval: Eval<'_>) -> Result<Option<Resolved>, String> {
        let hash = match eval.script {
            Script::Hash(digits) => script::hash_of_hex(digits).ok_or(script::NO_SCRIPT)?,
            Script::Text(text) => self.learn(text, false)?,
        };
        let cached =
            self.scripts.get(&hash).map(|cached| (Arc::clone(&cached.text), cached.is_stored));
        if matches!(cached, Some((_, false))) {
            self.keeper().store_script(&hash);
            self.scripts.unshared.extend(self.accounts.roster().map(|_| hash));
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
        let answer = match ask {
            ScriptAsk::Exists { hashes } => {
                reply.array(hashes.len());
                for hash in hashes.iter().map(script::hash_of_hex) {
                    reply.integer(i64::from(hash.is_some_and(|hash| self.scripts.contains(&hash))));
                }
                return Done::Now(None);
            }
            ScriptAsk::Flush if self.has_several_shards() => {
                return self.inquire_alone(ticket, About::Change(Change::FlushScripts));
            }
            ScriptAsk::Flush => self.keeper().flush_scripts(),
            ScriptAsk::Load { text } if text.len() > KEPT_SIZE_MAX => {
                let error = format_args!(
                    "ERR SCRIPT LOAD takes at most {KEPT_SIZE_MAX} bytes; run a larger script with EVAL"
                );
                return fail(error, reply);
            }
            ScriptAsk::Load { text } => {
                if !self.peers.all_have_keepalive
                    && let Err(error) = while_mixed::check_script(text)
                {
                    return fail(error, reply);
                }
                match self.strong.lua.compile(text) {
                    Ok(_) if self.has_several_shards() => {
                        let change = Change::LoadScript(text.into());
                        return self.inquire_alone(ticket, About::Change(change));
                    }
                    Ok(hash) => self.keeper().load_script(hash, text),
                    Err(error) => return fail(error, reply),
                }
            }
        };
        if !matches!(answer, Answer::Error(_)) && self.keeper().stores_scripts {
            return self.inquire(ticket, Errand::Replicated(answer));
        }
        answer.write(reply);
        Done::Now(None)
    }

    /// Compiles a script, and caches it if there is room. `by_load` is whether it comes from SCRIPT LOAD.
    pub(super) fn learn(&mut self, text: &[u8], by_load: bool) -> Result<Hash, String> {
        let hash = self.strong.lua.compile(text)?;
        self.keeper().keep_script(hash, text, by_load);
        Ok(hash)
    }
}
