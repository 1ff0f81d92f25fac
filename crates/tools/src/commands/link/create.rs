//! `milena link create`, which also replaces a `_schemas` that this cluster's registry has created and never used.

use milena_admin::health::SCHEMAS_TOPIC;
use milena_admin::link::{self, LinkError, LinkRequest, LinkStatus, Selection, SourceSettings, TopicFilter};

use super::{schemas, status_of};
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::{Result, rejected};

pub(super) struct Creation {
    pub(super) name: String,
    pub(super) source: SourceSettings,
    pub(super) selection: Selection,
    pub(super) bytes_per_second: u64,
}

impl Creation {
    pub(super) async fn run(self, settings: Settings, context: &mut Context) -> Result<Vec<LinkStatus>> {
        let admin = settings.clone().admin(context).await?;
        let refusal = match link::call(&admin, &self.request()).await {
            Err(refusal @ LinkError::Refused { is_temporary: false, .. }) => refusal,
            Err(error @ LinkError::Refused { .. }) if self.source.options.is_empty() => {
                return rejected(format!("{error}; if the source needs TLS or a login, add --source-config or --source-profile"));
            }
            created => return Ok(created?),
        };
        let is_selected = TopicFilter::new(&self.selection.topics, &self.selection.exclude).is_ok_and(|it| it.selects(SCHEMAS_TOPIC));
        let is_unused = async || {
            admin.describe_topic(SCHEMAS_TOPIC).await.is_ok()
                && !link::origin::is_copy(&admin, SCHEMAS_TOPIC).await
                && schemas::has_no_schemas(&settings).await.unwrap_or(false)
        };
        if !is_selected || !is_unused().await {
            return Err(refusal.into());
        }
        // If this succeeds, that topic was the only reason for the refusal, so the source has one too.
        let Self { name, source, selection, bytes_per_second } = self;
        match link::call(&admin, &LinkRequest::CreateBesideSchemas { name: name.clone(), source, selection, bytes_per_second }).await {
            Err(LinkError::Unsupported) => return Err(refusal.into()),
            created => drop(created?),
        }
        let remedy = format!("link {name} was created, but copies {SCHEMAS_TOPIC} only once you have deleted that topic here");
        if !is_unused().await {
            return rejected(format!("{remedy}, and it may have received a schema meanwhile"));
        }
        if let Err(error) = admin.delete_topic(SCHEMAS_TOPIC).await {
            return rejected(format!("{remedy}: {error}"));
        }
        outln!(context, "This cluster's {SCHEMAS_TOPIC} had no schemas, so the source's replaces it.");
        Ok(vec![status_of(&admin, &name).await?])
    }

    fn request(&self) -> LinkRequest {
        let name = self.name.clone();
        let source = self.source.clone();
        let selection = self.selection.clone();
        let bytes_per_second = self.bytes_per_second;
        LinkRequest::Create { name, source, selection, bytes_per_second }
    }
}
