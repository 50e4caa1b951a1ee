//! The kinds of data that the tables have held. Earlier releases can't read some of them, so they decide the format of
//! the data directory.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Collections,
    /// A `Change::Copy` has copied or moved a string.
    CopiedStrings,
    /// A hash has had an expiring field.
    Deadlines,
    Following,
    /// A string has been longer than `VALUE_SIZE_MAX`. The tables add this only for a splice, to keep puts cheap.
    LargeValues,
    Libraries,
    /// A key of a module's type, or a search index.
    Modules,
    ShardState,
    /// The following state has had staging databases, a mark or a time.
    Staging,
    Users,
}

/// A set that only grows: neither undo nor a loaded snapshot removes a feature.
#[derive(Clone, Copy, Debug, Default)]
pub struct Features(u16);

impl Features {
    #[inline]
    #[must_use]
    pub const fn has(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u16) != 0
    }

    #[inline]
    pub const fn add(&mut self, feature: Feature) {
        self.add_if(feature, true);
    }

    #[inline]
    pub(super) const fn add_if(&mut self, feature: Feature, is_used: bool) {
        self.0 |= (is_used as u16) << feature as u16;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_is_added_alone_and_stays() {
        let mut features = Features::default();
        features.add(Feature::Users);
        features.add_if(Feature::Users, false);
        features.add_if(Feature::Staging, false);
        features.add_if(Feature::Collections, true);
        let asked =
            [Feature::Collections, Feature::CopiedStrings, Feature::Staging, Feature::Users];
        assert_eq!(asked.map(|feature| features.has(feature)), [true, false, false, true]);
    }
}
