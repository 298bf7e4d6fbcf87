//! Backends on this machine: a Unix socket, written as `unix:/path`, and a folder, as `files:/path`.

/// The size of `sun_path`, without the terminating zero.
const MAX_PATH: usize = 107;

/// Why a path cannot be the address of a Unix socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SocketPathError {
    #[error("the path of a Unix socket must be absolute, as in unix:/run/app.sock")]
    Relative,
    #[error("the path of a Unix socket can have at most 107 bytes: move the socket")]
    TooLong,
    #[error("the path of a Unix socket must not contain control characters")]
    Control,
}

/// Returns the path in `unix:/path` or `unix:///path`, or `None` if `target` does not start with
/// `unix:`.
pub fn socket_path(target: &str) -> Option<Result<&str, SocketPathError>> {
    let path = target.strip_prefix("unix:")?;
    Some(match path.strip_prefix("//").unwrap_or(path) {
        path if !path.starts_with('/') => Err(SocketPathError::Relative),
        path if path.len() > MAX_PATH => Err(SocketPathError::TooLong),
        path if path.contains(char::is_control) => Err(SocketPathError::Control),
        path => Ok(path),
    })
}

/// Returns the absolute path in `files:/path`.
pub fn folder_path(target: &str) -> Option<&str> {
    let path = target.strip_prefix("files:")?;
    (path.starts_with('/') && !path.contains(char::is_control)).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_the_absolute_paths_that_the_kernel_does() {
        let longest = format!("/{}", "a".repeat(MAX_PATH - 1));
        for (target, expected) in [
            ("unix:/run/a.sock", Ok("/run/a.sock")),
            ("unix:///run/a.sock", Ok("/run/a.sock")),
            (&format!("unix:{longest}"), Ok(&*longest)),
            (&format!("unix:{longest}a"), Err(SocketPathError::TooLong)),
            ("unix://run/a.sock", Err(SocketPathError::Relative)),
            ("unix:@abstract", Err(SocketPathError::Relative)),
            ("unix:", Err(SocketPathError::Relative)),
            ("unix:/a\0b", Err(SocketPathError::Control)),
        ] {
            assert_eq!(socket_path(target), Some(expected), "{target}");
        }
        assert_eq!(socket_path("unix.example"), None);
    }
}
