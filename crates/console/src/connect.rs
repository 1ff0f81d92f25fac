//! Calls the REST API of a Connect cluster.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use axum::http::{Method, StatusCode, header};
use milena_security::{Options, Secret, read_file};
use reqwest::{Certificate, Client, Url};
use serde_json::Value;

use crate::StartError;
use crate::failure::{Failure, Result};
use crate::settings::invalid;

const URL: &str = "console.connect.url";
const USERNAME: &str = "console.connect.username";
const PASSWORD: &str = "console.connect.password";
const CA: &str = "console.connect.ca.location";
const TIMEOUT: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 4 << 20;

pub(crate) struct Connect {
    url: Url,
    client: Client,
    login: Option<(String, Option<Secret>)>,
}

impl Connect {
    pub(crate) fn load(options: &Options) -> Result<Option<Self>, StartError> {
        let Some(url) = options.get(URL) else {
            let unused = [USERNAME, PASSWORD, CA].into_iter().find(|option| options.get(option).is_some());
            return unused.map_or(Ok(None), |option| Err(invalid(option, format_args!("needs {URL}"))));
        };
        let url = Url::parse(url).ok().filter(|url| ["http", "https"].contains(&url.scheme()) && !url.authority().contains('@'));
        let url = url.ok_or_else(|| invalid(URL, "expected a URL without credentials, such as http://127.0.0.1:8083"))?;
        let mut builder = Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
        if let Some(path) = options.get(CA) {
            let pem = read_file(Path::new(path)).map_err(|error| invalid(CA, format_args!("cannot read {path}: {error}")))?;
            let certificates = Certificate::from_pem_bundle(pem.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&pem)).unwrap_or_default();
            if certificates.is_empty() {
                return Err(invalid(CA, format_args!("{path} has no PEM certificate")));
            }
            builder = builder.tls_certs_only(certificates);
        } else if url.scheme() == "http" {
            // The system's certificates are not needed, and a container may have none.
            builder = builder.tls_certs_only([]);
        }
        let client = builder.timeout(TIMEOUT).connect_timeout(CONNECT_TIMEOUT).build().map_err(|error| invalid(URL, root_cause(&error)))?;
        let login = match (options.get(USERNAME), options.get(PASSWORD)) {
            (None, Some(_)) => return Err(invalid(PASSWORD, format_args!("needs {USERNAME}"))),
            (user, password) => user.map(|user| (user.to_owned(), password.map(Secret::new))),
        };
        Ok(Some(Self { url, client, login }))
    }

    /// Each element of `path` is one segment, whatever characters it has. An empty response is `null`.
    pub(crate) async fn call(&self, method: Method, path: &[&str], query: Option<&str>, body: Option<Value>) -> Result<Value> {
        let mut request = self.client.request(method, self.url_of(path, query)?);
        if let Some((user, password)) = &self.login {
            request = request.basic_auth(user, password.as_ref().map(Secret::expose));
        }
        if let Some(body) = body {
            request = request.header(header::CONTENT_TYPE, "application/json").body(body.to_string());
        }
        let mut response = request.send().await.map_err(|error| self.failed(&root_cause(&error)))?;
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.failed(&root_cause(&error)))? {
            if bytes.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(self.failed(&format!("the response is larger than {MAX_RESPONSE_BYTES} bytes")));
            }
            bytes.extend_from_slice(&chunk);
        }
        let body = if bytes.is_empty() { Some(Value::Null) } else { serde_json::from_slice(&bytes).ok() };
        match (response.status(), body) {
            // Passing the status on would end the user's console session.
            (StatusCode::UNAUTHORIZED, _) => Err(self.failed(&format!("the login was refused; check {USERNAME} and {PASSWORD}"))),
            (status, Some(body)) if status.is_success() => Ok(body),
            (status, Some(body)) if status.as_u16() >= 400 => {
                Err(Failure::new(status, body["message"].as_str().unwrap_or(status.as_str())))
            }
            (status, _) => Err(self.failed(&format!("HTTP {status} is not a response of Connect's REST API"))),
        }
    }

    fn url_of(&self, path: &[&str], query: Option<&str>) -> Result<Url> {
        if let Some(segment) = path.iter().find(|segment| ["", ".", ".."].contains(segment) || segment.contains(char::is_control)) {
            return Err(Failure::invalid(format_args!("{segment:?} is not a valid connector name")));
        }
        let mut url = self.url.clone();
        url.path_segments_mut().expect("an HTTP URL has a path").pop_if_empty().extend(path);
        url.set_query(query);
        Ok(url)
    }

    fn failed(&self, cause: &str) -> Failure {
        Failure::new(StatusCode::BAD_GATEWAY, format_args!("Connect at {}: {cause}", self.url))
    }
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_path_segment() {
        let connect = Connect::load(&Options::from_iter([(URL, "http://localhost:8083/base/")])).unwrap().unwrap();
        let url = connect.url_of(&["connectors", "../admin?x#%2e"], None).unwrap();
        assert_eq!(url.as_str(), "http://localhost:8083/base/connectors/..%2Fadmin%3Fx%23%252e");
        for name in ["", ".", "..", ".\t."] {
            assert!(connect.url_of(&["connectors", name, "status"], None).is_err(), "{name:?}");
        }
    }
}
