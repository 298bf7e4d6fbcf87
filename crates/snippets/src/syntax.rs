//! The nginx configuration syntax.

use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

/// A directive with its arguments, without quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directive {
    pub name: String,
    pub arguments: Vec<String>,
    pub block: Option<Vec<Directive>>,
}

impl Directive {
    /// Whether `test` holds for this directive, or for one at any depth in its block.
    pub fn contains(&self, test: fn(&Self) -> bool) -> bool {
        test(self) || self.block.iter().flatten().any(|it| it.contains(test))
    }
}

/// Writes one line that [`directives`] reads as the same directive.
impl fmt::Display for Directive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        for word in &self.arguments {
            let is_special = |letter: char| letter.is_whitespace() || "\"'\\;{}#".contains(letter);
            if word.is_empty() || word.contains(is_special) {
                write!(
                    f,
                    " \"{}\"",
                    word.replace('\\', "\\\\").replace('"', "\\\"")
                )?;
            } else {
                write!(f, " {word}")?;
            }
        }

        let Some(block) = &self.block else {
            return f.write_str(";");
        };
        f.write_str(" {")?;
        for directive in block {
            write!(f, " {directive}")?;
        }
        f.write_str(" }")
    }
}

/// The maximum nesting depth of blocks.
const MAX_DEPTH: usize = 8;

#[derive(Debug, PartialEq, Eq)]
enum SyntaxToken {
    Word(String),
    /// `;`
    End,
    /// `{`
    Open,
    /// `}`
    Close,
}

/// Parses a configuration into a tree of directives. Returns `None` if the text is malformed.
pub fn directives(text: &str) -> Option<Vec<Directive>> {
    let mut letters = text.chars().peekable();
    let mut directives = Vec::new();
    let mut words = Vec::new();
    // The enclosing directives, each with its preceding siblings.
    let mut outer: Vec<(Vec<Directive>, Directive)> = Vec::new();

    while let Some(token) = next_token(&mut letters)? {
        match token {
            SyntaxToken::Word(word) => words.push(word),
            SyntaxToken::End => directives.extend(take_directive(&mut words)),
            // Lua is not nginx syntax, so its block is skipped and only the directive is kept.
            SyntaxToken::Open if starts_lua_block(&words) => {
                skip_lua(&mut letters);
                directives.extend(take_directive(&mut words));
            }
            SyntaxToken::Open if outer.len() < MAX_DEPTH => {
                outer.push((std::mem::take(&mut directives), take_directive(&mut words)?));
            }
            SyntaxToken::Close if words.is_empty() => {
                let (before, mut owner) = outer.pop()?;
                owner.block = Some(std::mem::replace(&mut directives, before));
                directives.push(owner);
            }
            // The block is nested too deeply, or the last directive in it lacks a semicolon.
            SyntaxToken::Open | SyntaxToken::Close => return None,
        }
    }

    (words.is_empty() && outer.is_empty()).then_some(directives)
}

fn starts_lua_block(words: &[String]) -> bool {
    words
        .first()
        .is_some_and(|name| name.ends_with("_by_lua_block"))
}

fn skip_comment(letters: &mut Peekable<Chars<'_>>) {
    while letters.next_if(|letter| *letter != '\n').is_some() {}
}

/// Skips to the end of a Lua block, so that errors can also name the directives after it.
fn skip_lua(letters: &mut Peekable<Chars<'_>>) {
    let mut depth = 1_usize;
    while let Some(letter) = letters.next() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 1 => return,
            '}' => depth -= 1,
            '-' if letters.next_if_eq(&'-').is_some() => skip_comment(letters),
            '"' | '\'' => _ = quoted_word(letters, letter),
            _ => {}
        }
    }
}

/// Splits the arguments of one directive. Returns `None` if the text contains anything else.
pub fn words(text: &str) -> Option<Vec<String>> {
    let mut letters = text.chars().peekable();
    let mut words = Vec::new();
    while let Some(token) = next_token(&mut letters)? {
        let SyntaxToken::Word(word) = token else {
            return None;
        };
        words.push(word);
    }
    Some(words)
}

/// Returns the words of each directive at any depth, even if the text is malformed.
pub(super) fn lenient_directives(text: &str) -> Vec<Vec<String>> {
    let split = |text: &str| {
        let mut letters = text.chars().peekable();
        let mut all = vec![Vec::new()];
        while let Some(token) = next_token(&mut letters)? {
            match token {
                SyntaxToken::Word(word) => all.last_mut()?.push(word),
                SyntaxToken::End | SyntaxToken::Open | SyntaxToken::Close => all.push(Vec::new()),
            }
        }
        Some(all)
    };

    // Only a stray quote or a final backslash stops the tokenizer.
    let without_quotes = || split(&text.replace(['"', '\'', '\\'], " "));
    split(text).or_else(without_quotes).unwrap_or_default()
}

/// Returns the next token, `Some(None)` at the end of the text, or `None` on a syntax error.
#[expect(clippy::option_option, reason = "an error without details")]
fn next_token(letters: &mut Peekable<Chars<'_>>) -> Option<Option<SyntaxToken>> {
    while let Some(letter) = letters.next() {
        let token = match letter {
            ';' => SyntaxToken::End,
            '{' => SyntaxToken::Open,
            '}' => SyntaxToken::Close,
            '#' => {
                skip_comment(letters);
                continue;
            }
            letter if letter.is_whitespace() => continue,
            quote @ ('"' | '\'') => SyntaxToken::Word(quoted_word(letters, quote)?),
            first => SyntaxToken::Word(plain_word(letters, first)?),
        };
        return Some(Some(token));
    }
    Some(None)
}

fn quoted_word(letters: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut word = String::new();
    loop {
        match letters.next()? {
            '\\' => unescape(&mut word, letters.next()?),
            letter if letter == quote => break,
            letter => word.push(letter),
        }
    }

    // After a quoted word, nginx requires whitespace, the end of the directive or the closing
    // parenthesis of an `if`.
    let is_over = letters
        .peek()
        .is_none_or(|next| next.is_whitespace() || matches!(next, ';' | '{' | ')'));
    is_over.then_some(word)
}

fn plain_word(letters: &mut Peekable<Chars<'_>>, first: char) -> Option<String> {
    let mut word = String::new();
    let mut next = Some(first);
    while let Some(letter) = next {
        match letter {
            '\\' => unescape(&mut word, letters.next()?),
            // `${name}` is a variable, not a block.
            '$' if letters.next_if_eq(&'{').is_some() => word.push_str("${"),
            letter => word.push(letter),
        }
        next = letters.next_if(|next| !next.is_whitespace() && !matches!(next, ';' | '{'));
    }
    Some(word)
}

/// Appends an escaped character. Only quotes, backslashes and some control characters can be
/// escaped; before any other character, the backslash is part of the word.
fn unescape(word: &mut String, escaped: char) {
    match escaped {
        '"' | '\'' | '\\' => word.push(escaped),
        't' => word.push('\t'),
        'r' => word.push('\r'),
        'n' => word.push('\n'),
        _ => word.extend(['\\', escaped]),
    }
}

fn take_directive(words: &mut Vec<String>) -> Option<Directive> {
    let mut words = std::mem::take(words).into_iter();
    Some(Directive {
        name: words.next()?,
        arguments: words.collect(),
        block: None,
    })
}
