//! The client side of SASL: credentials from the options, and one exchange with them.

use std::sync::{Arc, Mutex};

use milena_support::lock;

#[cfg(feature = "scram")]
use super::scram;
use super::{Mechanism, Nonce, SaslError, Verdicts, oauthbearer};
use crate::oauth::{FetchError, TokenSource};
use crate::{ConfigError, Options, ReadFile, Secret, jaas};

const LOGIN_HANDLERS: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
];

/// What a client logs in with.
#[derive(Debug)]
pub struct Credentials(Kind);

#[derive(Debug)]
enum Kind {
    Plain {
        user: String,
        password: Secret,
    },
    #[cfg(feature = "scram")]
    Scram {
        hash: scram::Hash,
        user: String,
        password: Secret,
        is_token: bool,
    },
    OAuthBearer {
        source: Box<TokenSource>,
        extensions: Vec<(String, Secret)>,
    },
    /// A token that was obtained elsewhere, and that only its owner can renew.
    AccessToken {
        token: SharedToken,
        extensions: Vec<(String, Secret)>,
        /// Present if its owner replaces a refused token.
        verdicts: Option<Arc<Verdicts>>,
    },
}

/// An access token that its owner replaces before it expires. Clones share it. For Milena's console; not a stable interface.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct SharedToken(Arc<Mutex<Secret>>);

impl SharedToken {
    pub fn new(token: &str) -> Result<Self, ConfigError> {
        // A control character would add fields to the SASL message.
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ConfigError::new("sasl.jaas.config", "accessToken has characters that no token has"));
        }
        Ok(Self(Arc::new(Mutex::new(Secret::new(token)))))
    }

    pub fn replace(&self, token: &str) -> Result<(), ConfigError> {
        *lock(&self.0) = Self::new(token)?.get();
        Ok(())
    }

    fn get(&self) -> Secret {
        lock(&self.0).clone()
    }
}

impl Credentials {
    /// Logs in with the value that `token` has at that time. For Milena's console; not a stable interface.
    #[doc(hidden)]
    pub fn of_token(token: SharedToken) -> Self {
        Self(Kind::AccessToken { token, extensions: Vec::new(), verdicts: None })
    }

    /// Logs in with a token and SASL extensions from an application's callback. For Milena's client; not a stable interface.
    #[doc(hidden)]
    pub fn of_callback(token: &Secret, extensions: &[(String, Secret)]) -> Result<Self, ConfigError> {
        const SUBJECT: &str = "the OAuth callback";
        if let Some((name, _)) = extensions.iter().find(|(name, value)| !is_extension(name, value.expose())) {
            let reason = format_args!("the extension {name:?} needs a name of letters, other than `auth`, and a printable ASCII value");
            return Err(ConfigError::new(SUBJECT, reason));
        }
        let checked = SharedToken::new(token.expose()).ok().filter(|_| !token.expose().is_empty());
        let token = checked.ok_or_else(|| ConfigError::new(SUBJECT, "the token is empty or has characters that no token has"))?;
        Ok(Self(Kind::AccessToken { token, extensions: extensions.to_vec(), verdicts: Some(Arc::default()) }))
    }

    /// Whether a server has refused the token of [`Credentials::of_callback`]. For Milena's client; not a stable interface.
    #[doc(hidden)]
    pub fn was_refused(&self) -> bool {
        matches!(&self.0, Kind::AccessToken { verdicts: Some(verdicts), .. } if verdicts.was_refused())
    }

    /// The name that it logs in with by SCRAM. For Milena's broker; not a stable interface.
    #[doc(hidden)]
    pub fn scram_user(&self) -> Option<&str> {
        match &self.0 {
            #[cfg(feature = "scram")]
            Kind::Scram { user, .. } => Some(user),
            Kind::Plain { .. } | Kind::OAuthBearer { .. } | Kind::AccessToken { .. } => None,
        }
    }

    pub(crate) fn load(options: &Options, sections: &[&str], read: ReadFile<'_>) -> Result<Self, ConfigError> {
        let mechanism = options.get("sasl.mechanism").unwrap_or("GSSAPI").to_ascii_uppercase().parse::<Mechanism>();
        let mechanism = mechanism.map_err(|error| ConfigError::new("sasl.mechanism", error))?;
        options.require_built_in("sasl.login.class", &[])?;
        options.require_built_in("sasl.client.callback.handler.class", &[])?;
        options.require_built_in("sasl.login.callback.handler.class", &LOGIN_HANDLERS)?;
        let module = jaas::find(options, mechanism, sections, read)?.map(|entry| entry.options).unwrap_or_default();
        let value = |option: &str, name: &str| {
            let missing = || ConfigError::new("sasl.jaas.config", format_args!("{mechanism} needs a JAAS entry with a {name}"));
            options.get(option).or(module.verbatim(name)).filter(|value| !value.is_empty()).map(str::to_owned).ok_or_else(missing)
        };
        let (user, password) = (value("sasl.username", "username"), value("sasl.password", "password").map(Secret::new));
        Ok(Self(match mechanism {
            Mechanism::Gssapi => return Err(ConfigError::new("sasl.mechanism", "GSSAPI (Kerberos) cannot be used here")),
            Mechanism::Plain => Kind::Plain { user: user?, password: password? },
            #[cfg(not(feature = "scram"))]
            Mechanism::Scram(_) => return Err(ConfigError::missing_feature("sasl.mechanism", mechanism, "scram")),
            #[cfg(feature = "scram")]
            Mechanism::Scram(hash) => {
                let is_token = module.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
                Kind::Scram { hash, user: user?, password: password?, is_token }
            }
            Mechanism::OAuthBearer if let Some(token) = module.get("accessToken") => {
                Kind::AccessToken { token: SharedToken::new(token)?, extensions: extensions(&module)?, verdicts: None }
            }
            Mechanism::OAuthBearer => {
                Kind::OAuthBearer { source: Box::new(TokenSource::load(options, &module, read)?), extensions: extensions(&module)? }
            }
        }))
    }

