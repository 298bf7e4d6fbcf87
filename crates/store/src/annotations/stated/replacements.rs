//! Values of the annotations that replace text in the redirects and cookies of backends.

use portcullis_snippets::replacements::{Replacement, ResponsePart, Search};
use portcullis_snippets::request_text::RequestText;

use crate::routes::effects::Replacements;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct StatedReplacements {
    /// `Some(None)` is `off`.
    pub redirect_from: Option<Option<Search>>,
    pub redirect_to: Option<RequestText>,
    pub cookies: Replacements,
}

impl StatedReplacements {
    pub fn finish(self) -> Replacements {
        let part = ResponsePart::Redirect;
        let redirect = |from: Option<_>| {
            from.zip(self.redirect_to)
                .map(|(from, to)| Replacement { part, from, to })
        };
        self.cookies
            .into_iter()
            .chain(self.redirect_from.map(|from| (part, redirect(from))))
            .collect()
    }
}
