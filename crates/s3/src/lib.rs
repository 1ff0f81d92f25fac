//! Sets up the S3 client of tiered storage and of the sinks.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::{ClientConfigKey, ClientOptions};

/// A static credential.
#[derive(Clone, Copy)]
pub struct AccessKey<'a> {
    pub id: &'a str,
    pub secret: &'a str,
}

/// How a bucket is reached.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    pub bucket: &'a str,
    pub region: Option<&'a str>,
    /// The URL of a server other than Amazon's.
    pub endpoint: Option<&'a str>,
    pub is_path_style: bool,
    /// Without one, credentials come from the `AWS_*` variables or from the machine's role. With one, only the variables for the endpoint
    /// and the region apply.
    pub key: Option<AccessKey<'a>>,
    pub sends_checksums: bool,
    /// For one attempt, such as `60s`.
    pub timeout: &'a str,
}

impl Access<'_> {
    /// The caller adds its retry policy.
    pub fn builder(self, options: ClientOptions) -> AmazonS3Builder {
        let mut builder = AmazonS3Builder::new().with_client_options(options);
        builder = match self.key {
            Some(key) => with_environment(builder, is_location).with_access_key_id(key.id).with_secret_access_key(key.secret),
            None => with_environment(builder, |_| true),
        };
        if let Some(url) = self.endpoint {
            builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, url).with_allow_http(url.starts_with("http:"));
        } else if has_plain_endpoint(&builder) {
            builder = builder.with_allow_http(true);
        }
        if !self.is_path_style {
            builder = builder.with_virtual_hosted_style_request(true);
        }
        if self.sends_checksums {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        if let Some(region) = self.region {
            builder = builder.with_region(region);
        }
        builder.with_bucket_name(self.bucket).with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), self.timeout)
    }
}

fn is_location(key: AmazonS3ConfigKey) -> bool {
    use AmazonS3ConfigKey::{Client, DefaultRegion, Endpoint, Region, S3Endpoint};
    matches!(key, Endpoint | S3Endpoint | Region | DefaultRegion | Client(ClientConfigKey::AllowHttp))
}

/// The library's `from_env` cannot start from given client options.
fn with_environment(builder: AmazonS3Builder, applies: fn(AmazonS3ConfigKey) -> bool) -> AmazonS3Builder {
    let variables = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let known = variables.filter(|(name, _)| name.starts_with("AWS_"));
    known.fold(builder, |builder, (name, value)| match name.to_lowercase().parse() {
        Ok(key) if applies(key) => builder.with_config(key, value),
        Ok(_) | Err(_) => builder,
    })
}

/// Whether the environment has named an `http:` endpoint. As in the library, the variable for S3 precedes the general one.
fn has_plain_endpoint(builder: &AmazonS3Builder) -> bool {
    let endpoint = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint].iter().find_map(|key| builder.get_config_value(key));
    // An explicit variable decides by itself.
    std::env::var_os("AWS_ALLOW_HTTP").is_none() && endpoint.is_some_and(|url| url.starts_with("http:"))
}
