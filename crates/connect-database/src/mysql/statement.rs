//! Classifies the SQL statements in the binary log by their first words.

use crate::capture::Remedy;
use crate::capture::table::TableName;

/// Bounds the work for a long statement. It covers the names in DDL, and the common table expressions before a verb.
const MAX_TOKENS: usize = 4096;
/// The `FOR` of MariaDB's `SET STATEMENT` is within this many tokens of the start.
const MAX_PREFIX_TOKENS: usize = 24;
const MODIFIERS: &[&str] = &[
    "LOW_PRIORITY",
    "HIGH_PRIORITY",
    "DELAYED",
    "IGNORE",
    "INTO",
    "FROM",
    "TABLE",
    "OR",
    "REPLACE",
    "UNIQUE",
    "FULLTEXT",
    "SPATIAL",
    "IF",
    "NOT",
    "EXISTS",
];
/// These can also be a table's name.
const UNRESERVED_MODIFIERS: &[&str] = &["QUICK", "ONLINE"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Statement {
    Begin,
    /// The rows of an XA transaction are logged when it is prepared.
    BeginXa,
    Commit,
    Rollback,
    /// Both have the savepoint's name in lower case.
    Savepoint(String),
    RollbackTo(String),
    Truncate(TableName),
    /// A change of rows, logged as a statement. It names its first table, or none if it calls a function.
    Write(TableName),
    /// DDL for a table, or for a database if the table's name is empty.
    Define(TableName),
    Other,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Token {
    Word(String),
    Quoted(String),
    Symbol(char),
}

impl Statement {
    pub(super) fn map_name(self, convert: impl FnOnce(TableName) -> TableName) -> Self {
        match self {
            Self::Truncate(name) => Self::Truncate(convert(name)),
            Self::Write(name) => Self::Write(convert(name)),
            Self::Define(name) => Self::Define(convert(name)),
            other => other,
        }
    }
}

/// `database` is the session's default.
pub(super) fn classify(sql: &str, database: &str) -> Statement {
    let tokens = tokens(sql);
    let [Token::Word(verb), rest @ ..] = from_verb(&tokens) else { return Statement::Other };
    let is_at = |index: usize, words: &[&str]| rest.get(index).is_some_and(|token| words.iter().any(|word| token.is(word)));
    let is_modifier = |index: usize| is_at(index, MODIFIERS) || is_at(index, UNRESERVED_MODIFIERS) && is_at(index + 1, MODIFIERS);
    let skipped = (0..).take_while(|index| is_modifier(*index)).count();
    let (modifiers, subject) = rest.split_at(skipped);
    let starts_with = |words: &[&str]| subject.first().is_some_and(|token| words.iter().any(|word| token.is(word)));
    let savepoint = || rest.last().and_then(Token::name).map(str::to_lowercase);
    let statement = match verb.to_ascii_uppercase().as_str() {
        "BEGIN" => Some(Statement::Begin),
        "XA" if starts_with(&["START", "BEGIN"]) => Some(Statement::BeginXa),
        "COMMIT" => Some(Statement::Commit),
        "SAVEPOINT" => savepoint().map(Statement::Savepoint),
        "ROLLBACK" if starts_with(&["TO"]) => savepoint().map(Statement::RollbackTo),
        "ROLLBACK" => Some(Statement::Rollback),
        "TRUNCATE" => table_name(subject, database).map(Statement::Truncate),
        "INSERT" | "REPLACE" | "UPDATE" | "DELETE" => table_name(subject, database).map(Statement::Write),
        "SELECT" | "DO" | "WITH" => Some(Statement::Write(TableName::new(database, ""))),
        "CREATE" | "ALTER" | "DROP" | "RENAME" => match subject {
            _ if modifiers.iter().any(|token| token.is("TABLE")) => table_name(subject, database),
            _ if starts_with(&["INDEX"]) => {
                subject.iter().position(|token| token.is("ON")).and_then(|on| table_name(&subject[on + 1..], database))
            }
            [_, rest @ ..] if starts_with(&["DATABASE", "SCHEMA"]) => {
                let name = rest.iter().find(|token| !["IF", "NOT", "EXISTS"].iter().any(|word| token.is(word)));
                name.and_then(Token::name).map(|name| TableName::new(name, ""))
            }
            _ => None,
        }
        .map(Statement::Define),
        _ => None,
    };
    statement.unwrap_or(Statement::Other)
}

/// The tables whose rows the DDL `sql` may add, remove, exchange or change. The server logs no rows for that. A name without a table
/// stands for a whole database.
pub(super) fn replaced_tables(sql: &str, database: &str) -> Vec<TableName> {
    let tokens = tokens(sql);
    let [verb, rest @ ..] = from_verb(&tokens) else { return Vec::new() };
    let is_any = |token: &Token, words: &[&str]| words.iter().any(|word| token.is(word));
    let moves_rows = |pair: &[Token]| {
        is_any(&pair[0], &["EXCHANGE", "DROP", "TRUNCATE", "CONVERT"]) && is_any(&pair[1], &["PARTITION", "TABLE"])
            || is_any(&pair[0], &["DISCARD", "IMPORT"]) && is_any(&pair[1], &["PARTITION", "TABLESPACE"])
            || pair[0].is("RENAME") && !is_any(&pair[1], &["COLUMN", "INDEX", "KEY"])
    };
    let changes_values = |pair: &[Token]| {
        is_any(&pair[0], &["MODIFY", "CHANGE"])
            || pair[0].is("RENAME") && pair[1].is("COLUMN")
            || pair[0].is("CONVERT") && pair[1].is("TO")
            || drops_column(pair)
    };
    let is_altered = verb.is("ALTER") && (rest.iter().take(2).any(|token| token.is("IGNORE")) || rest.windows(2).any(changes_values));
    let is_replaced = verb.is("CREATE") && rest.get(1).is_some_and(|token| token.is("REPLACE"));
    let is_dropped_database = verb.is("DROP") && rest.first().is_some_and(|token| is_any(token, &["DATABASE", "SCHEMA"]));
    let names_index = rest.iter().take(4).any(|token| token.is("INDEX")) && verb.is("CREATE");
    if (is_altered || is_replaced || is_dropped_database) && !names_index && !rest.windows(2).any(moves_rows) {
        return if let Statement::Define(name) = classify(sql, database) { vec![name] } else { Vec::new() };
    }
    let is_list = is_any(verb, &["RENAME", "DROP"]) && rest.first().is_some_and(|token| is_any(token, &["TABLE", "TABLES"]));
    if !(is_list || verb.is("ALTER") && rest.windows(2).any(moves_rows)) {
        return Vec::new();
    }
    let precedes_name =
        |token: &Token| is_any(token, &["TABLE", "TABLES", "EXISTS", "TO", "AS", "RENAME"]) || is_list && *token == Token::Symbol(',');
    let starts = (1..rest.len()).filter(|index| precedes_name(&rest[index - 1]) && !is_any(&rest[*index], &["IF", "TO", "AS"]));
    starts.filter_map(|index| table_name(&rest[index..], database)).collect()
}

/// The remedies for the DDL `sql`, for which [`replaced_tables`] names a table. One statement can need two.
pub(super) fn remedies(sql: &str) -> Vec<Remedy> {
    let tokens = tokens(sql);
    let has = |words: &[&str]| tokens.iter().any(|token| words.iter().any(|word| token.is(word)));
    let renames_table = tokens.windows(2).any(|pair| pair[0].is("RENAME") && !pair[1].is("COLUMN"));
    let is_alter = from_verb(&tokens).first().is_some_and(|verb| verb.is("ALTER"));
    let for_values = if !is_alter || renames_table || has(&["ADD", "IGNORE", "PARTITION", "TABLESPACE"]) {
        Some(Remedy::CopyAgain)
    } else if has(&["MODIFY", "CHANGE", "CONVERT"]) {
        Some(Remedy::Redefine)
    } else {
        has(&["RENAME"]).then_some(Remedy::Refill)
    };
    let loses_name = is_alter && (tokens.windows(2).any(drops_column) || renames_column(&tokens));
    for_values.into_iter().chain(loses_name.then_some(Remedy::DropColumn)).collect()
}

/// Whether the DDL `sql` may drop a foreign key.
pub(super) fn drops_constraint(sql: &str) -> bool {
    tokens(sql).windows(2).any(|pair| pair[0].is("DROP") && (pair[1].is("FOREIGN") || pair[1].is("CONSTRAINT")))
}

fn drops_column(pair: &[Token]) -> bool {
    let others = ["INDEX", "KEY", "PRIMARY", "FOREIGN", "CONSTRAINT", "CHECK", "DEFAULT", "PARTITION"];
    pair[0].is("DROP") && !others.iter().any(|word| pair[1].is(word))
}

fn renames_column(tokens: &[Token]) -> bool {
    let is_filler = |token: &&Token| ["COLUMN", "IF", "EXISTS"].iter().any(|word| token.is(word));
    let words = Vec::from_iter(tokens.iter().filter(|token| !is_filler(token)));
    let name = |token: &Token| token.name().map(str::to_lowercase);
    tokens.windows(2).any(|pair| pair[0].is("RENAME") && pair[1].is("COLUMN"))
        || words.windows(3).any(|words| words[0].is("CHANGE") && name(words[1]) != name(words[2]))
}

/// The columns whose default the DDL `sql` sets or drops with `ALTER COLUMN`.
pub(super) fn changed_defaults(sql: &str) -> Vec<String> {
    let is_change = |words: &&[Token]| {
        (words[0].is("ALTER") || words[0].is("COLUMN") || words[0].is("EXISTS"))
            && !words[1].is("CHARACTER")
            && (words[2].is("SET") || words[2].is("DROP"))
            && words[3].is("DEFAULT")
    };
    tokens(sql).windows(4).filter(is_change).filter_map(|words| words[1].name().map(str::to_owned)).collect()
}

/// Skips MariaDB's `SET STATEMENT option = value FOR`, and the common table expressions before an update or delete.
fn from_verb(tokens: &[Token]) -> &[Token] {
    let start = match tokens.first() {
        Some(first) if first.is("SET") => tokens.iter().take(MAX_PREFIX_TOKENS).position(|token| token.is("FOR")).map(|index| index + 1),
        Some(first) if first.is("WITH") => {
            let mut depth = 0;
            tokens.iter().position(|token| {
                depth += i32::from(*token == Token::Symbol('(')) - i32::from(*token == Token::Symbol(')'));
                depth == 0 && (token.is("UPDATE") || token.is("DELETE"))
            })
        }
        _ => None,
    };
    &tokens[start.unwrap_or(0)..]
}

impl Token {
    pub(super) fn is(&self, keyword: &str) -> bool {
        matches!(self, Self::Word(word) if word.eq_ignore_ascii_case(keyword))
    }

    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Word(name) | Self::Quoted(name) => Some(name),
            Self::Symbol(_) => None,
        }
    }
}

