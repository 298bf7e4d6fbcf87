//! Settings whose default depends on `ingress-nginx-behavior`.

use std::time::Duration;

use crate::Settings;
use crate::flags::NGINX_CONTROLLER;
use crate::log_line::LogLineFormat;

/// The number of requests and the time after which a connection accepts no new request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLifetime {
    pub requests: u32,
    pub time: Duration,
}

impl ConnectionLifetime {
    pub const UNLIMITED: Self = Self {
        requests: u32::MAX,
        time: Duration::MAX,
    };

    #[inline]
    pub fn is_over(self, requests: u32, age: impl FnOnce() -> Duration) -> bool {
        requests >= self.requests || (self.time != Duration::MAX && age() >= self.time)
    }
}

impl Settings {
    /// Returns whether Ingresses behave as in ingress-nginx.
    #[inline]
    pub fn is_nginx(&self) -> bool {
        self.ingress_nginx_behavior
            .unwrap_or_else(|| self.controller_class == NGINX_CONTROLLER)
    }

    /// Returns whether a guard that nothing enforces closes what it covers.
    pub fn has_strict_guards(&self) -> bool {
        self.strict_guards.unwrap_or(true)
    }

    /// Like [`Self::has_strict_guards`], for another controller's annotation. Charts set those side
    /// by side, and ingress-nginx ignores them.
    pub fn has_strict_foreign_guards(&self) -> bool {
        self.strict_guards.unwrap_or_else(|| !self.is_nginx())
    }

    /// Returns whether HSTS has `includeSubDomains`, which preload lists require.
    pub fn hsts_covers_subdomains(&self) -> bool {
        self.hsts_include_subdomains
            .unwrap_or_else(|| self.hsts_preload || self.is_nginx())
    }

    pub fn buffers_requests(&self) -> bool {
        self.proxy_request_buffering
            .map_or_else(|| self.is_nginx(), |stated| stated.0)
    }

    /// Returns whether connections and Ingresses use `tolerant-http`. Other routes only do if it is
    /// set explicitly.
    pub fn is_tolerant(&self) -> bool {
        self.tolerant_http
            .map_or_else(|| self.is_nginx(), |stated| stated.0)
    }

    pub fn has_nginx_metrics(&self) -> bool {
        self.nginx_metrics
            .map_or_else(|| self.is_nginx(), |stated| stated.0)
    }

    /// Returns the `log-format-upstream` format. With `ingress-nginx-behavior`, nginx's quoting
    /// rules apply.
    pub fn log_line(&self) -> Option<LogLineFormat> {
        let format = self.log_format_upstream.as_ref()?;
        if self.is_nginx()
            && let Some(unquoted) = format.as_nginx_string()
        {
            return Some(unquoted);
        }
        Some(format.clone())
    }

    pub fn requests_per_client_connection(&self) -> u32 {
        let default = if self.is_nginx() { 1000 } else { u32::MAX };
        self.keep_alive_requests.unwrap_or(default)
    }

    pub fn upstream_lifetime(&self) -> ConnectionLifetime {
        let nginx_default = ConnectionLifetime {
            requests: 10_000,
            time: Duration::from_secs(3600),
        };
        let default = if self.is_nginx() {
            nginx_default
        } else {
            ConnectionLifetime::UNLIMITED
        };
        ConnectionLifetime {
            requests: self.upstream_keepalive_requests.unwrap_or(default.requests),
            time: self.upstream_keepalive_time.unwrap_or(default.time),
        }
    }
}
