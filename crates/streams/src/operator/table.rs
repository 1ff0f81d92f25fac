//! Table operators: storing, transforming, regrouping and joining by key. Every change carries the value that it replaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use fjall::Slice;

use super::aggregate::Adder;
use super::{Change, Context, Message, Operator, pack, stateless, unpack};
use crate::Result;
use crate::store::{Read, Stamped};
use crate::task::Task;
use crate::topology::{OperatorFactory, StoreId};

/// Looks up a key in a table, which may compute the value from upstream stores.
pub(crate) type Getter = Arc<dyn Fn(&Task, &Slice) -> Result<Option<Stamped>> + Send + Sync>;
/// Maps a key and value to a new value.
pub(crate) type Transform = Arc<dyn Fn(&Slice, &Slice) -> Result<Option<Slice>> + Send + Sync>;
/// Maps a key and value to a new key and value.
pub(crate) type Regroup = Arc<dyn Fn(&Slice, &Slice) -> Result<Change> + Send + Sync>;
/// Combines a left and a right value.
pub(crate) type Joiner = Arc<dyn Fn(Option<&[u8]>, Option<&[u8]>) -> Result<Option<Slice>> + Send + Sync>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JoinKind {
    Inner,
    Left,
    Outer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Left,
    Right,
}

impl JoinKind {
    /// Whether a record of `side` gives a result without a partner.
    pub(crate) fn keeps(self, side: Side) -> bool {
        self == Self::Outer || (self, side) == (Self::Left, Side::Left)
    }

    fn has_result(self, left: bool, right: bool) -> bool {
        if left { right || self.keeps(Side::Left) } else { right && self.keeps(Side::Right) }
    }
}

impl Side {
    /// Orders this side's item and the other side's as left and right, or picks this side's from those.
    pub(crate) fn order<T>(self, this: T, other: T) -> (T, T) {
        match self {
            Self::Left => (this, other),
            Self::Right => (other, this),
        }
    }

    pub(crate) fn other(self) -> Self {
        self.order(Self::Right, Self::Left).0
    }
}

pub(crate) fn store_getter(store: StoreId) -> Getter {
    Arc::new(move |task, key| task.lookup(store, key))
}

/// Keeps the latest value of each key in `store`.
pub(crate) fn materialize(store: StoreId) -> OperatorFactory {
    stateless(move |context, message| {
        let Change { key: Some(key), value, .. } = message.encoded() else { return context.drop_null() };
        let old = context.store(store).get(key)?;
        context.update(store, key.clone(), value.clone(), old.map(|old| old.value))
    })
}

/// With `is_filter`, a change from nothing to nothing is not forwarded, unless a run that crashed may have sent the row: it is a deletion
/// that the table before has forwarded, or a cache has combined repeated input into it.
pub(crate) fn transform(transform: Transform, is_filter: bool) -> OperatorFactory {
    stateless(move |context, message| {
        let change = message.encoded();
        let apply = |value: &Option<Slice>| value.as_ref().map_or(Ok(None), |value| transform(change.table_key(), value));
        let (value, old) = (apply(&change.value)?, apply(&change.old)?);
        let is_deletion = change.value.is_none() && change.old.is_none() && !context.task.environment.config.exactly_once;
        let is_repair = is_deletion || context.task.is_repairing.get();
        if is_filter && value.is_none() && old.is_none() && !is_repair {
            Ok(())
        } else {
            context.forward(&Change { key: change.key.clone(), value, old })
        }
    })
}

pub(crate) fn transform_getter(parent: Getter, transform: Transform) -> Getter {
    Arc::new(move |task, key| {
        let Some(Stamped { timestamp, value }) = parent(task, key)? else { return Ok(None) };
        Ok(transform(key, &value)?.map(|value| Stamped { timestamp, value }))
    })
}

/// Turns a change into records that retract the old value from its group and add the new one. Their value packs both.
pub(crate) fn regroup(select: Regroup) -> OperatorFactory {
    stateless(move |context, message| {
        let change = message.encoded();
        let apply = |value: &Option<Slice>| -> Result<_> {
            let selected = value.as_ref().map(|value| select(change.table_key(), value)).transpose()?;
            Ok(selected.and_then(|selected| selected.key.zip(selected.value)))
        };
        let send = |key, new: Option<&[u8]>, old: Option<&[u8]>| context.forward(&Change::new(Some(key), Some(pack(&[new, old]))));
        match (apply(&change.value)?, apply(&change.old)?) {
            (Some((key, new)), Some((old_key, old))) if key == old_key => send(key, Some(&new), Some(&old)),
            (new, old) => {
                old.map_or(Ok(()), |(key, old)| send(key, None, Some(&old)))?;
                new.map_or(Ok(()), |(key, new)| send(key, Some(&new), None))
            }
        }
    })
}

