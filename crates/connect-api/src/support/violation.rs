//! Why a table has refused a row. An [`Error`](crate::Error) carries this value, so that a sink can choose a remedy.

/// The rule of a table that a row breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Violation {
    /// No unique index covers the record's key.
    MissingKey,
    /// The column's type cannot hold the value.
    Value,
    /// A list's column cannot hold the value.
    ListValue,
    /// The database cannot store a character of the value.
    Character,
    /// The value is not a valid date or time.
    Time,
    /// MySQL reports an integer overflow in an expression.
    Overflow,
    /// The column does not allow nulls.
    NotNull,
    /// A check constraint fails.
    Check,
    /// Another row has the same values in a unique index.
    Unique,
    /// The table generates the column.
    GeneratedColumn,
    /// A foreign key fails.
    ForeignKey,
    /// The user lacks a privilege for the statement.
    Privilege,
    /// Another session holds a lock on the table, to which the sink has given way.
    Lock,
}
