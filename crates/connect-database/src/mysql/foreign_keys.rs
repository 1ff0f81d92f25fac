//! The foreign keys that change rows, and the tables that a change reaches through them.

use std::collections::BTreeSet;

use milena_support::CollectByInsert;

use super::statement::{Token, table_name, tokens};
use crate::capture::table::TableName;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ForeignKey {
    pub(super) child: TableName,
    pub(super) parent: TableName,
    /// Both in lower case.
    child_columns: BTreeSet<String>,
    parent_columns: BTreeSet<String>,
    on_delete: Option<Rule>,
    on_update: Option<Rule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Cascade,
    SetNull,
}

/// What happens to rows of a table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    Delete,
    /// With the columns that change, in lower case.
    Update(BTreeSet<String>),
}

impl ForeignKey {
    /// Those with `CASCADE` or `SET NULL` in the result of `SHOW CREATE TABLE`.
    pub(super) fn all_in(child: &TableName, definition: &str) -> Vec<Self> {
        definition.lines().filter_map(|line| Self::parse(child, &tokens(line))).collect()
    }

    fn parse(child: &TableName, line: &[Token]) -> Option<Self> {
        line.first().filter(|token| token.is("CONSTRAINT"))?;
        let (own, referenced) = line.split_at(line.iter().position(|token| token.is("REFERENCES"))?);
        let rule = |event: &str| {
            let action = &referenced.windows(3).find(|words| words[0].is("ON") && words[1].is(event))?[2];
            [("CASCADE", Rule::Cascade), ("SET", Rule::SetNull)].into_iter().find(|(word, _)| action.is(word)).map(|(_, rule)| rule)
        };
        let key = Self {
            child: child.clone(),
            parent: table_name(&referenced[1..], &child.namespace)?,
            child_columns: columns(own),
            parent_columns: columns(referenced),
            on_delete: rule("DELETE"),
            on_update: rule("UPDATE"),
        };
        key.on_delete.or(key.on_update).map(|_| key)
    }

    /// The parent's columns whose updates cascade.
    pub(super) fn watched_columns(&self) -> impl Iterator<Item = &String> {
        self.parent_columns.iter().filter(|_| self.on_update.is_some())
    }

    fn pass_on(&self, effect: &Effect) -> Option<Effect> {
        let update = || Effect::Update(self.child_columns.clone());
        match effect {
            Effect::Delete => self.on_delete.map(|rule| if rule == Rule::Cascade { Effect::Delete } else { update() }),
            Effect::Update(changed) => self.watched_columns().any(|column| changed.contains(column)).then(update),
        }
    }
}

/// The tables whose rows `effect` on `table` can change, over any number of `keys`.
pub(super) fn reached(keys: &[ForeignKey], table: &TableName, effect: Effect) -> BTreeSet<TableName> {
    let mut seen = BTreeSet::new();
    let mut open = vec![(table, effect)];
    while let Some((parent, effect)) = open.pop() {
        let passed = keys.iter().filter(|key| key.parent == *parent).filter_map(|key| Some((&key.child, key.pass_on(&effect)?)));
        open.extend(passed.filter(|step| seen.insert(step.clone())));
    }
    seen.into_iter().map(|(table, _)| table.clone()).collect_by_insert()
}

/// The tables that a delete from `table` or any update of it can change.
pub(super) fn descendants(keys: &[ForeignKey], table: &TableName) -> BTreeSet<TableName> {
    let watched = keys.iter().filter(|key| key.parent == *table).flat_map(ForeignKey::watched_columns);
    &reached(keys, table, Effect::Delete) | &reached(keys, table, Effect::Update(watched.cloned().collect_by_insert()))
}

/// The names in the first parentheses.
fn columns(tokens: &[Token]) -> BTreeSet<String> {
    let list = tokens.iter().skip_while(|token| **token != Token::Symbol('(')).take_while(|token| **token != Token::Symbol(')'));
    list.filter_map(Token::name).map(str::to_lowercase).collect_by_insert()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_reaches_only_the_tables_that_its_rules_pass_it_to() {
        let definitions = [
            ("items", "(`order_id`) REFERENCES `other`.`orders` (`Id`) ON DELETE CASCADE"),
            ("notes", "(`item`) REFERENCES `items` (`id`) ON DELETE SET NULL ON UPDATE CASCADE"),
            ("tags", "(`note_item`) REFERENCES `notes` (`item`) ON DELETE RESTRICT ON UPDATE CASCADE"),
            ("likes", "(`note`) REFERENCES `notes` (`id`) ON DELETE CASCADE ON UPDATE CASCADE"),
            ("tree", "(`a`, `b`) REFERENCES `tree` (`x`, `y`) ON DELETE CASCADE ON UPDATE SET NULL"),
            ("plain", "(`item`) REFERENCES `items` (`id`) ON DELETE NO ACTION"),
        ];
        let name = |table: &str| TableName::new(if table == "orders" { "other" } else { "shop" }, table);
        let parse = |(table, rest): &(&str, &str)| {
            ForeignKey::all_in(&name(table), &format!("CREATE TABLE `t` (\n  CONSTRAINT `on delete cascade` FOREIGN KEY {rest},\n)"))
        };
        let keys = Vec::from_iter(definitions.iter().flat_map(parse));
        let tables = |table, effect| Vec::from_iter(reached(&keys, &name(table), effect).into_iter().map(|name| name.table)).join(" ");
        let update = |column: &str| Effect::Update([column.to_owned()].into());
        assert_eq!(tables("orders", Effect::Delete), "items notes tags");
        assert_eq!(tables("orders", update("id")), "");
        assert_eq!(tables("items", update("id")), "notes tags");
        assert_eq!(tables("items", update("price")), "");
        assert_eq!(tables("notes", Effect::Delete), "likes");
        assert_eq!(tables("tree", Effect::Delete), "tree");
        assert_eq!(tables("tree", update("y")), "tree");
    }
}
