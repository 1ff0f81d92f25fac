//! Options: the HTTP proxy. The options that start with `http.proxy.ssl.` and `http.proxy.client.` have no rows.

use crate::option::options;

options! { HTTP_PROXY_ROWS:
    /// `HOST:PORT` on which this broker serves the HTTP proxy; empty turns the proxy off. `http.proxy.ssl.*` options enable HTTPS, and
    /// `http.proxy.client.*` options are the properties of the proxy's producers, consumers and schema registry client.
    HTTP_PROXY_LISTENER: string "http.proxy.listener" = "", NotNull, Medium, ReadOnly, Works, own;
    /// The URL under which callers reach this proxy, for the `base_uri` of consumer instances. If not set, the proxy uses the `Host`
    /// header of each request.
    HTTP_PROXY_ADVERTISED_URL: string "http.proxy.advertised.url" = null, Any, Low, ReadOnly, Works, own;
    /// `basic` requires a SASL user's name and password, or a bearer token, with which the proxy logs in for that caller. `none` lets
    /// everyone act with the proxy's own credentials. If not set, `basic` when the proxy connects with SASL.
    HTTP_PROXY_AUTHENTICATION: string "http.proxy.authentication" = null, Any, Medium, ReadOnly, Works, own;
    /// The record that an offset in a commit request names: the `last` one that was processed, as for Confluent's proxy, or the `next`
    /// one to read, as for Redpanda's proxy and Strimzi's bridge.
    HTTP_PROXY_COMMIT_OFFSET: string "http.proxy.commit.offset" = "last", OneOfAnyCase(&["last", "next"]), Medium, ReadOnly, Works, own;
    /// The addresses and subnets of the load balancers in front of the HTTP proxy and the registry, separated by commas. Their
    /// `X-Forwarded-For` gives the address for which ACLs apply, and their `X-Forwarded-Proto` the scheme in URLs.
    HTTP_TRUSTED_GATEWAYS: string "http.trusted.gateways" = "", NotNull, Medium, ReadOnly, Works, own;
    /// How long a consumer instance may go without a request before the proxy removes the instance from its group.
    HTTP_PROXY_CONSUMER_TIMEOUT_MS: int "http.proxy.consumer.timeout.ms" = "300000", AtLeast(1), Low, ReadOnly, Works, own;
    /// The most consumer instances that the proxy holds.
    HTTP_PROXY_MAX_CONSUMERS: int "http.proxy.max.consumers" = "1000", AtLeast(1), Low, ReadOnly, Works, own;
    /// How the proxy stores the strings in a JSON key. `verbatim` keeps the sender's escapes. `canonical` writes each string as Confluent's
    /// proxy does, so equal keys from all senders go to one partition. Changing the option moves the keys that have other escapes.
    HTTP_PROXY_JSON_KEYS: string "http.proxy.json.keys" = "canonical", OneOfAnyCase(&["verbatim", "canonical"]), Medium, ReadOnly, Works, own;
    /// A comma-separated list of request headers that a webhook's record has too. By default, it has those that describe the content, the
    /// signature, the time, the event and the delivery.
    HTTP_PROXY_WEBHOOK_HEADERS: string "http.proxy.webhook.headers" = "", NotNull, Medium, ReadOnly, Works, own;
    /// A comma-separated list of request headers that a webhook's record never has.
    HTTP_PROXY_WEBHOOK_EXCLUDED_HEADERS: string "http.proxy.webhook.excluded.headers" = "", NotNull, Medium, ReadOnly, Works, own;
}
