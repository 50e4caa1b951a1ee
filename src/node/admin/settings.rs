//! Settings that the driver changes or saves while the node runs.

use crate::Node;
use data::command::parameters::Settings;

impl Node {
    pub const fn settings(&self) -> &Settings {
        &self.admin.observer.settings
    }

    pub fn set_settings(&mut self, settings: Settings) {
        self.admin.observer.settings = settings;
        self.admin.observer.slow_log.trim(&settings);
        self.capacity.eviction.is_asked = true;
    }

    /// Whether a client waits for CONFIG REWRITE. The driver then calls [`Node::handle_rewritten`].
    pub const fn wants_rewrite(&self) -> bool {
        !self.admin.observer.rewrites.is_empty()
    }

    pub fn handle_rewritten(&mut self, outcome: &Result<(), String>) {
        for (link, ticket) in std::mem::take(&mut self.admin.observer.rewrites) {
            self.reply(link, ticket, |reply| match outcome {
                Ok(()) => reply.ok(),
                Err(why) => reply.error(format_args!("ERR Rewriting config file: {why}")),
            });
        }
    }
}
