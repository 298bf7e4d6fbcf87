//! `error_page`, and the named locations that it leads to.

use std::sync::Arc;

use http::StatusCode;

use super::{Findings, Reader};
use crate::error_rules::{ErrorRule, Page, PageStatus};
use crate::header_rules::HeaderRules;
use crate::script::{Reply, RewriteFlag, Statement};
use crate::syntax::Directive;
use crate::{Context, Snippet};

/// Each one runs for every request.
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
        let error = |word: &&str| {
            word.parse()
                .ok()
                .filter(|it: &StatusCode| (300..600).contains(&it.as_u16()))
        };
        let statuses: Box<[_]> = statuses.iter().map(error).collect::<Option<_>>()?;
        (!statuses.is_empty() && self.snippet.error_rules.len() < MAX_RULES).then_some(())?;
        let rule = if target.starts_with('@') {
            ErrorRule {
                statuses,
                status,
                page: Page::Named((*target).into()),
            }
        } else {
            ErrorRule {
                statuses,
                status: PageStatus::OfPage,
                page: Page::Redirect(self.redirect(target, status)?),
            }
        };
        self.snippet.error_rules.push(rule);
        Some(())
    }

    /// Keeps a location that responds by itself. Others are only a fault where `error_page` names them.
    pub(super) fn named_location(&mut self, name: &str, directives: &[Directive]) {
        let mut findings = Findings::default();
        let block = Reader::new(Context::Location, self.context, self.scope, &mut findings)
            .read(directives);
        let headers = HeaderRules {
            response: Vec::new(),
            ..block.headers.clone()
        };
        let rest = Snippet {
            statements: Vec::new(),
            media_type: None,
            is_internal: false,
            headers,
            ..block.clone()
        };
        let responds = match block.statements.last() {
            Some(Statement::Rewrite(rewrite)) => matches!(rewrite.then, RewriteFlag::Redirect(_)),
            last => matches!(last, Some(Statement::Return(_))),
        };
        if responds && rest == Snippet::default() && findings.causes.listed.is_empty() {
            self.findings.left_out.append(&mut findings.left_out);
            self.findings.unassigned.append(&mut findings.unassigned);
            self.snippet.pages.push((name.into(), block.into()));
        }
    }

    fn redirect(&mut self, url: &str, status: PageStatus) -> Option<Arc<Snippet>> {
        let status = match status {
            PageStatus::Fixed(status) if matches!(status.as_u16(), 301 | 303 | 307 | 308) => status,
            _ => StatusCode::FOUND,
        };
        let text = self.text(url).filter(|_| super::statements::is_url(url))?;
        let statements = vec![Statement::Return(Reply {
            status,
            text: Some(text),
        })];
        Some(
            Snippet {
                statements,
                ..Snippet::default()
            }
            .into(),
        )
    }
}
