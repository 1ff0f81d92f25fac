//! Admin results that a program ignores. Warnings are denied, so an `expect` whose warning is missing fails the build.

use milena_client::admin::NewTopic;
use milena_client::{ErrorCode, Result};

use crate::fixture::admin;

fn impossible() -> [NewTopic; 1] {
    [NewTopic::new("admin-factor").replication_factor(9)]
}

#[tokio::test]
#[expect(unused_must_use, reason = "the warning is what this tests")]
async fn unused_results_give_a_warning() -> Result<()> {
    admin().try_create_topics(&impossible()).await?;
    let error = admin().try_create_topics(&impossible()).await?.all().unwrap_err();
    assert!(error.code() == Some(ErrorCode::InvalidReplicationFactor) && error.to_string().contains("admin-factor"), "{error}");
    Ok(())
}
