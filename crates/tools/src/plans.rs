//! Prints the plan of a change that the console offers too. `milena_operations::changes` has its checks and its words.

use milena_client::admin::Admin;
use milena_operations::changes::{Change, Plan, Review};

use crate::context::{Context, Mode};
use crate::failure::Result;

/// Prints the warnings, and fails if the change is refused. Kafka's tool names accept what Kafka's tools accept.
pub(crate) async fn approve<C: Change>(admin: &Admin, change: C, context: &mut Context) -> Result<Plan<C>> {
    let mut plan = Plan::new(admin, change).await?;
    if context.mode == Mode::Kafka {
        plan.waive_refusals();
    }
    accept(plan.review(), context)?;
    Ok(plan)
}

/// For a change whose outcome has no failures of single items.
pub(crate) async fn run<C: Change>(admin: &Admin, change: C, context: &mut Context) -> Result<C::Outcome> {
    let plan = approve(admin, change, context).await?;
    let outcome = plan.perform(admin).await?;
    conclude(plan.review(), context);
    Ok(outcome)
}

pub(crate) fn accept(review: &Review, context: &mut Context) -> Result<()> {
    review.check()?;
    review.warnings.iter().for_each(|warning| context.warn(warning));
    Ok(())
}

/// Prints the consequences of a change that has been made.
pub(crate) fn conclude(review: &Review, context: &mut Context) {
    if context.mode == Mode::Milena && !context.is_quiet {
        review.consequences.iter().for_each(|consequence| context.note(consequence));
    }
}
