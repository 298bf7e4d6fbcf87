//! A request as its client sent it.

mod facts;

use std::borrow::Cow;
use std::cell::Cell;
use std::sync::Arc;

use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, UPGRADE};
use http::{HeaderName, HeaderValue, Method, Uri};
use http_body::Body;
use portcullis_base::fields::{AsValue, FieldValue, Fields, Known};
use portcullis_base::message::Request;
use portcullis_base::names::canonical_host;
use portcullis_base::work;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, RouteClusters};
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snapshot::routing::redirects::RequestedUrl;
use portcullis_snippets::header_rules::InputRule;
use portcullis_snippets::request_text::{Assigned, RequestValues};
use portcullis_snippets::variables::{Inherited, OwnerVariables};
use portcullis_telemetry::reasons::Reason;

use super::sender::Sender;
use super::target::{CanonicalPath, authority_text, port, set_target, with_query};
use super::visitor::{Underscores, Visitor};
use crate::client::body::RequestBody;
use crate::exchange::handles::Handle;
use crate::exchange::headers::request_id;
use crate::exchange::original_target::OriginalTarget;
use crate::exchange::own_cookies;
use crate::pipeline::fields::{self, OutgoingFields};
use crate::pipeline::refusal::Refusal;

/// Work units for each byte of `Connection` that is searched for a field name.
const CONNECTION_BYTE_COST: usize = 20;

/// Everything that access rules and variables may read. Until the request is admitted, only the
/// `route` stage and the access rules themselves change it.
pub struct ClientRequest<'a> {
    head: &'a mut Request<RequestBody>,
    visitor: Visitor<'a>,
    snapshot: Handle<Snapshot>,
    host: Option<Cow<'a, str>>,
    path: CanonicalPath,
    variant: Option<Box<RoutedVariant>>,
    /// Whether a variable was read whose GeoIP database is missing.
    lacks_data: Cell<bool>,
}

/// What a request keeps if it is routed by a variant of its path.
struct RoutedVariant {
    /// The canonical form of the path that the client sent.
    sent: String,
    /// The variant with the query.
    target: String,
}

/// The client's copies of identity headers. This is an extension of the request, so that other
/// requests pay nothing for it.
#[derive(Clone, Default)]
struct WithheldFields(Fields);

impl<'a> ClientRequest<'a> {
    pub(super) fn new(
        head: &'a mut Request<RequestBody>,
        visitor: Visitor<'a>,
        snapshot: Handle<Snapshot>,
        host: Option<Cow<'a, str>>,
        path: CanonicalPath,
    ) -> Self {
        Self {
            head,
            visitor,
            snapshot,
            host,
            path,
            variant: None,
            lacks_data: Cell::new(false),
        }
    }

    pub fn head(&self) -> &Request<RequestBody> {
        self.head
    }

