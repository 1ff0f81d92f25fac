//! The distinct subscriptions of a group. Most members have the same one, so the group's topics need not be gathered from each member.

use rpds::RedBlackTreeMapSync;

/// Counts equal values. Cheap to copy.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Tally<T: Ord>(RedBlackTreeMapSync<T, usize>);

impl<T: Ord> Default for Tally<T> {
    fn default() -> Self {
        Self(RedBlackTreeMapSync::new_sync())
    }
}

impl<T: Ord + Clone + Default> Tally<T> {
    /// Counts `new` instead of `old`. The default value stands for none, and is not counted.
    pub(super) fn replace(&mut self, old: &T, new: &T) {
        if old == new {
            return;
        }
        match self.0.get_mut(old) {
            Some(1) => _ = self.0.remove_mut(old),
            Some(count) => *count -= 1,
            None => assert!(*old == T::default(), "every subscription is counted"),
        }
        match self.0.get_mut(new) {
            Some(count) => *count += 1,
            None if *new == T::default() => {}
            None => self.0.insert_mut(new.clone(), 1),
        }
    }

    pub(super) fn distinct(&self) -> impl Iterator<Item = &T> {
        self.0.keys()
    }
}
