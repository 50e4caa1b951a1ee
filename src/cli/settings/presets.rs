//! Presets: switches that do nothing but change the defaults of other settings.
//!
//! A new default is one row. A new preset is one constant in [`PRESETS`], and a switch of its name among the flags.

use data::command::parameters::Settings;

use super::flags::parameters::spec_of;

/// A switch, and the defaults that apply while it is on.
#[derive(Debug)]
pub(crate) struct Preset {
    pub(crate) switch: &'static str,
    pub(super) rows: &'static [Row],
}

/// The default of one setting.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) name: &'static str,
    /// The value as it would follow the flag, or `true` for a switch.
    pub(super) value: &'static str,
    /// The setting without which this row does not apply.
    pub(super) needs: Option<&'static str>,
}

/// The row of [`LIKE_REDIS`] that the demo and `redis-server` lack. Their clients may have the address of one follower,
/// and some refuse to write to a replica.
const TRUE_ROLES: &str = "sentinel-replicas";

/// What applications for Redis expect. A new row changes the defaults of `redis-server` too, unless
/// [`Preset::shared_rows`] leaves it out.
pub(crate) const LIKE_REDIS: Preset = Preset {
    switch: "like-redis",
    rows: &[
        Row { name: "max-memory-databases", value: "0,1,2", needs: None },
        Row { name: "extended-redis-compatibility", value: "yes", needs: None },
        Row { name: TRUE_ROLES, value: "true", needs: None },
        Row { name: "restore-if-empty", value: "true", needs: Some("archive") },
    ],
};

/// All presets. If two that are on have a row for the same setting, the earlier one wins.
pub(super) const PRESETS: [Preset; 1] = [LIKE_REDIS];

impl Preset {
    /// Returns the names and values of the rows that the demo and `redis-server` have too.
    pub(crate) fn shared_rows(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let is_shared = |row: &&Row| row.needs.is_none() && row.name != TRUE_ROLES;
        self.rows.iter().filter(is_shared).map(|row| (row.name, row.value))
    }

    /// Applies the rows of the settings that CONFIG SET can change, for a node that has no flags.
    pub(crate) fn apply_to(&self, settings: &mut Settings) {
        for (spec, value) in
            self.shared_rows().filter_map(|(name, value)| Some((spec_of(name)?, value)))
        {
            spec.set_from_flag(settings, value).expect("a test checks the rows");
        }
    }
}

/// Returns the switch of the preset that has a default for the setting `name`, and that default. `is_set` says whether
/// the user has given a setting a value, or turned a switch on.
pub(super) fn default_of(
    name: &str,
    is_set: impl Fn(&str) -> bool,
) -> Option<(&'static str, &'static str)> {
    PRESETS.iter().filter(|preset| is_set(preset.switch)).find_map(|preset| {
        let row = preset.rows.iter().find(|row| row.name == name && row.needs.is_none_or(&is_set));
        Some((preset.switch, row?.value))
    })
}
