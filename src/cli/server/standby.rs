//! Connects the feeder of a standby with its node, its settings and the log.

use std::{path::PathBuf, sync::Arc};

use client::{ConnectOptions, LoginFiles, Target, TlsSettings, read_password};
use migration::{Feeder, LoginWatch, Observer};
use os::{
    Feed,
    tls::{TlsFiles, TlsOptions},
};
use tool::{Failure, output::escape_controls, runtime};

use super::own_node::Own;
use crate::cli::{login::SourceLogin, settings::Flags};

/// Returns the work of the feeder. Every node has that, because a command can make any cluster a standby.
pub(super) fn feed(flags: &Flags, tls: Option<&TlsOptions>, port: u16) -> Result<Feed, Failure> {
    let (configured, node) =
        (flags.standby.source()?, Target::parse_with("localhost", Some(port))?);
    let files = Arc::new(SourceFiles {
        config: flags.standby.standby_config.clone(),
        password: flags.network.password_file.clone(),
        tls: tls.map(|tls| tls.files.clone()),
    });
    if files.config.is_some() {
        files.read()?.for_target(&node)?;
    }
    Ok(Arc::new(move |own| {
        let own = Arc::new(Own(own));
        let options = ConnectOptions::with_connector(own.clone());
        let source_login = || ConnectOptions::from_files(files.clone());
        runtime::scope(|scope| {
            scope.spawn(|| {
                let watch = LoginWatch { node: &node, options: &options, login: &source_login };
                watch.run(&|refusal| own.0.set_login_refusal(refusal.map(|it| files.advise(&it))));
            });
            let feeder = Feeder {
                node: node.clone(),
                options: options.clone(),
                configured: configured.clone(),
                source_login: &source_login,
                observer: own.clone(),
            };
            feeder.run();
        });
    }))
}

/// Where the login to the source comes from. The files are read for each connection, so they may change.
#[derive(Debug)]
struct SourceFiles {
    config: Option<PathBuf>,
    password: Option<PathBuf>,
    tls: Option<TlsFiles>,
}

impl SourceFiles {
    /// Adds to a refusal of the login which files to correct.
    fn advise(&self, refusal: &str) -> String {
        let advice = match (&self.config, &self.password) {
            (Some(file), _) => format!(
                "correct the login that {} names, on each node of this cluster",
                file.display()
            ),
            (None, Some(file)) => format!(
                "give each node of this cluster the other one's password in {}, and its secret or CA, or else set \
                 standby-config",
                file.display()
            ),
            (None, None) => {
                "set password-file or standby-config on each node of this cluster".to_owned()
            }
        };
        escape_controls(format_args!("{refusal}; {advice}"))
    }
}

impl LoginFiles for SourceFiles {
    fn read(&self) -> Result<ConnectOptions, Failure> {
        if let Some(file) = &self.config {
            return SourceLogin::of_file(file);
        }
        let mut tls = TlsSettings::default();
        match &self.tls {
            Some(TlsFiles::Provided { authorities, .. }) => tls.cacert = Some(authorities.clone()),
            Some(TlsFiles::Secret(file)) => tls.secret_file = Some(file.clone()),
            None => {}
        }
        let mut options = ConnectOptions::default().with_tls(tls);
        if let Some(file) = &self.password {
            options.set_credentials(None, read_password(file)?);
        }
        Ok(options)
    }
}

impl Observer for Own {
    fn on_progress(&self, text: &str) {
        self.0.set_failure(None);
        tracing::info!("standby: {}", escape_controls(text));
    }

    fn on_success(&self) {
        self.0.set_failure(None);
    }

    fn on_failure(&self, text: &str) {
        let text = escape_controls(text);
        if !self.0.has_ended() && self.0.set_failure(Some(text.clone())) {
            tracing::warn!("standby: {text}");
        }
    }
}
