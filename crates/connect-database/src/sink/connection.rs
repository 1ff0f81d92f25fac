//! The sink's connection to either database.

#[cfg(feature = "postgres")]
use std::collections::BTreeMap;

use milena_connect_api::Result;
#[cfg(feature = "mysql")]
use mysql_async::prelude::Queryable;

use super::operation::Target;
use super::parameter::Parameter;
use super::sql::Dialect;
use crate::endpoint::Endpoint;
#[cfg(feature = "mysql")]
use crate::mysql;
#[cfg(feature = "postgres")]
use crate::postgres::{self, client::Text};

/// The cache is emptied at this size. The MySQL library has its own.
const MAX_PREPARED_STATEMENTS: usize = 256;

pub(super) enum Connection {
    #[cfg(feature = "postgres")]
    Postgres(postgres::client::Client, BTreeMap<String, tokio_postgres::Statement>),
    #[cfg(feature = "mysql")]
    MySql(mysql_async::Conn),
}

impl Connection {
    pub(super) async fn open(dialect: Dialect, endpoint: &Endpoint) -> Result<Self> {
        Ok(match dialect {
            #[cfg(feature = "postgres")]
            Dialect::Postgres => Self::Postgres(postgres::client::Client::connect(endpoint).await?, BTreeMap::new()),
            #[cfg(feature = "mysql")]
            Dialect::MySql => Self::MySql(mysql::client::connect(endpoint).await?),
            #[cfg(not(all(feature = "mysql", feature = "postgres")))]
            _ => return Err(dialect.missing_feature()),
        })
    }

    pub(super) fn dialect(&self) -> Dialect {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(..) => Dialect::Postgres,
            #[cfg(feature = "mysql")]
            Self::MySql(_) => Dialect::MySql,
        }
    }

    /// PostgreSQL fixes the types of parameters when it prepares a statement, so an old one refuses the values of a widened column.
    pub(super) fn forget_statements(&mut self) {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(_, prepared) => prepared.clear(),
            #[cfg(feature = "mysql")]
            Self::MySql(_) => {}
        }
    }

    /// Runs a statement without parameters.
    pub(super) async fn run(&mut self, sql: &str) -> Result<()> {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(client, _) => client.batch_execute(sql).await.map_err(postgres::client::error),
            #[cfg(feature = "mysql")]
            Self::MySql(connection) => connection.query_drop(sql).await.map_err(mysql::client::error),
        }
    }

    /// Returns the number of rows that the statement matched.
    pub(super) async fn execute(&mut self, sql: &str, parameters: Vec<&Parameter>) -> Result<u64> {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(client, prepared) => {
                if !prepared.contains_key(sql) {
                    if prepared.len() >= MAX_PREPARED_STATEMENTS {
                        prepared.clear();
                    }
                    prepared.insert(sql.to_owned(), client.prepare(sql).await.map_err(postgres::client::error)?);
                }
                let texts: Vec<Text> = parameters.iter().map(|parameter| Text(parameter.text())).collect();
                client.execute_raw(&prepared[sql], texts).await.map_err(postgres::client::error)
            }
            #[cfg(feature = "mysql")]
            Self::MySql(connection) => {
                let values = parameters.into_iter().map(|parameter| match parameter {
                    Parameter::Null => mysql_async::Value::NULL,
                    Parameter::Integer(number) => number.into(),
                    Parameter::Text(text) => text.into(),
                    Parameter::Bytes(bytes) => bytes.into(),
                });
                let values: Vec<mysql_async::Value> = values.collect();
                connection.exec_drop(sql, values).await.map_err(mysql::client::error)?;
                Ok(connection.affected_rows())
            }
        }
    }

    /// Empty if the table does not exist.
    pub(super) async fn columns(&mut self, target: &Target) -> Result<Vec<String>> {
        let quoted = self.dialect().table(target)?;
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(client, _) => {
                let query = "SELECT attname::text FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";
                Ok(client.query(query, &[&quoted]).await.map_err(postgres::client::error)?.iter().map(|row| row.get(0)).collect())
            }
            #[cfg(feature = "mysql")]
            Self::MySql(connection) => match connection.query::<mysql_async::Row, _>(format!("SHOW COLUMNS FROM {quoted}")).await {
                Err(mysql_async::Error::Server(reported)) if reported.code == 1146 => Ok(Vec::new()),
                listed => Ok(listed.map_err(mysql::client::error)?.iter().filter_map(|row| row.get(0)).collect()),
            },
        }
    }
}
