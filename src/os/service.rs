//! What a node that runs as a service needs: a configuration that can be reloaded, and word to systemd.

use sd_notify::NotifyState;
use tracing::debug;

use base::time::{Instant, Millis};
use data::command::parameters::Settings;
use node::Node;

/// Where the settings of a node come from.
pub trait Configuration: Send {
    /// Gives a node its settings, before it serves.
    fn apply(&mut self, node: &mut Node);

    /// SIGHUP.
    fn reload(&mut self, node: &mut Node);

    /// CONFIG REWRITE.
    ///
    /// # Errors
    /// With the reason, for the client.
    fn rewrite(&mut self, settings: &Settings) -> Result<(), String>;

    /// Clients may have changed settings.
    fn follow(&mut self, settings: &Settings);
}

pub(super) struct Service {
    pub(super) configuration: Box<dyn Configuration>,
    /// How often systemd hears that the loop runs, if it wants to, and when next.
    watchdog: Option<(Millis, Instant)>,
}

impl Service {
    /// The node has its data and takes connections. It need not have a majority, or nodes that are started
    /// one after the other would wait for each other.
    pub(super) fn begin(configuration: Box<dyn Configuration>) -> Self {
        notify(NotifyState::Ready);
        let every = sd_notify::watchdog_enabled().map(|limit| Millis(limit.as_millis() as u64 / 4));
        Self { configuration, watchdog: every.map(|every| (every, Instant::ZERO)) }
    }

    pub(super) fn tick(&mut self, now: Instant, settings: &Settings) {
        self.configuration.follow(settings);
        if let Some((every, at)) = self.watchdog.as_mut().filter(|(_, at)| *at <= now) {
            *at = now + *every;
            notify(NotifyState::Watchdog);
        }
    }

    pub(super) fn on_stop(&self) {
        notify(NotifyState::Stopping);
    }
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        debug!("can't notify systemd: {error}");
    }
}
