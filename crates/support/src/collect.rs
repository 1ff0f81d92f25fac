//! Collecting into a B-tree without compiling a sort.

/// `collect` into a `BTreeMap` or `BTreeSet` compiles its own copy of the stable sort for each iterator type. Insertion shares its code
/// between all collections of one type.
#[doc(hidden)]
pub trait CollectByInsert: Iterator + Sized {
    /// Like `collect`: of several entries with equal keys, the last value stays.
    fn collect_by_insert<C: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectByInsert for I {}

/// The counterpart of `from_iter`, and of `from` with an array, which compile a sort too.
#[doc(hidden)]
pub trait ByInsert<T>: Default + Extend<T> + FromIterator<T> {
    /// Of several entries with equal keys, the last value stays.
    fn by_insert(items: impl IntoIterator<Item = T>) -> Self {
        items.into_iter().collect_by_insert()
    }
}

impl<T, C: Default + Extend<T> + FromIterator<T>> ByInsert<T> for C {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_result_equals_that_of_collect() {
        let entries = [(2, "first"), (1, "only"), (2, "last")];
        let inserted: BTreeMap<_, _> = entries.into_iter().collect_by_insert();
        assert_eq!(inserted, BTreeMap::from(entries));
        assert_eq!(BTreeMap::by_insert(entries), inserted);
    }
}
