//! [`RateLimitLayer`], which checks a rate limit before a request reaches the service inside it.

use super::address::{ClientAddress, NO_PEER, Rejection};
use super::proxies::TrustedProxies;
use crate::hub::error::HubError;
use crate::rate_limit::limiter::{Decision, RateLimiter};
use futures_util::future::BoxFuture;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode};
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tower_layer::Layer;
use tower_service::Service;

const DENIED: Rejection = (StatusCode::TOO_MANY_REQUESTS, "Too many requests.");
const TOO_COSTLY: Rejection = (StatusCode::TOO_MANY_REQUESTS, "This request alone exceeds the rate limit.");
const KEY_TOO_LONG: Rejection = (StatusCode::BAD_REQUEST, "The key for the rate limit is too long.");
const UNAVAILABLE: Rejection = (StatusCode::SERVICE_UNAVAILABLE, "The rate limit cannot be checked.");
const MISCONFIGURED: Rejection = (StatusCode::INTERNAL_SERVER_ERROR, "The rate limit is misconfigured.");

/// What a [`RateLimitLayer`] does with a request if the key's owner does not respond, or has no capacity for
/// a new key. Either case is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenUnavailable {
    /// Responds with 503. Use it if refusing a client is better than allowing it an extra burst.
    Reject,
    /// Serves the request. Use it if the limit only ensures fairness.
    Allow,
    /// Decides from a bucket on this instance while the owner does not respond, so that each instance allows
    /// the limit. Once a check has timed out, only one request per timeout waits for that owner.
    ///
    /// A local bucket starts full, and local decisions are logged and counted. An instance keeps up to
    /// 200 000 local buckets, of which one limiter can use half.
    ///
    /// Responds with 503 if there is no capacity for a new key, or if the local hub has stopped.
    #[default]
    Local,
}

type OfRequest<T> = Arc<dyn Fn(&Parts) -> T + Send + Sync>;

/// A `tower` layer that limits the requests of each [client address](ClientAddress), or of each
/// [key](RateLimitLayer::key), on all instances together.
///
/// | case | response |
/// |---|---|
/// | the limit is exceeded | 429, with `Retry-After` in seconds, rounded up |
/// | the [cost](RateLimitLayer::cost) of the request is above the limit | 429, without `Retry-After` |
/// | the key's owner does not respond | [by default](WhenUnavailable), a bucket on this instance decides |
/// | there is no capacity for a new key, or the local hub has stopped | [by default](WhenUnavailable), 503 |
/// | the key exceeds 1 KiB | 400 |
/// | the address of the connection is unknown, or the limiter is invalid | 500, which is logged |
///
/// The address of the connection is axum's `ConnectInfo<SocketAddr>` with the feature `axum`, or else a
/// `SocketAddr` in the extensions of the request.
///
/// With axum, serve `into_make_service_with_connect_info::<SocketAddr>()`. The feature `axum` needs tokio, so
/// on smol or with another server, enable only the feature `tower` and insert the address yourself.
///
/// # Examples
///
/// ```
/// use axum::{Router, routing::get};
/// use devts_nodes::Services;
/// use devts_nodes::rate_limit::{ClientAddress, RateLimitLayer};
/// use std::time::Duration;
///
/// fn app(services: &Services) -> devts::Result<Router> {
///     let limiter = services.rate_limiter("api", 100, Duration::from_secs(60));
///     Ok(Router::new()
///         .route("/", get(async |client: ClientAddress| format!("hello, {client}")))
///         .route_layer(RateLimitLayer::new(limiter).trusted_proxies("10.0.0.0/8".parse()?)))
/// }
/// ```
#[derive(Clone)]
#[must_use = "a layer does nothing until it is added to a service"]
pub struct RateLimitLayer {
    limiter: RateLimiter,
    proxies: Option<TrustedProxies>,
    key: OfRequest<Option<Vec<u8>>>,
    cost: OfRequest<u32>,
    when_unavailable: WhenUnavailable,
}

impl RateLimitLayer {
    /// Returns a layer that takes one permit for each request, with the client's address as the key.
    pub fn new(limiter: RateLimiter) -> RateLimitLayer {
        RateLimitLayer {
            limiter,
            proxies: None,
            key: Arc::new(|_| None),
            cost: Arc::new(|_| 1),
            when_unavailable: WhenUnavailable::default(),
        }
    }

    /// Sets the reverse proxies in front of the service.
    ///
    /// By default, the layer uses the [`ClientAddress`] or the `TrustedProxies` that an outer layer has put
    /// into the extensions of the request. If there are none, it trusts no proxy.
    pub fn trusted_proxies(self, proxies: TrustedProxies) -> RateLimitLayer {
        RateLimitLayer { proxies: Some(proxies), ..self }
    }

