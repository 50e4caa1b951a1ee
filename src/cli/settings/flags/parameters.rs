//! The flags of the settings that CONFIG SET can change. They follow from the rows of [`SETTINGS`].

use base::limits::Limits;
use clap::Arg;
use data::command::parameters::{NO_MEMORY_VALUE, NOT_A_SIZE, SETTINGS, SettingSpec, Settings};

pub(in crate::cli::settings) const DEFAULTS: Settings = Settings::new(&Limits::DEFAULT, true);

pub(super) fn flags() -> impl Iterator<Item = Arg> {
    SETTINGS.iter().filter(|spec| !spec.flag.is_empty()).map(|spec| {
        let details = format!("{}\n\n{}", spec.help, spec.details);
        Arg::new(spec.flag)
            .long(spec.flag)
            .value_name(spec.value_name)
            .value_parser(move |text: &str| check(spec, text))
            .default_value(spec.get(&DEFAULTS))
            .allow_negative_numbers(true)
            .help(spec.help)
            .long_help(details)
            .help_heading("Limits (CONFIG SET and SIGHUP change them)")
    })
}

/// Returns the row that a flag was made from, if any.
pub(in crate::cli::settings) fn spec_of(flag: &str) -> Option<&'static SettingSpec> {
    SETTINGS.iter().find(|spec| spec.flag == flag)
}

fn check(spec: &SettingSpec, text: &str) -> Result<(), String> {
    let mut settings = DEFAULTS;
    spec.set_from_flag(&mut settings, text)
        .map_err(|why| if why == NO_MEMORY_VALUE { NOT_A_SIZE.into() } else { why.into_owned() })
}
