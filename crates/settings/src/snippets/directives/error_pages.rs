//! `error_page`, and the named locations that it leads to.

use std::sync::Arc;

use http::StatusCode;

use super::Reader;
use crate::snippets::error_rules::{ErrorRule, PageStatus};
use crate::snippets::script::{Reply, Statement};
use crate::snippets::{Context, Snippet};

/// Each one runs for every request, and reads its location again.
const MAX_RULES: usize = 16;

impl Reader<'_> {
    pub(super) fn error_page(&mut self, name: &str, arguments: &[&str]) -> Option<()> {
        let is_allowed = name == "error_page" && self.context != Context::Location;
        let (target, words) = arguments.split_last().filter(|_| is_allowed)?;
        let (status, statuses) = match words.split_last()? {
            (&"=", statuses) => (PageStatus::OfPage, statuses),
            (word, statuses) if word.starts_with('=') => {
                (PageStatus::Fixed(word.get(1..)?.parse().ok()?), statuses)
            }
            _ => (PageStatus::OfError, words),
        };
        let error =
            |word: &&str| word.parse().ok().filter(|it: &StatusCode| (300..600).contains(&it.as_u16()));
        let statuses: Box<[_]> = statuses.iter().map(error).collect::<Option<_>>()?;
        (!statuses.is_empty() && self.snippet.error_rules.len() < MAX_RULES).then_some(())?;
        let rule = if target.starts_with('@') {
            ErrorRule { statuses, status, page: self.named_location(target)? }
        } else {
            ErrorRule { statuses, status: PageStatus::OfPage, page: self.redirect(target, status)? }
        };
        self.snippet.error_rules.push(rule);
        Some(())
    }

    /// `None` unless it responds by itself.
    fn named_location(&mut self, name: &str) -> Option<Arc<Snippet>> {
        let mut all = self.scope.directives.iter();
        let location = all.find(|it| it.name == "location" && it.arguments == [name])?;
        let block = self.block(location.block.as_ref()?, Context::Location, None);
        let rest = Snippet { statements: Vec::new(), media_type: None, ..block.clone() };
        let responds = matches!(block.statements.last(), Some(Statement::Return(_)));
        (responds && rest == Snippet::default()).then(|| block.into())
    }

    fn redirect(&mut self, url: &str, status: PageStatus) -> Option<Arc<Snippet>> {
        let status = match status {
            PageStatus::Fixed(status) if matches!(status.as_u16(), 301 | 303 | 307 | 308) => status,
            _ => StatusCode::FOUND,
        };
        let text = self.text(url).filter(|_| super::statements::is_url(url))?;
        let statements = vec![Statement::Return(Reply { status, text: Some(text) })];
        Some(Snippet { statements, ..Snippet::default() }.into())
    }
}