    pub fn visitor(&self) -> &Visitor<'a> {
        &self.visitor
    }

    /// Returns the configuration from when the request arrived. Its routes and guards apply even if
    /// an edit replaces them while the request waits for a guard or for its body.
    pub fn snapshot(&self) -> &Handle<Snapshot> {
        &self.snapshot
    }

    /// Calls `read` with the backends that the routes of [`Self::snapshot`] name.
    #[inline]
    pub fn with_clusters<T>(&self, read: impl FnOnce(RouteClusters<'_>) -> T) -> T {
        let worker = &self.visitor.connection.pipeline.worker;
        worker.with_snapshot(|newest| {
            read(RouteClusters {
                newest: &newest.clusters,
                original: &self.snapshot.clusters,
            })
        })
    }

    pub fn cluster(&self, key: &ClusterKey) -> Option<Arc<Cluster>> {
        self.with_clusters(|clusters| clusters.get(key).cloned())
    }

    pub fn sender(&self) -> Sender {
        self.visitor.sender
    }

    pub fn method(&self) -> &Method {
        self.head.method()
    }

    pub fn uri(&self) -> &Uri {
        self.head.uri()
    }

    pub fn headers(&self) -> &Fields {
        self.head.headers()
    }

    /// Returns the host in canonical form.
    pub fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    /// Returns the path in canonical form.
    pub fn path(&self) -> &str {
        self.path.get(self.head.uri())
    }

    /// Makes every address rule allow the client of a dry run.
    pub fn exempt_from_address_rules(&mut self) {
        self.visitor.address.is_exempt = true;
    }

    /// Makes routes, guards and variables see `variant` in place of the path. The backend still gets
    /// the path as it was sent.
    pub fn route_by(&mut self, variant: String) {
        self.variant = Some(Box::new(RoutedVariant {
            sent: self.sent_path().to_owned(),
            target: with_query(&variant, self.uri().query()),
        }));
        self.path = CanonicalPath::of_variant(variant);
    }

    /// Returns the canonical form of the client's path, even after [`Self::route_by`].
    pub fn sent_path(&self) -> &str {
        self.variant.as_ref().map_or(self.path(), |it| &it.sent)
    }

    /// Whether the client has sent the path in its canonical form.
    pub fn was_sent_canonical(&self) -> bool {
        self.path.is_as_sent()
    }

    /// Returns the canonical path and the query.
    pub fn canonical_target(&self) -> String {
        with_query(self.path(), self.uri().query())
    }

    /// Returns the values for variables in annotations.
    pub fn values(&self) -> RequestValues<'_> {
        let settings = &self.visitor.settings.settings;
        let host = self.host().unwrap_or_default();

        // `$request_uri` is the target as the client sent it, if parsing had to change that.
        let original = self
            .head
            .extensions()
            .get::<OriginalTarget>()
            .and_then(|original| str::from_utf8(&original.0).ok());

        // A guard that judges `$request_uri` must see the spelling that it was written for.
        let variant = self.variant.as_ref().map(|it| it.target.as_str());

        RequestValues {
            https: self.visitor.is_https(),
            host,
            http_host: self
                .visitor
                .authority
                .map_or(host, |authority| authority_text(authority.as_value())),
            method: self.method(),
            target: variant
                .or(original)
                .or(self.uri().path_and_query().map(|target| target.as_str()))
                .unwrap_or("/"),
            path: self.path(),
            client: self.visitor.address.client,
            headers: self.headers(),
            has_underscores: settings.enable_underscores_in_headers,
            assigned: None,
            of_owner: None,
            definitions: settings
                .http_snippet
                .definitions()
                .map(|definitions| definitions as _),
            lacks_data: Some(&self.lacks_data),
            connection: Some(self),
            route: None,
            response: None,
            inherited: None,
            is_rewrite_phase: false,
            reading: None,
        }
    }

    /// Fails if the decisions so far have read a variable without its database.
    #[inline]
    pub fn check_geo_data(&self) -> Result<(), Box<Refusal>> {
        if self.lacks_data.get() {
            return Err(Refusal::new(
                Reason::GeoDatabaseMissing,
                "the route is closed: a GeoIP database is missing",
            ));
        }
        Ok(())
    }

    /// Returns the inherited values, if a backend in `namespace` has redirected to this request.
    pub fn inherited_by(&self, namespace: &str) -> Option<&Inherited> {
        let inherited = self.head.extensions().get::<Arc<Inherited>>()?;
        (*inherited.namespace == *namespace).then_some(&**inherited)
    }

    /// Returns the URL by which the request was routed.
    pub fn url(&self) -> RequestedUrl<'_> {
        RequestedUrl {
            https: self.visitor.is_https(),
            host: self.host(),
            port: self.visitor.authority.and_then(port),
            path: self.uri().path(),
            canonical: self.path(),
            query: self.uri().query(),
        }
    }

    /// Returns the host and port in the client's URL, for redirects. A trusted proxy can report
    /// different ones than [`Self::url`] has.
    pub fn origin(&self) -> (Option<Cow<'_, str>>, Option<u16>) {
        if let Some(authority) = self.visitor.forwarded_host()
            && let Ok(host) = canonical_host(authority_text(authority.as_value()))
        {
            return (Some(host), port(authority));
        }
        (
            self.host().map(Cow::Borrowed),
            self.visitor.authority.and_then(port),
        )
    }

    /// Returns the client's URL up to the path.
    pub fn origin_url(&self) -> String {
        let (host, port) = self.origin();
        self.format_origin(host.as_deref(), port)
    }

    /// Works like [`Self::origin_url`], for a login callback. With `ingress-nginx-behavior`, a
    /// proxy cannot choose the callback's host.
    pub fn callback_origin(&self) -> String {
        if self.visitor.settings.settings.is_nginx() {
            return self.format_origin(self.host(), self.visitor.authority.and_then(port));
        }
        self.origin_url()
    }

    fn format_origin(&self, host: Option<&str>, port: Option<u16>) -> String {
        let scheme = if self.visitor.is_https() {
            "https"
        } else {
            "http"
        };
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        format!("{scheme}://{}{port}", host.unwrap_or_default())
    }

    /// Copies the header fields for a subrequest, which gets the same request ID.
    pub fn copy_fields(&self) -> OutgoingFields {
        self.fields_for_subrequest(self.headers().clone())
    }

    /// Works like [`Self::copy_fields`], with `headers` in place of the request's.
    pub fn fields_for_subrequest(&self, mut headers: Fields) -> OutgoingFields {
        self.visitor
            .request_id
            .get_or_init(request_id::unpredictable);
        let about_client = self.visitor.write_forwarding_fields(
            &mut headers,
            self.head.version(),
            Underscores::BySetting,
            |_| {},
        );

        for name in [EXPECT, UPGRADE] {
            headers.remove(name);
        }
        OutgoingFields {
            headers,
            about_client,
        }
    }

    /// Returns the request ID, if a subrequest or a variable has used one.
    pub fn subrequest_id(&self) -> Option<FieldValue<'_>> {
        let generated = self.visitor.request_id.get()?;
        let settings = &self.visitor.settings.settings;
        match request_id::sent(self.headers()) {
            None if settings.generate_request_id => Some(generated.as_value()),
            sent => sent,
        }
    }

    /// Runs `more_set_input_headers`, which nginx applies to the client's request before its access
    /// phase.
    pub fn apply_input_rules(
        &mut self,
        rules: &[InputRule],
        assigned: Option<&Assigned>,
        owner_variables: Option<&OwnerVariables>,
        route: &Route,
    ) {
        // Rules that exceed the request's CPU allowance are skipped, because the request is refused
        // anyway.
        if rules.is_empty() || !fields::charge_rules(rules.len(), self.headers().len()) {
            return;
        }

        for rule in rules {
            // The new value can read the old one, so it is computed before the removal.
            let field = match rule {
                InputRule::Set(name, text) if fields::is_configurable(name) => {
                    let inherited = self.inherited_by(&route.owner.namespace);
                    let values = RequestValues {
                        assigned,
                        route: Some(route),
                        inherited,
                        ..self.values()
                    };
                    let values = values.for_host(owner_variables).in_rewrite_phase();
                    fields::filled(text, &values).map(|value| (name, value))
                }
                // The other rules only remove fields, or name a field that a snippet may not set.
                _ => None,
            };

            self.remove_from_header(|name| fields::is_changed_by(name, rule));
            if let Some((name, value)) = field {
                self.add_field(name, value);
            }
        }
    }

    /// Removes fields in every spelling, from the header and the trailers.
    pub fn remove_fields(&mut self, names: Vec<HeaderName>) {
        self.remove_from_header(|name| fields::is_one_of(name, &names));
        if !names.is_empty() && !self.head.body().is_end_stream() {
            self.remove_from_trailers(move |name| fields::is_one_of(name, &names));
        }
    }

    /// Removes fields for all readers, including those of [`Self::withheld`].
    pub fn remove_from_header(&mut self, is_removed: impl Fn(&HeaderName) -> bool) {
        if let Some(WithheldFields(copies)) = self.head.extensions_mut().get_mut() {
            copies.remove_if(&is_removed);
        }
        self.head.headers_mut().remove_if(is_removed);
    }

    /// Moves fields from the header to [`Self::withheld`].
    pub fn withhold(&mut self, is_withheld: impl Fn(&HeaderName) -> bool) {
        let WithheldFields(mut copies) = self.head.extensions_mut().remove().unwrap_or_default();
        copies.extend(self.headers().iter().filter(|(name, _)| is_withheld(name)));
        self.head.extensions_mut().insert(WithheldFields(copies));
        self.head.headers_mut().remove_if(is_withheld);
    }

    /// Returns the client's copies of identity headers, which only the `auth-url` service may get.
    pub fn withheld(&self) -> impl Iterator<Item = (&HeaderName, FieldValue<'_>)> {
        let withheld = self.head.extensions().get::<WithheldFields>();
        withheld.into_iter().flat_map(|copies| copies.0.iter())
    }

    pub fn remove_from_trailers(&mut self, is_removed: impl Fn(&HeaderName) -> bool + 'static) {
        *self.head.body_mut() = self.take_body().without_trailers(is_removed);
    }

    /// Appends a field on the gateway's behalf. The client's values must already be removed.
    pub fn add_field(&mut self, name: &HeaderName, value: impl AsValue) {
        let headers = self.head.headers_mut();
        headers.append(name, value);

        let cost = headers
            .get_all(CONNECTION)
            .map(|line| CONNECTION_BYTE_COST * line.len())
            .sum();
        if !work::spend(cost) {
            return;
        }

        // The client must not be able to remove the new field by naming it in `Connection`.
        let options = headers
            .get_all(CONNECTION)
            .flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
        let others =
            options.filter(|option| !option.trim_ascii().eq_ignore_ascii_case(name.as_ref()));
        match HeaderValue::from_bytes(&others.collect::<Vec<_>>().join(&b',')) {
            Ok(options) if !options.is_empty() => headers.insert(CONNECTION, options),
            _ => headers.remove(CONNECTION),
        }
    }

    /// Removes the gateway's login cookies, and returns the `Cookie` field as it was.
    pub fn take_own_cookies(&mut self) -> Option<HeaderValue> {
        let headers = self.head.headers_mut();
        let sent = headers
            .get(Known::Cookie)
            .filter(|field| own_cookies::are_in(*field))?
            .owned();
        match own_cookies::others(sent.as_value()) {
            Some(others) => headers.insert(Known::Cookie, others),
            None => headers.remove(Known::Cookie),
        }
        Some(sent)
    }

    pub fn take_query(&mut self) -> String {
        let query = self.uri().query().unwrap_or_default().to_owned();
        let path = self.uri().path().parse().unwrap_or_default();
        set_target(self.head, path);
        query
    }

    pub fn take_body(&mut self) -> RequestBody {
        std::mem::take(self.head.body_mut())
    }

    /// Sets a body that has arrived completely, so its length is known and the client expects no
    /// `100 Continue`.
    pub fn set_complete_body(&mut self, body: RequestBody) {
        self.head
            .headers_mut()
            .insert(CONTENT_LENGTH, HeaderValue::from(body.size_hint().lower()));
        self.set_started_body(body);
    }

    /// Sets a body that has partly arrived, so the client expects no `100 Continue`.
    pub fn set_started_body(&mut self, body: RequestBody) {
        self.head.headers_mut().remove(EXPECT);
        *self.head.body_mut() = body;
    }

    /// Ends the read-only form, and releases the snapshot.
    pub fn into_parts(self) -> (&'a mut Request<RequestBody>, Visitor<'a>) {
        (self.head, self.visitor)
    }
}
