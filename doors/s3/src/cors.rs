//! Lets the pages of named origins use the gateway from a browser. That gives them no right, because each request must still be signed.

use http::header::{self, HeaderMap, HeaderValue};
use s3s::{HttpResponse, S3Result, s3_error};
use std::str::FromStr;

const METHODS: &str = "GET, HEAD, PUT, POST, DELETE";
/// How long a browser may keep the answer to a preflight request, in seconds.
const KEPT_SECONDS: &str = "3600";

/// `https://HOST`, perhaps with a port. `https://*.DOMAIN` stands for all hosts below a domain, and `*` for all origins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin(String);

impl FromStr for Origin {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Origin, &'static str> {
        let text = text.trim_end_matches('/').to_ascii_lowercase();
        let is_host =
            |host: &str| !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:[]_".contains(&byte));
        match text.split_once("://") {
            None if text == "*" => Ok(Origin(text)),
            Some((scheme, host))
                if !scheme.is_empty() && !scheme.contains('*') && is_host(host.strip_prefix("*.").unwrap_or(host)) =>
            {
                // A browser leaves the usual port out.
                let usual = if scheme == "https" { ":443" } else { ":80" };
                Ok(Origin(text.strip_suffix(usual).unwrap_or(&text).to_owned()))
            }
            _ => Err(
                "write a scheme and a host without a path, such as https://app.example.com or https://*.example.com, or * for all",
            ),
        }
    }
}

impl Origin {
    fn allows(&self, origin: &str) -> bool {
        match self.0.split_once('*') {
            Some((before, after)) => origin.strip_prefix(before).is_some_and(|rest| rest.ends_with(after)),
            None => self.0 == origin,
        }
    }
}

/// What the origin of one request may do.
pub(crate) struct Visit {
    is_enabled: bool,
    allowed: Option<HeaderValue>,
}

impl Visit {
    pub fn of(origins: &[Origin], headers: &HeaderMap) -> Visit {
        let is_allowed =
            |origin: &&HeaderValue| origin.to_str().is_ok_and(|origin| origins.iter().any(|known| known.allows(origin)));
        Visit { is_enabled: !origins.is_empty(), allowed: headers.get(header::ORIGIN).filter(is_allowed).cloned() }
    }

    /// Answers a browser that asks whether it may send a request.
    pub fn preflight(&self, headers: &HeaderMap) -> S3Result<HttpResponse> {
        let method = headers.get(header::ACCESS_CONTROL_REQUEST_METHOD).filter(|_| headers.contains_key(header::ORIGIN));
        let method =
            method.ok_or_else(|| s3_error!(InvalidRequest, "OPTIONS needs an Origin and an Access-Control-Request-Method"))?;
        if self.allowed.is_none() || !METHODS.split(", ").any(|known| known == method) {
            return Err(s3_error!(AccessDenied, "this origin or this method is not allowed; see the gateway's --cors-origin"));
        }
        let mut response = HttpResponse::default();
        let answer = response.headers_mut();
        answer.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS));
        answer.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(KEPT_SECONDS));
        for asked in headers.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            answer.append(header::ACCESS_CONTROL_ALLOW_HEADERS, asked.clone());
        }
        Ok(response)
    }

    /// Lets the page read an answer with all its headers. Cookies stay out.
    pub fn share(self, response: &mut HttpResponse) {
        let headers = response.headers_mut();
        if self.is_enabled {
            headers.append(header::VARY, HeaderValue::from_static("Origin, Access-Control-Request-Headers"));
        }
        if let Some(origin) = self.allowed {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_allows_only_what_it_names() {
        let allows = |known: &str, origin: &str| known.parse::<Origin>().unwrap().allows(origin);
        assert!(allows("https://App.example:443/", "https://app.example") && allows("*", "null"));
        assert!(allows("https://*.example", "https://a.b.example"));
        for origin in ["https://example", "https://anexample", "http://a.example", "https://a.example:1", "https://a.example.org"]
        {
            assert!(!allows("https://*.example", origin), "{origin}");
        }
        assert!(
            ["", "example", "https://", "https://a/b", "https://a*", "*://a"].iter().all(|text| text.parse::<Origin>().is_err())
        );
    }
}
