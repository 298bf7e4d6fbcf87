//! Answers a request from the folder that is its backend. This precedes the preparation of the
//! request, because the guards of the file's own path must still see the client's.

use std::io::ErrorKind;
use std::path::PathBuf;

use http::header::{ALLOW, LOCATION};
use http::{HeaderValue, Method, StatusCode};
use portcullis_base::message::Response;
use portcullis_snapshot::routing::paths::canonical_path;
use portcullis_telemetry::reasons::Reason;

use super::SelectedRoute;
use super::destination::RequestDestination;
use crate::client::body::RequestBody;
use crate::files::FileError;
use crate::files::body::{FileBody, OpenFile};
use crate::files::lookup::{Found, TWINS, Wanted, file_path, url_path};
use crate::files::response::FileResponse;
use crate::pipeline::access::gateway::admit_covered;
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::receive::target::with_query;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::respond::compression::accepted;
use crate::pipeline::route::readings::{self, own_paths};
use crate::upstream::body::ResponseBody;

pub type FolderResponse = Response<ResponseBody<RequestBody>>;

/// Returns the response of `folder`. A missing file is a response like a backend's, so error pages
/// can replace it.
pub async fn respond(
    folder: &str,
    request: &mut ClientRequest<'_>,
    selected: &SelectedRoute,
    context: &mut RequestContext<'_>,
) -> Result<FolderResponse, Box<Refusal>> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut response = plain(StatusCode::METHOD_NOT_ALLOWED);
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return Ok(response);
    }

    let route = &selected.destination.route;
    let rewritten = selected
        .rewritten
        .as_ref()
        .and_then(|it| it.target.as_ref());
    let path = match rewritten {
        Some(target) => {
            canonical_path(target.path()).map_err(|it| Refusal::bad_request(it.to_string()))?
        }
        None => request.path().to_owned().into(),
    };

    // `strip-prefix` turns `/docs` into `/`, but the index's relative links need `/docs/`.
    let strips_prefix = route.rewrite.as_ref().is_some_and(|it| it.path.is_some());
    let lacks_slash = strips_prefix && path == "/" && !request.path().ends_with('/');

    let mut twins = smallvec::SmallVec::from_iter(TWINS);
    twins.retain(|(coding, _)| accepted::weight_of(request.headers(), coding) > 0);
    twins.sort_by_key(|(coding, _)| {
        std::cmp::Reverse(accepted::weight_of(request.headers(), coding))
    });
    let wanted = Wanted {
        path: file_path(&path),
        is_folder: path.ends_with('/') && !lacks_slash,
        fallback: route.policy.fallback_file.clone(),
        twins,
    };

    let pipeline = &context.connection.pipeline;
    let now = pipeline.worker.deadlines.now();
    let served = pipeline.folders.get(folder, now);
    let (found, is_error_page) = match served
        .find(folder, wanted, &context.settings.settings, now)
        .await
    {
        Ok(Found::File(found)) => (*found, false),
        Ok(Found::ErrorPage(found)) => (*found, true),
        Ok(Found::Folder) => return Ok(add_slash(request)),
        Ok(Found::Nothing) => return Ok(plain(StatusCode::NOT_FOUND)),
        Err(FileError::Io(error)) if error.kind() == ErrorKind::PermissionDenied => {
            return Ok(plain(StatusCode::FORBIDDEN));
        }
        Err(error) => {
            tracing::debug!(folder, %error, "cannot read the folder");
            return Err(Refusal::new(
                Reason::FolderUnavailable,
                "the site's folder cannot be read",
            ));
        }
    };
    let file = OpenFile::new(found.file, found.is_local, served.disk());

    if readings::has_guards(request, request.snapshot()) {
        match pass_own_guards(&found.own_paths, &path, request, selected, context).await {
            Err(_) if is_error_page => return Ok(plain(StatusCode::NOT_FOUND)),
            passed => passed?,
        }
    }

    let FileResponse {
        status,
        fields,
        parts,
    } = if is_error_page {
        FileResponse::not_found(&found.name, &found.metadata)
    } else {
        FileResponse::new(
            request.headers(),
            &found.name,
            found.coding,
            &found.metadata,
        )
    };
    let body = if parts.is_empty() || request.method() == Method::HEAD {
        ResponseBody::Empty
    } else {
        ResponseBody::File(Box::new(FileBody::new(file, parts)))
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    *response.headers_mut() = fields;
    Ok(response)
}

/// Makes the request pass the guards of a file's own paths. `requested` is the path that it has asked
/// the folder for.
async fn pass_own_guards(
    own: &[PathBuf],
    requested: &str,
    request: &mut ClientRequest<'_>,
    selected: &SelectedRoute,
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    // The folder's root has the URL that a rewrite has removed, and may also be the host's root.
    let prefix = request.path().strip_suffix(requested).unwrap_or_default();
    let mut urls = Vec::new();
    for file in own {
        let path = url_path(file);
        let path = canonical_path(&path).map_err(|it| Refusal::bad_request(it.to_string()))?;

        // Routing and the rewrite have checked the requested path.
        if path != requested {
            urls.extend([format!("{prefix}{path}"), path.into_owned()]);
        }
    }
    urls.sort();
    urls.dedup();

    let RequestDestination { route, cluster, .. } = &selected.destination;
    for url in urls {
        if let Some(rule) = own_paths::missing_guards(request, route, &cluster.key.service, &url)? {
            admit_covered(rule, request, context).await?;
        }
    }
    Ok(())
}

fn add_slash(request: &ClientRequest<'_>) -> FolderResponse {
    let mut response = plain(StatusCode::MOVED_PERMANENTLY);
    let location = with_query(&format!("{}/", request.path()), request.uri().query());
    response.headers_mut().extend(
        HeaderValue::try_from(location)
            .ok()
            .map(|it| (LOCATION, it)),
    );
    response
}

/// Returns a response whose body is its status.
fn plain(status: StatusCode) -> FolderResponse {
    let mut response = Response::new(bytes::Bytes::from(format!("{status}\n")).into());
    *response.status_mut() = status;
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, text);
    response
}
