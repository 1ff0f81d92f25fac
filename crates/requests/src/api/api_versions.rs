//! ApiVersions (18): what this broker can be asked, and which features are in force. Legal before anything else on a connection.
//!
//! Behaviour
//! - Lists every key that has a row in `api/mod.rs` for this kind of listener, with the range that its facts advertise, and nothing else.
//! - The two keys of client metrics are always served, but listed only while a subscription exists: librdkafka logs a line if it sees them.
//! - A version that does not exist is answered in version 0: UNSUPPORTED_VERSION and one entry, the range of this key (rule 1).
//! - A client software name or version that is empty or malformed: INVALID_REQUEST and no keys; the connection goes on (KIP-511).
//! - A supported feature is listed with the levels that this build serves; 0 to 0 says: known, and not served yet.
//! - Finalized features are what the metadata says; their epoch is the offset of the image that it was read from.
//!
//! Versions
//! - 1: throttle time. 2: a throttled client is answered before its pause. 3: flexible encoding (but not in its header), the client's
//!   name and version, features; those that start at level 0 are left out, because readers refuse them (KAFKA-17492). 4: has them.
//!   5: the cluster and node that the client expects. Only one of them: INVALID_REQUEST. Others than these: REBOOTSTRAP_REQUIRED (KIP-1242).
//!
//! Source: KIP-35, KIP-511, KIP-584; semantics rules 1, 2; observed 1, 2.

use milena_engine::metadata::{BrokerFeature, ConfigKind, Image, KRAFT_VERSION, SUPPORTED_FEATURES, advertised_features};
use milena_protocol::api::{self as facts, ApiKey};
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey};
use milena_protocol::{Encoder, ErrorCode};

use super::{HandleError, limits};
use crate::api::context::{Context, ListenerKind};

/// Answers in the version asked for, or in version 0 where that does not exist.
pub(super) fn answer(context: &Context<'_>, body: &[u8], encoder: &mut Encoder) -> Result<(), HandleError> {
    let (low, high) = facts::info(ApiKey::ApiVersions).accepts;
    if !(low..=high).contains(&context.version) {
        unknown_version().encode(encoder, low)?;
        return Ok(());
    }
    let request = ApiVersionsRequest::decode(&mut limits::cursor(context.node, body), context.version)?;
    let response = if let Some(error) = refusal(context, &request) {
        ApiVersionsResponse { error_code: error.code(), ..ApiVersionsResponse::default() }
    } else {
        if context.version >= 3 {
            // The first word stands; a client that asks again is the same.
            let _ = context.facts.software.set((request.client_software_name, request.client_software_version));
        }
        everything(&context.node.image(), context.node.cluster.controller.kraft_level(), context.version, context.listener_kind())
    };
    response.encode(encoder, context.version)?;
    Ok(())
}

fn refusal(context: &Context<'_>, request: &ApiVersionsRequest) -> Option<ErrorCode> {
    if (context.version >= 3 && !is_well_formed(request)) || request.cluster_id.is_some() != (request.node_id != -1) {
        return Some(ErrorCode::InvalidRequest);
    }
    let is_elsewhere = |cluster_id: &String| *cluster_id != context.node.cluster.id || request.node_id != context.node.id().get();
    request.cluster_id.as_ref().is_some_and(is_elsewhere).then_some(ErrorCode::RebootstrapRequired)
}

fn unknown_version() -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![entry(ApiKey::ApiVersions)],
        ..ApiVersionsResponse::default()
    }
}

fn everything(image: &Image, kraft_level: i16, version: i16, kind: ListenerKind) -> ApiVersionsResponse {
    let readable = |lowest: i16| lowest > 0 || version >= 4;
    // Kafka's tools list every supported feature, so Milena's own appear only once they are in use.
    let is_listed = |name: &str| SUPPORTED_FEATURES.iter().any(|feature| feature.name == name) || image.feature_level(name) > 0;
    let kraft = BrokerFeature { name: KRAFT_VERSION.name.to_owned(), lowest: KRAFT_VERSION.lowest, highest: KRAFT_VERSION.highest };
    let listed = advertised_features()
        .into_iter()
        .filter(|feature| is_listed(&feature.name))
        .chain([kraft])
        .filter(|feature| readable(feature.lowest));
    let supported = listed.map(|feature| SupportedFeatureKey {
        name: feature.name,
        min_version: feature.lowest,
        max_version: feature.highest,
        ..SupportedFeatureKey::default()
    });
    let derived = (kraft_level > 0).then_some((KRAFT_VERSION.name, kraft_level));
    let finalized = image.features().chain(derived).map(|(name, level)| FinalizedFeatureKey {
        name: name.to_owned(),
        max_version_level: level,
        min_version_level: level,
        ..FinalizedFeatureKey::default()
    });
    let has_subscription = image.has_configs_of(ConfigKind::ClientMetrics);
    let is_offered = |key: &ApiKey| has_subscription || !matches!(key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry);
    ApiVersionsResponse {
        api_keys: super::served_on(kind).filter(is_offered).map(entry).collect(),
        supported_features: supported.collect(),
        finalized_features_epoch: image.offset().get(),
        finalized_features: finalized.collect(),
        ..ApiVersionsResponse::default()
    }
}