/// Applies the records of [`regroup`].
pub(crate) fn aggregate(store: StoreId, add: Adder, subtract: Adder) -> OperatorFactory {
    stateless(move |context, message| {
        let Change { key: Some(key), value: Some(packed), .. } = message.encoded() else { return context.drop_null() };
        let mut packed = &**packed;
        let (added, removed) = (unpack(&mut packed)?, unpack(&mut packed)?);
        let old = context.store(store).get(key)?;
        let timestamp = old.as_ref().map_or(context.timestamp, |old| old.timestamp.max(context.timestamp));
        let old = old.map(|old| old.value);
        let mut total = old.clone();
        if removed.is_some() && total.is_some() {
            total = subtract(key, removed.as_deref(), total.as_deref())?;
        }
        if added.is_some() {
            total = add(key, added.as_deref(), total.as_deref())?;
        }
        context.at(timestamp).update(store, key.clone(), total, old)
    })
}

/// Joins the changes of one `side` with the current values of the `other`.
pub(crate) fn join(kind: JoinKind, side: Side, other: Getter, joiner: Joiner) -> OperatorFactory {
    stateless(move |context, message| {
        let change = message.encoded();
        let other = other(context.task, change.table_key())?;
        if other.is_none() && !(kind.keeps(side) && (change.value.is_some() || change.old.is_some())) {
            return Ok(());
        }
        let join = |this: &Option<Slice>| {
            let (left, right) = side.order(this.as_deref(), other.as_ref().map(|other| &*other.value));
            if kind.has_result(left.is_some(), right.is_some()) { joiner(left, right) } else { Ok(None) }
        };
        let joined = Change { key: change.key.clone(), value: join(&change.value)?, old: join(&change.old)? };
        context.at(other.map_or(context.timestamp, |other| other.timestamp.max(context.timestamp))).forward(&joined)
    })
}

/// Joins two tables that one record can change together, such as a table and a filter of it.
///
/// When the first side's change arrives, the other side's getter may already give its new value, so [`join`] would retract a row that
/// never existed. This collects the old values of both sides, and joins them once the record has reached every operator.
#[derive(Clone)]
pub(crate) struct RelatedJoin {
    pub(crate) kind: JoinKind,
    /// The getters of the left and the right table.
    pub(crate) tables: (Getter, Getter),
    pub(crate) joiner: Joiner,
    pub(crate) pending: BTreeMap<Slice, Pending>,
}

/// The latest time of a key's changes, and the value before them on each side that has changed.
#[derive(Clone, Default)]
pub(crate) struct Pending {
    timestamp: i64,
    old: (Option<Option<Slice>>, Option<Option<Slice>>),
}

impl Operator for RelatedJoin {
    fn process(&mut self, context: Context<'_>, message: Message<'_>) -> Result<()> {
        let (side, change) = message.typed::<Side, Change>();
        let pending = self.pending.entry(change.table_key().clone()).or_default();
        pending.timestamp = pending.timestamp.max(context.timestamp);
        side.order(&mut pending.old.0, &mut pending.old.1).0.get_or_insert(change.old);
        context.task.unsettled.borrow_mut().insert(context.node);
        Ok(())
    }

    fn settle(&mut self, context: Context<'_>) -> Result<()> {
        let join = |left: &Option<Slice>, right: &Option<Slice>| match self.kind.has_result(left.is_some(), right.is_some()) {
            true => (self.joiner)(left.as_deref(), right.as_deref()),
            false => Ok(None),
        };
        for (key, Pending { timestamp, old }) in std::mem::take(&mut self.pending) {
            let (left, right) = (self.tables.0(context.task, &key)?, self.tables.1(context.task, &key)?);
            let timestamp = left.iter().chain(&right).map(|stamped| stamped.timestamp).fold(timestamp, i64::max);
            let (left, right) = (left.map(|it| it.value), right.map(|it| it.value));
            let (value, old) = (join(&left, &right)?, join(old.0.as_ref().unwrap_or(&left), old.1.as_ref().unwrap_or(&right))?);
            if value.is_some() || old.is_some() {
                context.at(timestamp).forward(&Change { key: Some(key), value, old })?;
            }
        }
        Ok(())
    }
}

pub(crate) fn join_getter(kind: JoinKind, left: Getter, right: Getter, joiner: Joiner) -> Getter {
    Arc::new(move |task, key| {
        let (left, right) = (left(task, key)?, right(task, key)?);
        if !kind.has_result(left.is_some(), right.is_some()) {
            return Ok(None);
        }
        let timestamp = left.iter().chain(&right).map(|stamped| stamped.timestamp).max().unwrap_or(0);
        let value = joiner(left.as_ref().map(|left| &*left.value), right.as_ref().map(|right| &*right.value))?;
        Ok(value.map(|value| Stamped { timestamp, value }))
    })
}