pub(super) fn table_name(tokens: &[Token], database: &str) -> Option<TableName> {
    match tokens {
        [database, Token::Symbol('.'), table, ..] => Some(TableName::new(database.name()?, table.name()?)),
        _ => Some(TableName::new(database, tokens.first()?.name()?)),
    }
}

pub(super) fn tokens(mut rest: &str) -> Vec<Token> {
    let is_word = |character: char| character.is_alphanumeric() || "_$".contains(character);
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next().filter(|_| tokens.len() < MAX_TOKENS) {
        let (token, tail) = match first {
            // The server executes the contents of these comments, after an optional version.
            _ if rest.starts_with("/*!") => (None, rest[3..].trim_start_matches(|it: char| it.is_ascii_digit())),
            _ if rest.starts_with("*/") => (None, &rest[2..]),
            _ if rest.starts_with("/*") => (None, rest[2..].split_once("*/").map_or("", |(_, tail)| tail)),
            _ if first == '#' || rest.starts_with("--") => (None, rest.split_once('\n').map_or("", |(_, tail)| tail)),
            _ if first.is_whitespace() => (None, rest.trim_start()),
            '\'' => {
                let mut characters = rest[1..].chars();
                while let Some(character) = characters.next().filter(|it| *it != first) {
                    if character == '\\' {
                        characters.next();
                    }
                }
                (Some(Token::Symbol(first)), characters.as_str())
            }
            '`' | '"' => {
                let (mut name, mut characters) = (String::new(), rest[1..].chars());
                while let Some(character) = characters.next().filter(|it| *it != first || characters.as_str().starts_with(first)) {
                    name.push(character);
                    if character == first {
                        characters.next();
                    }
                }
                (Some(Token::Quoted(name)), characters.as_str())
            }
            _ if is_word(first) => {
                let (word, tail) = rest.split_at(rest.find(|it| !is_word(it)).unwrap_or(rest.len()));
                (Some(Token::Word(word.to_owned())), tail)
            }
            _ => (Some(Token::Symbol(first)), &rest[first.len_utf8()..]),
        };
        tokens.extend(token);
        rest = tail;
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::tests::mutate;

    #[test]
    fn ddl_that_moves_rows_names_its_tables() {
        let cases = [
            ("RENAME TABLE t TO old, x.new TO t", "db.t db.old x.new db.t"),
            ("DROP TABLE IF EXISTS `a`,b", "db.a db.b"),
            ("ALTER TABLE t EXCHANGE PARTITION p WITH TABLE s", "db.t db.s"),
            ("ALTER TABLE t TRUNCATE PARTITION p, q", "db.t"),
            ("ALTER TABLE n RENAME TO t", "db.n db.t"),
            ("ALTER TABLE t RENAME COLUMN a TO b", "db.t"),
            ("ALTER TABLE t MODIFY d DECIMAL(6,1)", "db.t"),
            ("ALTER ONLINE TABLE online MODIFY d DECIMAL(6,1)", "db.online"),
            ("ALTER TABLE t DROP c, ADD c INT", "db.t"),
            ("ALTER IGNORE TABLE t ADD UNIQUE (a)", "db.t"),
            ("CREATE OR REPLACE TABLE t (id INT)", "db.t"),
            ("DROP DATABASE IF EXISTS x", "x."),
            ("CREATE OR REPLACE INDEX i ON t (a)", ""),
            ("CREATE OR REPLACE VIEW v AS SELECT 1", ""),
            ("ALTER TABLE t ADD `modify` INT, DROP INDEX i, COMMENT 'drop partition'", ""),
            ("DROP TEMPORARY TABLE t", ""),
        ];
        for (sql, tables) in cases {
            assert_eq!(Vec::from_iter(replaced_tables(sql, "db").iter().map(ToString::to_string)).join(" "), tables, "{sql}");
        }
    }

    #[test]
    fn each_kind_of_ddl_has_its_remedy() {
        use Remedy::{CopyAgain, DropColumn, Redefine, Refill};
        let cases: [(&str, &[Remedy]); 9] = [
            ("DROP a, DROP COLUMN `add`", &[DropColumn]),
            ("RENAME COLUMN a TO b", &[Refill, DropColumn]),
            ("MODIFY a INT DEFAULT 2, DROP INDEX i", &[Redefine]),
            ("CHANGE COLUMN a `A` BIGINT", &[Redefine]),
            ("CHANGE a b INT", &[Redefine, DropColumn]),
            ("DROP o, MODIFY v BIGINT", &[Redefine, DropColumn]),
            ("DROP c, ADD d INT", &[CopyAgain, DropColumn]),
            ("DROP PARTITION p", &[CopyAgain]),
            ("RENAME TO u", &[CopyAgain]),
        ];
        for (change, expected) in cases {
            assert_eq!(remedies(&format!("ALTER TABLE t {change}")), expected, "{change}");
        }
        assert_eq!(remedies("DROP TABLE t"), [CopyAgain]);
    }

    #[test]
    fn changed_defaults_name_their_columns() {
        assert_eq!(
            changed_defaults("ALTER TABLE t ALTER COLUMN `a b` DROP DEFAULT, ALTER c SET DEFAULT 'ALTER d DROP DEFAULT'"),
            ["a b", "c"]
        );
        assert!(changed_defaults("ALTER TABLE t ADD c INT DEFAULT 1, CHARACTER SET DEFAULT").is_empty());
    }

    #[test]
    fn statements_are_classified_and_corrupt_ones_do_not_panic() {
        let table = |database, name| TableName::new(database, name);
        let cases = [
            ("BEGIN", Statement::Begin),
            ("XA START X'61',X'',1", Statement::BeginXa),
            ("ROLLBACK TO `A`", Statement::RollbackTo("a".into())),
            ("SAVEPOINT into", Statement::Savepoint("into".into())),
            ("/* app */ truncate table `a``b` . `c d`", Statement::Truncate(table("a`b", "c d"))),
            ("-- note\nINSERT IGNORE INTO größe VALUES (1)", Statement::Write(table("db", "größe"))),
            ("SET STATEMENT lock_wait_timeout=1 FOR ALTER TABLE t ADD x INT", Statement::Define(table("db", "t"))),
            ("DROP TABLE IF EXISTS `t` /* generated by server */", Statement::Define(table("db", "t"))),
            ("CREATE UNIQUE INDEX i ON other.t (x)", Statement::Define(table("other", "t"))),
            ("CREATE DATABASE /*!32312 IF NOT EXISTS*/ `shop`", Statement::Define(table("shop", ""))),
            ("WITH c AS (SELECT ') update x' FOR UPDATE) UPDATE t SET v = 2", Statement::Write(table("db", "t"))),
            ("SELECT `db`.`f`()", Statement::Write(table("db", ""))),
            ("CREATE USER u IDENTIFIED BY 'table'", Statement::Other),
            ("DROP TEMPORARY TABLE t", Statement::Other),
            ("", Statement::Other),
        ];
        let mut random = fastrand::Rng::with_seed(1);
        for (sql, expected) in cases {
            assert_eq!(classify(sql, "db"), expected, "{sql}");
            for _ in 0..300 {
                classify(&milena_connect_api::support::lossy_text(&mutate(&mut random, sql.as_bytes())), "db");
            }
        }
    }
}
