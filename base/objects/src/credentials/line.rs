//! Takes apart one line of a file of keys: `name=value` or `name: value`, or a shell's command that sets a variable.
//!
//! Nothing is expanded or unescaped. A value that a shell or YAML would change is refused, except after one of the exact names, whose
//! values have always been taken as they stand.

/// A value, or what is wrong with it and how to correct that.
pub(super) type Value = Result<String, &'static str>;

/// The words with which sh, fish, csh and Windows' cmd begin to set a variable.
const COMMANDS: [&str; 7] = ["export", "declare", "set", "setx", "setenv", "-x", "-gx"];
const POWERSHELL: &str = "$env:";
/// Opening and closing quotes. Word processors write the last two.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}'), ('\u{2018}', '\u{2019}')];
const EXPANDED: &str = "has a variable, a command or an escape, and none is expanded: write the key itself, in single quotes";

pub(super) struct Line<'a> {
    pub name: &'a str,
    /// Whether the line is `name=value`, with nothing before the name.
    pub is_plain: bool,
    is_command: bool,
    rest: &'a str,
}

/// Characters without width, which come along when a key is copied from a page.
pub(super) fn is_invisible(c: char) -> bool {
    matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

pub(super) fn is_blank(c: char) -> bool {
    c.is_whitespace() || is_invisible(c)
}

/// `None` if the line sets nothing. The name of a comment keeps its `#`, so it is the name of no key.
pub(super) fn split(line: &str) -> Option<Line<'_>> {
    let whole = line.trim_matches(is_blank);
    let mut text = whole;
    while let Some((word, rest)) = text.split_once(char::is_whitespace)
        && COMMANDS.iter().any(|command| word.eq_ignore_ascii_case(command))
    {
        text = rest.trim_start();
    }
    if let Some((prefix, rest)) = text.split_at_checked(POWERSHELL.len())
        && prefix.eq_ignore_ascii_case(POWERSHELL)
    {
        text = rest;
    }
    let is_command = text.len() < whole.len();
    if is_command {
        // cmd has its quotes around both: `set "name=value"`.
        text = text.strip_prefix('"').and_then(|inner| inner.strip_suffix('"')).unwrap_or(text);
    }
    let (name, rest) = text.split_at(text.find(|c: char| c == '=' || c == ':' || is_command && c.is_whitespace())?);
    let is_plain = !is_command && rest.starts_with('=');
    let rest = rest.trim_start();
    Some(Line { name: name.trim_end(), is_plain, is_command, rest: rest.strip_prefix(['=', ':']).unwrap_or(rest) })
}

impl Line<'_> {
    /// The value without its quotes and its comment.
    pub fn value(&self, is_exact: bool) -> Value {
        let text = self.rest.trim_matches(is_blank);
        if let Some((quote, inner)) = quoted(text) {
            return match quote {
                '"' if is_exact => literal(inner.trim_matches('"')),
                _ if is_exact => Ok(inner.to_owned()),
                _ if inner.contains(quote) => Err(EXPANDED),
                '"' if inner.contains('\\') || self.is_command && inner.contains(['$', '`']) || is_variable(inner) => {
                    Err(EXPANDED)
                }
                _ => Ok(inner.to_owned()),
            };
        }
        let text = without_comment(text);
        if is_exact {
            return literal(text.trim_matches('"'));
        }
        let text = if self.is_command { text.trim_end_matches(';') } else { text };
        if self.is_command && text.contains(['$', '`', '\\']) { Err(EXPANDED) } else { unquoted(text) }
    }
}

/// The opening quote and the text inside, if nothing but a comment follows the closing quote.
fn quoted(text: &str) -> Option<(char, &str)> {
    let (open, close) = QUOTES.into_iter().find(|(open, _)| text.starts_with(*open))?;
    let inner = &text[open.len_utf8()..];
    let ends = |rest: &str| matches!(without_comment(rest), "" | ";" | ",") || open == '"' && rest.starts_with('#');
    let (at, _) = inner.match_indices(close).find(|(at, _)| ends(&inner[at + close.len_utf8()..]))?;
    Some((open, &inner[..at]))
}

/// A comment begins with `#`, `;` or `//` after a space. Inside a word, these are part of the key.
fn without_comment(text: &str) -> &str {
    if text == "#" || text.starts_with("# ") {
        return "";
    }
    let is_comment = |rest: &str| rest.starts_with(['#', ';']) || rest.starts_with("//");
    let space = text.match_indices(char::is_whitespace).find(|(at, space)| is_comment(&text[at + space.len()..]));
    space.map_or(text, |(at, _)| text[..at].trim_end())
}

/// Takes any text but a whole `${NAME}` or `$(command)`.
fn literal(text: &str) -> Value {
    if is_substitution(text) { Err(EXPANDED) } else { Ok(text.to_owned()) }
}

fn is_substitution(text: &str) -> bool {
    [("${", '}'), ("$(", ')'), ("{{", '}')].iter().any(|(open, close)| text.starts_with(open) && text.ends_with(*close))
}

fn is_variable(text: &str) -> bool {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
    is_substitution(text) || text.strip_prefix('$').is_some_and(is_name)
}

/// Takes one word that is sure to mean itself.
pub(super) fn unquoted(text: &str) -> Value {
    if is_variable(text) {
        Err(EXPANDED)
    } else if QUOTES.iter().any(|(open, close)| text.starts_with(*open) || text.ends_with(*close)) {
        Err("has a quote without its partner: put the whole key in quotes, or none of it")
    } else if text.contains(char::is_whitespace) {
        Err("is several words: write one key in each line, in quotes if it has a space")
    } else if matches!(text, "|" | "|-" | ">" | ">-") {
        Err("goes on in the next line: write it in the line of its name")
    } else {
        Ok(text.to_owned())
    }
}