    pub fn mechanism(&self) -> Mechanism {
        match &self.0 {
            Kind::Plain { .. } => Mechanism::Plain,
            #[cfg(feature = "scram")]
            Kind::Scram { hash, .. } => Mechanism::Scram(*hash),
            Kind::OAuthBearer { .. } | Kind::AccessToken { .. } => Mechanism::OAuthBearer,
        }
    }

    /// Whether [`Credentials::start`] may block, to obtain a token.
    pub fn may_block(&self) -> bool {
        matches!(self.0, Kind::OAuthBearer { .. })
    }

    /// Begins an exchange. `now_ms` is the wall clock.
    #[cfg_attr(not(feature = "scram"), expect(unused_variables, reason = "only SCRAM uses the nonce"))]
    pub fn start(&self, now_ms: i64, nonce: &Nonce, read: ReadFile<'_>) -> Result<Exchange, FetchError> {
        let mut verdicts = None;
        let (state, first) = match &self.0 {
            Kind::Plain { user, password } => (State::Plain, format!("\0{user}\0{}", password.expose())),
            #[cfg(feature = "scram")]
            Kind::Scram { hash, user, password, is_token } => {
                let nonce = base64::Engine::encode(&base64::engine::general_purpose::URL_SAFE_NO_PAD, nonce);
                let (client, first) = scram::Client::new(*hash, user, password.clone(), *is_token, nonce);
                (State::Scram(client), first)
            }
            Kind::OAuthBearer { source, extensions } => {
                let (token, of_token) = source.token(now_ms, read)?;
                verdicts = Some(of_token);
                (State::OAuthBearer, oauthbearer::client_first(&token, extensions))
            }
            Kind::AccessToken { token, extensions, verdicts: of_token } => {
                verdicts.clone_from(of_token);
                (State::OAuthBearer, oauthbearer::client_first(&token.get(), extensions))
            }
        };
        Ok(Exchange { mechanism: self.mechanism(), first: Secret::new(first), state, verdicts })
    }
}

/// The `extension_NAME` options of a JAAS entry (KIP-342).
fn extensions(module: &Options) -> Result<Vec<(String, Secret)>, ConfigError> {
    let check = |(name, value): (&str, &str)| {
        if is_extension(name, value) {
            return Ok((name.to_owned(), Secret::new(value)));
        }
        Err(ConfigError::new("sasl.jaas.config", format_args!("extension_{name} needs a name of letters and a printable ASCII value")))
    };
    module.with_prefix("extension_").map(check).collect()
}

fn is_extension(name: &str, value: &str) -> bool {
    let is_name = !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    is_name && value.bytes().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace())
}

/// The client side of one login.
#[derive(Debug)]
pub struct Exchange {
    mechanism: Mechanism,
    first: Secret,
    state: State,
    /// Of a token that its source can replace.
    verdicts: Option<Arc<Verdicts>>,
}

#[derive(Debug)]
enum State {
    Plain,
    #[cfg(feature = "scram")]
    Scram(scram::Client),
    OAuthBearer,
    TokenRefused,
}

impl Exchange {
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    pub fn first_message(&self) -> &[u8] {
        self.first.expose().as_bytes()
    }

    /// Whether the server has refused a token that worked before, so that the next login gets a new one. For Milena's client; not a stable
    /// interface.
    #[doc(hidden)]
    pub fn has_withdrawn_token(&self) -> bool {
        self.verdicts.as_ref().is_some_and(|verdicts| verdicts.was_withdrawn())
    }

    /// Takes note that the server has ended the login with an error. For Milena's client; not a stable interface.
    #[doc(hidden)]
    pub fn on_refusal(&self) {
        self.verdicts.iter().for_each(|verdicts| verdicts.note(false));
    }

    /// Takes the server's message and returns the client's next one; `None` when the login has succeeded.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, SaslError> {
        if matches!(self.state, State::OAuthBearer) {
            self.verdicts.iter().for_each(|verdicts| verdicts.note(message.is_empty()));
        }
        match &mut self.state {
            State::Plain | State::OAuthBearer if message.is_empty() => Ok(None),
            #[cfg(feature = "scram")]
            State::Scram(client) => Ok(client.step(message)?.map(String::into_bytes)),
            State::OAuthBearer => {
                self.state = State::TokenRefused;
                Ok(Some(oauthbearer::SEPARATOR.into()))
            }
            State::Plain | State::TokenRefused => Err(SaslError::Malformed),
        }
    }
}
