//! The settings for requests between workloads.

use super::schema::Settings;

impl Settings {
    /// The settings for requests at a waypoint. Operators choose the others for public clients, so
    /// they have their defaults here: a setting applies inside the mesh only if it is named below.
    #[must_use]
    pub fn for_waypoint(&self) -> Self {
        let idle = self.hbone_idle_timeout;
        Self {
            enable_underscores_in_headers: true,
            allow_backend_server_header: true,
            hsts: false,
            hbone_idle_timeout: idle,
            keep_alive: idle,
            client_body_timeout: idle,
            proxy_read_timeout: idle,
            proxy_send_timeout: idle,

            // Limits that protect the process.
            max_connections: self.max_connections,
            client_header_timeout: self.client_header_timeout,
            client_max_header_bytes: self.client_max_header_bytes,
            client_max_header_count: self.client_max_header_count,

            access_log: self.access_log,
            log_format_upstream: self.log_format_upstream.clone(),
            generate_request_id: self.generate_request_id,
            preserve_header_case: self.preserve_header_case,
            forward_client_cert: self.forward_client_cert,
            forward_client_cert_cidr: self.forward_client_cert_cidr.clone(),
            proxy_connect_timeout: self.proxy_connect_timeout,
            load_balance: self.load_balance,
            ..Self::default()
        }
    }
}