fn entry(key: ApiKey) -> ApiVersion {
    let (min_version, max_version) = facts::info(key).advertises;
    ApiVersion { api_key: key.code(), min_version, max_version, ..ApiVersion::default() }
}

fn is_well_formed(request: &ApiVersionsRequest) -> bool {
    [&request.client_software_name, &request.client_software_version].into_iter().all(|text| is_word(text))
}

/// Letters, digits, `.` and `-`; the first and the last are letters or digits.
fn is_word(text: &str) -> bool {
    let bytes = text.as_bytes();
    let inside = bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'));
    let end = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    inside && end(bytes.first()) && end(bytes.last())
}

#[cfg(test)]
mod tests {
    use milena_engine::metadata::Record;
    use milena_engine::types::{LeaderEpoch, Offset};

    use super::*;

    #[test]
    fn words() {
        for good in ["a", "a.b-c", "1.0-x", "apache-kafka-java", "9"] {
            assert!(is_word(good), "{good}");
        }
        for bad in ["", "a b", "-a", "a-", ".a", "ä", "a_b"] {
            assert!(!is_word(bad), "{bad}");
        }
    }

    #[test]
    fn features_are_what_is_in_force_and_what_a_reader_can_take() {
        let mut image = Image::default();
        image.apply(&Record::FeatureLevel { name: "metadata.version".to_owned(), level: 30 });
        image.end_entry(Offset(5), LeaderEpoch(1));
        let three = everything(&image, 0, 3, ListenerKind::Broker);
        assert_eq!(three.supported_features.iter().map(|feature| feature.name.as_str()).collect::<Vec<_>>(), ["metadata.version"]);
        assert_eq!((three.finalized_features.len(), three.finalized_features_epoch), (1, 5));
        let four = everything(&image, 0, 4, ListenerKind::Broker);
        assert_eq!(four.supported_features.len(), SUPPORTED_FEATURES.len() + 1);
        let dynamic = everything(&image, 1, 4, ListenerKind::Broker);
        assert_eq!(dynamic.finalized_features.last().map(|feature| &*feature.name), Some("kraft.version"));
    }

    #[test]
    fn client_metrics_are_offered_while_a_subscription_exists() {
        let mut image = Image::default();
        for (kind, value, expected) in
            [(ConfigKind::Group, Some("*"), 0), (ConfigKind::ClientMetrics, Some("*"), 2), (ConfigKind::ClientMetrics, None, 0)]
        {
            let resource = milena_engine::metadata::ConfigResource { kind, name: "s".to_owned() };
            image.apply(&Record::Config { resource, name: "metrics".to_owned(), value: value.map(str::to_owned) });
            let offered = everything(&image, 0, 4, ListenerKind::Broker).api_keys;
            assert_eq!(offered.iter().filter(|key| [71, 72].contains(&key.api_key)).count(), expected);
        }
    }

    #[test]
    fn every_finalized_feature_is_supported() {
        let mut image = Image::default();
        for gate in milena_engine::metadata::GATES {
            image.apply(&Record::FeatureLevel { name: gate.feature.to_owned(), level: gate.level });
        }
        let response = everything(&image, 0, 4, ListenerKind::Broker);
        for finalized in &response.finalized_features {
            let mut supported = response.supported_features.iter();
            assert!(supported.any(|it| it.name == finalized.name && it.max_version >= finalized.max_version_level), "{}", finalized.name);
        }
    }

    #[test]
    fn an_unknown_version_learns_the_range_of_this_key_only() {
        let response = unknown_version();
        assert_eq!(response.error_code, 35);
        assert_eq!(response.api_keys.iter().map(|key| (key.api_key, key.min_version, key.max_version)).collect::<Vec<_>>(), [(18, 0, 5)]);
    }
}
