//! What a node that runs as a service needs: a reloadable configuration, and notifications to systemd.

use std::{path::PathBuf, time::Duration};

use sd_notify::NotifyState;
use tracing::debug;

use base::time::{Instant, Millis};
use data::command::parameters::Settings;
use node::Node;

/// Where the settings of a node come from.
pub trait Configuration: Send {
    /// Gives a node its settings, before it serves.
    fn apply(&mut self, node: &mut Node);

    /// Reloads the settings on SIGHUP.
    fn reload(&mut self, node: &mut Node);

    /// Returns the path of the password file, which a reload may have changed.
    fn password_file(&self) -> Option<PathBuf>;

    /// Saves the settings for CONFIG REWRITE.
    ///
    /// # Errors
    ///
    /// With the reason, which is sent to the client.
    fn rewrite(&mut self, node: &Node) -> Result<(), String>;

    /// Called periodically with the current settings, which clients may have changed.
    fn follow(&mut self, settings: &Settings);
}

pub(crate) struct Service {
    pub(crate) configuration: Box<dyn Configuration>,
    watchdog: Option<Watchdog>,
}

/// systemd's watchdog, which restarts a process that stops notifying it.
pub(crate) struct Watchdog {
    /// How often systemd is notified, and when next.
    every: Millis,
    due_at: Instant,
}

impl Watchdog {
    /// Returns `None` unless systemd's watchdog is enabled for this process.
    pub(crate) fn of_process() -> Option<Self> {
        let limit = sd_notify::watchdog_enabled()?;
        Some(Self { every: Millis(limit.as_millis() as u64 / 4), due_at: Instant::ZERO })
    }

    /// Tells systemd that the node is alive, unless that was done recently.
    pub(crate) fn feed(&mut self, now: Instant) {
        if self.due_at <= now {
            self.due_at = now + self.every;
            notify(NotifyState::Watchdog);
        }
    }
}

/// The notifications to systemd before the node runs.
#[derive(Default)]
pub(crate) struct EarlyService {
    is_ready: bool,
    watchdog: Option<Watchdog>,
}

impl EarlyService {
    /// The longest time between two calls of `tick`.
    pub(crate) const INTERVAL: Duration = Duration::from_millis(200);

    /// An empty node that waits for other nodes counts as ready, because those may be started only after it.
    pub(crate) fn tick(&mut self, now: Instant, waits_for_nodes: bool) {
        if waits_for_nodes && !self.is_ready {
            notify(NotifyState::Ready);
            *self = Self { is_ready: true, watchdog: Watchdog::of_process() };
        }
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.feed(now);
        }
    }
}

impl Service {
    /// Tells systemd that the node is ready: it has loaded its data and accepts connections. This does not wait for a
    /// majority, or nodes that are started one after the other would wait for each other.
    pub(crate) fn begin(configuration: Box<dyn Configuration>) -> Self {
        notify(NotifyState::Ready);
        Self { configuration, watchdog: Watchdog::of_process() }
    }

    pub(crate) fn tick(&mut self, now: Instant, settings: &Settings) {
        self.configuration.follow(settings);
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.feed(now);
        }
    }

    pub(crate) fn on_stop(&self) {
        notify(NotifyState::Stopping);
    }
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        debug!("can't notify systemd: {error}");
    }
}
