//! CORS, which ingress-nginx builds from `if` blocks.

use super::Route;

const METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";

impl Route<'_> {
    pub(super) fn cors(&mut self) {
        if !self.is_on("enable-cors") {
            return;
        }
        let origins = self.take_list("cors-allow-origin");
        if origins.is_empty() || origins == ["*"] {
            self.add("set $http_origin *; set $cors allowed;");
        } else {
            let pattern =
                |origin: &String| origin.replace('.', "\\.").replace('*', "[A-Za-z0-9-]+");
            let patterns = origins.iter().map(pattern).collect::<Vec<_>>().join("|");
            self.add(format!(
                "if ($http_origin ~* ({patterns})$) {{ set $cors allowed; }}"
            ));
        }
        let has_credentials = self
            .take("cors-allow-credentials")
            .is_none_or(|it| it == "true");
        let fields = [
            ("Allow-Origin", Some("$http_origin".into())),
            ("Allow-Credentials", has_credentials.then(|| "true".into())),
            (
                "Allow-Methods",
                self.take("cors-allow-methods").or(Some(METHODS.into())),
            ),
            (
                "Allow-Headers",
                self.take("cors-allow-headers").or(Some(HEADERS.into())),
            ),
            ("Expose-Headers", self.take("cors-expose-headers")),
            (
                "Max-Age",
                self.take("cors-max-age").or(Some("1728000".into())),
            ),
        ];
        let line = |(name, value): (_, Option<String>)| {
            Some(format!(
                "more_set_headers 'Access-Control-{name}: {}';",
                value?
            ))
        };
        let fields: String = fields.into_iter().filter_map(line).collect();
        self.add("if ($request_method = OPTIONS) { set $cors ${cors}-options; }");
        self.add(format!("if ($cors = allowed) {{ {fields} }}"));
        let empty = "more_set_headers 'Content-Type: text/plain charset=UTF-8'; return 204;";
        self.add(format!(
            "if ($cors = allowed-options) {{ {fields} {empty} }}"
        ));
    }
}
