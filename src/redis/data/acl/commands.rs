//! Which commands a selector allows.

use super::rules::{self, RuleError};
use crate::command::{Spec, missing, spec::CATEGORIES};
use base::proto::Args;

const WORDS: usize = Spec::COUNT.div_ceil(64);
/// The commands that only Valkey or Redis Sentinel has. Rules may name them like the [`missing`] commands of Redis.
const FOREIGN: &str = "client|capa client|import-source commandlog commandlog|get commandlog|help commandlog|len \
    commandlog|reset script|show sentinel";

/// The allowed commands, and the rules that produced them. The rules are kept as they were given, because a later
/// release may add commands to a category.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Commands {
    /// Whether the rules start with `+@all` rather than `-@all`.
    all: bool,
    /// One bit for each command and subcommand, indexed by `Spec::number`.
    allowed: [u64; WORDS],
    /// The rules after the initial `+@all` or `-@all`, as (whether the sign is `+`, the rest in lower case).
    rules: Vec<(bool, Box<str>)>,
    /// Commands that are allowed only with a certain first argument, such as `+select|0`, as (command number,
    /// argument). Sorted.
    with: Vec<(usize, Box<str>)>,
}

impl Commands {
    pub(super) fn all() -> Self {
        Self { all: true, allowed: [u64::MAX; WORDS], ..Self::default() }
    }

    /// Whether all commands are allowed, including those that later releases add.
    pub(super) fn is_all(&self) -> bool {
        self.all && self.allowed == [u64::MAX; WORDS]
    }

    pub(super) fn allows(&self, called: &Spec, request: Args<'_>) -> bool {
        let bit = self
            .allowed
            .get(called.number / 64)
            .is_some_and(|word| word >> (called.number % 64) & 1 == 1);
        let with = |(number, argument): &(usize, Box<str>)| {
            let given = request.get(1).unwrap_or_default();
            *number == called.number && given.eq_ignore_ascii_case(argument.as_bytes())
        };
        bit || self.with.iter().any(with) || called.is("no_auth")
    }

    /// Applies a command rule. `allows` is true for `+` and false for `-`, and `rule` is the text after the sign.
    pub(super) fn apply(&mut self, allows: bool, rule: &[u8]) -> Result<(), RuleError> {
        let rule =
            str::from_utf8(rule).map_err(|_| RuleError::UnknownCommand)?.to_ascii_lowercase();
        match rule.strip_prefix('@') {
            Some("all") => {
                *self = if allows { Self::all() } else { Self::default() };
                return Ok(());
            }
            // A rule about something that only Redis has is kept and has no effect. Any other unknown name is refused,
            // so that a misspelled `-flushal` is not mistaken for a working ban.
            Some(category) if missing::is_category(category) => {}
            Some(category) => {
                if !CATEGORIES.contains(&category) {
                    return Err(RuleError::UnknownCommand);
                }
                let of = Spec::all().filter(|spec| spec.is_of(category.as_bytes()));
                // A category does not grant replication: users from releases without it would get all data.
                of.filter(|spec| !(allows && spec.replicates()))
                    .for_each(|spec| self.set(spec, allows));
            }
            None if missing::is_command(rule.as_bytes()) => {}
            None if FOREIGN.split(' ').any(|name| name == rule) => {}
            None => self.apply_command(allows, &rule)?,
        }
        self.note(allows, &rule);
        Ok(())
    }

    fn apply_command(&mut self, allows: bool, rule: &str) -> Result<(), RuleError> {
        if let Some(spec) = Spec::named(rule.as_bytes()) {
            self.set(spec, allows);
            spec.subcommands().iter().for_each(|sub| self.set(sub, allows));
            return Ok(());
        }
        let (command, argument) = rule.rsplit_once('|').ok_or(RuleError::UnknownCommand)?;
        let command = Spec::named(command.as_bytes()).filter(|_| allows);
        let command = command.ok_or(RuleError::UnknownCommand)?;
        if command.name.contains('|') {
            return Err(RuleError::ArgumentOfSubcommand);
        }
        if argument.is_empty() || rules::is_split(argument.as_bytes()) {
            return Err(RuleError::Syntax);
        }
        // Redis treats the word after DEBUG as an argument, not as a subcommand.
        if command.has_subcommands() && command.name != "debug" {
            return Err(RuleError::UnknownCommand);
        }
        let with = (command.number, argument.into());
        if let Err(at) = self.with.binary_search(&with) {
            self.with.insert(at, with);
        }
        Ok(())
    }

    fn set(&mut self, spec: &Spec, allows: bool) {
        self.with.retain(|(number, _)| *number != spec.number);
        if let Some(word) = self.allowed.get_mut(spec.number / 64) {
            let bit = 1 << (spec.number % 64);
            *word = if allows { *word | bit } else { *word & !bit };
        }
    }

    /// Records a rule, and drops earlier rules about the same name or about one of its subcommands or first arguments.
    fn note(&mut self, allows: bool, rule: &str) {
        self.rules.retain(|(_, earlier)| {
            let rest = earlier.strip_prefix(rule);
            rest.is_none_or(|rest| !rest.is_empty() && !rest.starts_with('|'))
        });
        self.rules.push((allows, rule.into()));
    }

    /// Returns the rules that produce this set of commands, separated by spaces.
    pub(super) fn rules(&self) -> String {
        let mut text = (if self.all { "+@all" } else { "-@all" }).to_owned();
        for (allows, rule) in &self.rules {
            text.push_str(if *allows { " +" } else { " -" });
            text.push_str(rule);
        }
        text
    }
}
