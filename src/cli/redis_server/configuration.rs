//! The directives of a running server: what CONFIG GET shows of them, and what CONFIG REWRITE writes.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use data::{
    acl::{DEFAULT_USER, Users},
    command::{
        CommandSet,
        parameters::{SETTINGS, Settings, from_replica_priority, to_replica_priority},
        tuning::Tuning,
    },
};
use node::Node;
use os::{Configuration, config::Password, text_file};

use super::{
    directives::{REPEATED, canonical, is_in},
    input::Input,
    rewrite::{Changes, line, rewritten},
    translation::Translation,
};
use crate::cli::settings::LiveSettings;

pub(super) struct RedisConf {
    settings: LiveSettings,
    input: Input,
    tuning: Tuning,
    disabled: CommandSet,
    /// The value of `requirepass`, as it was last read or written.
    password: Option<Password>,
    /// Whether a password belongs into the file, and whether the users do.
    has_password_line: bool,
    has_user_lines: bool,
    /// The parameters as they were last read or written.
    saved: BTreeMap<&'static str, String>,
}

impl RedisConf {
    pub(super) fn new(settings: LiveSettings, input: Input, plan: &Translation) -> Self {
        let has_password_line = !settings.is_set("password-file");
        Self {
            has_user_lines: plan.is_single && has_password_line && !settings.is_set("acl-file"),
            has_password_line,
            settings,
            input,
            tuning: plan.tuning.clone(),
            disabled: plan.disabled,
            password: plan.password.clone(),
            saved: BTreeMap::new(),
        }
    }

    fn write(&mut self, path: &Path, node: &Node) -> Result<(), String> {
        let (mut changes, current) = (Changes::new(), parameters(node));
        // As in Redis, the file gets the options of the command line too.
        let options = self.input.directives.iter().filter(|it| it.line == 0);
        for option in options.filter(|it| !is_in(REPEATED, &it.name)) {
            let words = [&option.name].into_iter().chain(&option.values);
            changes.insert(canonical(&option.name).to_owned(), vec![line(words)]);
        }
        if self.input.has_dir_option {
            let dir = self.tuning.directives["dir"].as_str();
            changes.insert("dir".to_owned(), vec![line(["dir", dir])]);
        }
        let is_option =
            |name| self.input.directives.iter().any(|it| it.line == 0 && it.name == name);
        for (&name, value) in &current {
            if self.saved.get(name) != Some(value) || is_option(name) {
                let words = [name].into_iter().chain(value.split(' '));
                changes.insert(canonical(name).to_owned(), vec![line(words)]);
            }
        }
        let password = self.add_logins(node, &mut changes)?;
        let text = text_file::read(path).map_err(|error| error.to_string())?;
        text_file::replace(path, &rewritten(&text, &changes))
            .map_err(|error| format!("{}: {error}", path.display()))?;
        (self.saved, self.password) = (current, password);
        Ok(())
    }

    /// Adds `requirepass` and the users. Returns the password that the file then has.
    fn add_logins(&self, node: &Node, changes: &mut Changes) -> Result<Option<Password>, String> {
        if !self.has_password_line {
            return Ok(None);
        }
        let text = |bytes| str::from_utf8(bytes).map_err(|_| "a password or a rule is not UTF-8");
        let default = node.acl_users().default_user();
        let known = [node.requested_password(), self.password.as_ref().map(Password::as_bytes)];
        let password = known.into_iter().flatten().find(|password| default.accepts(password));
        let password = match password {
            _ if default.takes_any_password() => None,
            // The password is that of a rule, and the file gets no rules.
            None if !self.has_user_lines => return Ok(self.password.clone()),
            other => other,
        };
        let lines = password.map(text).transpose()?.map(|it| line(["requirepass", it]));
        changes.insert("requirepass".to_owned(), Vec::from_iter(lines));
        if self.has_user_lines {
            let plain = Users::new(password);
            let users = self.input.directives.iter().filter(|it| it.name == "user");
            let file = self.input.file.as_ref().map(|path| path.display().to_string());
            let elsewhere = users.filter(|it| Some(it.source()) != file.as_deref());
            // The lines of included files stay, so each needs one here that overrides it.
            let elsewhere = Vec::from_iter(elsewhere.filter_map(|it| it.values.first()));
            let is_deleted = |name: &&&String| node.acl_users().get(name.as_bytes()).is_none();
            let deleted = elsewhere.iter().filter(is_deleted);
            let mut lines = Vec::from_iter(deleted.map(|name| line(["user", name, "off"])));
            let needs_default = elsewhere.iter().any(|name| name.as_bytes() == DEFAULT_USER);
            for (user, rules) in node.acl_users().iter().zip(node.acl_users().lines()) {
                if user.name() != DEFAULT_USER || needs_default || user != plain.default_user() {
                    let rules = String::from_utf8(rules).map_err(|_| "a rule is not UTF-8")?;
                    lines.push(line(rules.split(' ')));
                }
            }
            changes.insert("user".to_owned(), lines);
        }
        Ok(password.map(text).transpose()?.map(Password::new))
    }
}

impl Configuration for RedisConf {
    fn apply(&mut self, node: &mut Node) {
        self.settings.apply(node);
        let has_file = node.settings().has_file || self.input.file.is_some();
        node.set_settings(Settings { has_file, ..*node.settings() });
        node.set_tuning(self.tuning.clone());
        node.disable_commands(self.disabled);
        self.saved = parameters(node);
    }

    fn reload(&mut self, node: &mut Node) {
        self.settings.reload(node);
    }

    fn password_file(&self) -> Option<PathBuf> {
        self.settings.password_file()
    }

    fn rewrite(&mut self, node: &Node) -> Result<(), String> {
        match self.input.file.clone() {
            Some(path) => self.write(&path, node),
            None => self.settings.rewrite(node),
        }
    }

    fn follow(&mut self, settings: &Settings) {
        self.settings.follow(settings);
    }
}

/// Returns the parameters that CONFIG SET can change, other than the password.
fn parameters(node: &Node) -> BTreeMap<&'static str, String> {
    // The priority has three names. The file gets that of Redis, unless Redis has no number for it.
    let priority = node.settings().leader_priority;
    let as_replica = to_replica_priority(priority).to_string();
    let fits_redis = from_replica_priority(as_replica.as_bytes()) == Ok(priority);
    let unused =
        ["slave-priority", if fits_redis { "leader-priority" } else { "replica-priority" }];
    let settings = SETTINGS.iter().filter(|spec| !unused.contains(&spec.name));
    let settings = settings.map(|spec| (spec.name, spec.get(node.settings())));
    settings.chain(node.tuning().values().map(|(name, value)| (name, value.to_owned()))).collect()
}
