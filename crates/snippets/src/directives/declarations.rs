//! The variables that a snippet declares. Their scope in nginx is global, so they are collected before it is read.

use regex_syntax::ast::{self, Ast, GroupKind};

use crate::SnippetError;
use crate::syntax::Directive;
use crate::variables::is_reserved;

/// Each use of a variable searches the list of all.
const MAX_VARIABLES: usize = 256;

#[derive(Default)]
pub(crate) struct Declarations {
    pub names: Vec<Box<str>>,
    /// For each name, its value if only one `set` assigns it, outside of `if` and without variables.
    constants: Vec<Option<String>>,
}

impl Declarations {
    pub fn of(directives: &[Directive]) -> Result<Self, SnippetError> {
        let mut all = Self::default();
        all.collect(directives, false)?;
        Ok(all)
    }

    pub fn constant(&self, name: &str) -> Option<&str> {
        self.constants.get(self.position(name)?)?.as_deref()
    }

    /// Returns whether one of the `variables`, which start with `$`, was declared.
    pub fn remove(&mut self, variables: &[String]) -> bool {
        let before = self.names.len();
        for variable in variables {
            if let Some(at) = self.position(variable.trim_start_matches('$')) {
                self.names.remove(at);
                self.constants.remove(at);
            }
        }
        self.names.len() < before
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.names
            .iter()
            .position(|known| known.eq_ignore_ascii_case(name))
    }

    fn collect(
        &mut self,
        directives: &[Directive],
        is_conditional: bool,
    ) -> Result<(), SnippetError> {
        for Directive {
            name,
            arguments,
            block,
        } in directives
        {
            match (&**name, &**arguments) {
                ("set" | "auth_request_set", [variable, value]) => {
                    let is_constant = name == "set" && !is_conditional && !value.contains('$');
                    let variable = variable.strip_prefix('$');
                    variable
                        .map(|it| self.add(it, is_constant.then(|| value.clone())))
                        .transpose()?;
                }
                ("if" | "location", _) => {
                    let pattern = arguments
                        .iter()
                        .skip_while(|word| !word.ends_with(['~', '*']))
                        .nth(1);
                    let pattern = pattern.map_or("", String::as_str);
                    // The bracket of `if` can be part of the word.
                    let groups =
                        [pattern, pattern.strip_suffix(')').unwrap_or_default()].map(named_groups);
                    groups
                        .iter()
                        .flatten()
                        .try_for_each(|(name, _)| self.add(name, None))?;
                }
                _ => {}
            }
            self.collect(block.as_deref().unwrap_or_default(), name == "if")?;
        }
        Ok(())
    }

    fn add(&mut self, name: &str, constant: Option<String>) -> Result<(), SnippetError> {
        match self
            .position(name)
            .and_then(|at| self.constants.get_mut(at))
        {
            Some(known) => {
                *known = known
                    .take()
                    .filter(|known| Some(known) == constant.as_ref())
            }
            None if is_reserved(name) => {}
            None if self.names.len() == MAX_VARIABLES => {
                return Err(SnippetError::Limit {
                    limit: MAX_VARIABLES,
                    what: "variables",
                });
            }
            None => {
                self.names.push(name.into());
                self.constants.push(constant);
            }
        }
        Ok(())
    }
}

/// The names of the groups 1 to 9, with their numbers.
pub(crate) fn named_groups(pattern: &str) -> Vec<(String, u32)> {
    struct Names(Vec<(String, u32)>);
    impl ast::Visitor for Names {
        type Output = Vec<(String, u32)>;
        type Err = ();

        fn finish(self) -> Result<Self::Output, ()> {
            Ok(self.0)
        }

        fn visit_pre(&mut self, node: &Ast) -> Result<(), ()> {
            if let Ast::Group(group) = node
                && let GroupKind::CaptureName { name, .. } = &group.kind
                && name.index <= 9
            {
                self.0.push((name.name.clone(), name.index));
            }
            Ok(())
        }
    }
    let has_names = pattern.contains("(?<") || pattern.contains("(?P<");
    let tree = has_names
        .then(|| ast::parse::Parser::new().parse(pattern).ok())
        .flatten();
    tree.and_then(|tree| ast::visit(&tree, Names(Vec::new())).ok())
        .unwrap_or_default()
}