    /// Limits requests by the key that `key` returns. A request without one is limited by its address.
    ///
    /// Use a value that an outer layer has authenticated. A client that can invent keys gets a new limit with
    /// each of them.
    ///
    /// ```
    /// use devts_nodes::rate_limit::{RateLimitLayer, RateLimiter};
    ///
    /// #[derive(Clone)]
    /// struct User(String);
    ///
    /// fn per_user(limiter: RateLimiter) -> RateLimitLayer {
    ///     RateLimitLayer::new(limiter).key(|request| Some(request.extensions.get::<User>()?.0.clone()))
    /// }
    /// ```
    pub fn key<K: AsRef<[u8]>>(
        self,
        key: impl Fn(&Parts) -> Option<K> + Send + Sync + 'static,
    ) -> RateLimitLayer {
        RateLimitLayer { key: Arc::new(move |request| Some(key(request)?.as_ref().to_vec())), ..self }
    }

    /// Sets how many permits a request takes. A request with a cost of 0 is served without a check.
    ///
    /// ```
    /// use devts_nodes::rate_limit::{RateLimitLayer, RateLimiter};
    ///
    /// fn only_writes(limiter: RateLimiter) -> RateLimitLayer {
    ///     RateLimitLayer::new(limiter).cost(|request| if request.method.is_safe() { 0 } else { 1 })
    /// }
    /// ```
    pub fn cost(self, cost: impl Fn(&Parts) -> u32 + Send + Sync + 'static) -> RateLimitLayer {
        RateLimitLayer { cost: Arc::new(cost), ..self }
    }

    /// Sets what happens if the key's owner does not decide. The default is [`WhenUnavailable::Local`].
    pub fn when_unavailable(self, when_unavailable: WhenUnavailable) -> RateLimitLayer {
        RateLimitLayer { when_unavailable, ..self }
    }

    /// Returns the response for a request that must not be served.
    async fn reject<B: From<&'static str>>(&self, request: &mut Parts) -> Option<Response<B>> {
        let address = ClientAddress::of(request, self.proxies.as_ref());
        if let Some(address) = address {
            request.extensions.insert(address);
        }
        let cost = (self.cost)(request);
        if cost == 0 {
            return None;
        }
        let Some(key) = (self.key)(request).or_else(|| Some(address?.as_ref().to_vec())) else {
            self.limiter.warn("rate limit peer", NO_PEER.1);
            return Some(response(NO_PEER, None));
        };
        let decision = match self.when_unavailable {
            WhenUnavailable::Local => self.limiter.check_with_fallback(&key, cost).await,
            WhenUnavailable::Reject | WhenUnavailable::Allow => self.limiter.check_n(key, cost).await,
        };
        // Only errors that no single request can cause may let a request pass.
        Some(match decision {
            Ok(Decision::Allowed { .. }) => return None,
            Ok(Decision::Denied { retry_after }) => response(DENIED, Some(retry_after)),
            Err(HubError::CostExceedsLimit { .. }) => response(TOO_COSTLY, None),
            Err(HubError::TooLarge { what: "key", .. }) => response(KEY_TOO_LONG, None),
            Err(HubError::Unavailable(_) | HubError::TooManyKeys | HubError::Turn(_)) => {
                match self.when_unavailable {
                    WhenUnavailable::Reject | WhenUnavailable::Local => {
                        response(UNAVAILABLE, Some(Duration::from_secs(1)))
                    }
                    WhenUnavailable::Allow => return None,
                }
            }
            Err(error) => {
                self.limiter.warn("rate limit", &error);
                response(MISCONFIGURED, None)
            }
        })
    }
}

fn response<B: From<&'static str>>((status, text): Rejection, retry_after: Option<Duration>) -> Response<B> {
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    if let Some(retry_after) = retry_after {
        let seconds = retry_after.as_secs() + u64::from(retry_after.subsec_nanos() > 0);
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

impl fmt::Debug for RateLimitLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimitLayer")
            .field("limiter", &self.limiter)
            .field("proxies", &self.proxies)
            .field("when_unavailable", &self.when_unavailable)
            .finish_non_exhaustive()
    }
}

impl<S> Layer<S> for RateLimitLayer {
    type Service = RateLimit<S>;

    fn layer(&self, inner: S) -> RateLimit<S> {
        RateLimit { layer: Arc::new(self.clone()), inner }
    }
}

/// A service inside a [`RateLimitLayer`].
#[derive(Clone, Debug)]
pub struct RateLimit<S> {
    layer: Arc<RateLimitLayer>,
    inner: S,
}

impl<S, RequestBody, ResponseBody> Service<Request<RequestBody>> for RateLimit<S>
where
    S: Service<Request<RequestBody>, Response = Response<ResponseBody>> + Clone + Send + 'static,
    S::Future: Send,
    RequestBody: Send + 'static,
    ResponseBody: From<&'static str> + Send,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<RequestBody>) -> Self::Future {
        // The future takes the service that was polled for readiness, because a clone may not be ready.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let layer = self.layer.clone();
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            match layer.reject(&mut parts).await {
                Some(response) => Ok(response),
                None => inner.call(Request::from_parts(parts, body)).await,
            }
        })
    }
}
