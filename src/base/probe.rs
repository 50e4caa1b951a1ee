//! Hooks and planted bugs, for the simulator.
//!
//! A hook counts how often a rare point in the code is reached, so that the simulator can inject a fault just there,
//! and can tell when a batch of runs never reaches anything interesting. A mutant is a planted bug: with it the
//! simulator's oracles must fail, otherwise they could not be trusted when they pass. Both exist only with the feature
//! `probes`. Without it a probe is an empty function or a constant, and costs nothing. The state of the probes is per
//! thread, because a simulated cluster runs on one thread.

pub mod claims;

/// Declares an enum whose variants have a name and a description.
macro_rules! named {
    ($(#[$meta:meta])* $name:ident {
        $($(#[doc = $doc:literal])+ $variant:ident => $text:literal,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name { $($(#[doc = $doc])+ $variant,)* }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name that is used in simulation cases and on the command line.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            /// The description, which is the variant's documentation.
            pub const fn what(self) -> &'static str {
                match self { $(Self::$variant => concat!($($doc),+).trim_ascii_start(),)* }
            }

            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.name() == name)
            }
        }
    };
}

mod hook;
mod mutant;

pub use hook::Hook;
pub use mutant::Mutant;

/// Counts that this point was reached.
#[cfg(not(feature = "probes"))]
#[inline]
pub const fn reached(_hook: Hook) {}

/// Whether this bug is planted.
#[cfg(not(feature = "probes"))]
#[inline]
pub const fn planted(_mutant: Mutant) -> bool {
    false
}

#[cfg(feature = "probes")]
pub use counts::{Passed, reached, take_reached};

#[cfg(feature = "probes")]
pub use mutants::{plant, planted};

#[cfg(feature = "probes")]
mod counts;

#[cfg(feature = "probes")]
mod mutants {
    use super::Mutant;
    use std::cell::Cell;

    thread_local! {
    static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    pub fn planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(mutant)
    }

    /// Plants one bug on this thread, and removes any other.
    pub fn plant(mutant: Option<Mutant>) {
        PLANTED.set(mutant);
    }
}

#[cfg(test)]
mod tests {
    use super::{Hook, Mutant};

    #[test]
    fn names_name_one_each() {
        for hook in Hook::ALL {
            assert_eq!(Hook::named(hook.name()), Some(*hook));
        }
        for mutant in Mutant::ALL {
            assert_eq!(Mutant::named(mutant.name()), Some(*mutant));
        }
        assert_eq!(Hook::named("nowhere"), None);
    }
}
