//! Parses the topic config `table.columns`.
//!
//! ```text
//!   columns = column { "," column }
//!   column  = ( word | "`" text "`" ) [ ":" ] type
//!   type    = primitive | "list<" type ">" | "map<string," type ">" | "struct<" columns ">"
//! ```

use std::collections::BTreeSet;

use super::types::{Expansion, Field, Primitive, Type};
use crate::{Result, SchemaError};

const TYPES: &str = "boolean, int, long, float, double, decimal(P,S), date, timestamp, timestamptz, string, binary, \
                     list<TYPE>, map<string,TYPE> or struct<COLUMNS>";
/// How much of the remaining text an error quotes.
const QUOTED_CHARACTERS: usize = 20;

/// Parses a list such as `id long, tags list<string>`.
///
/// # Errors
/// The text is malformed, or repeats a name. The error quotes the place.
pub fn parse_columns(text: &str) -> Result<Vec<Field>> {
    let mut parser = Parser { rest: text.trim(), expansion: Expansion::default() };
    let columns = parser.columns(0)?;
    if parser.rest.is_empty() { Ok(columns) } else { Err(parser.expected("a comma")) }
}

struct Parser<'a> {
    /// It never starts with white space.
    rest: &'a str,
    expansion: Expansion,
}

impl<'a> Parser<'a> {
    fn columns(&mut self, depth: usize) -> Result<Vec<Field>> {
        let (mut fields, mut names) = (Vec::new(), BTreeSet::new());
        loop {
            let name = self.name()?;
            if !names.insert(name.to_lowercase().replace('.', "_")) {
                return Err(SchemaError::new(format!(
                    "the column '{name}' is declared twice; query engines ignore case, and a dot becomes an underscore"
                )));
            }
            self.skip(':');
            fields.push(Field::new(name, self.kind(depth)?));
            if !self.skip(',') {
                return Ok(fields);
            }
        }
    }

    fn name(&mut self) -> Result<&'a str> {
        let quoted = self.rest.strip_prefix('`').and_then(|rest| rest.split_once('`'));
        let name = match quoted {
            Some((name, rest)) => {
                self.rest = rest.trim_start();
                name
            }
            None => self.word(),
        };
        if name.is_empty() { Err(self.expected("the name of a column")) } else { Ok(name) }
    }

    fn kind(&mut self, depth: usize) -> Result<Type> {
        self.expansion.add(depth)?;
        let unknown = self.expected(&format!("a type ({TYPES})"));
        let mut name = self.word().to_lowercase();
        if !matches!(&*name, "list" | "array" | "map" | "struct") {
            if let Some(end) = self.rest.strip_prefix('(').and_then(|_| self.rest.find(')')) {
                name.push_str(self.take(end + 1));
            }
            return Primitive::named(&name).map(Type::from).ok_or(unknown);
        }
        self.require('<')?;
        let kind = match &*name {
            "struct" => Type::Struct(self.columns(depth + 1)?),
            "map" => {
                let no_string = self.expected("string, the type of a JSON object's keys,");
                if self.kind(depth + 1)? != Primitive::String.into() {
                    return Err(no_string);
                }
                self.require(',')?;
                Type::Map(Primitive::String, Box::new(self.kind(depth + 1)?))
            }
            _ => Type::List(Box::new(self.kind(depth + 1)?)),
        };
        self.require('>')?;
        Ok(kind)
    }

    fn word(&mut self) -> &'a str {
        let ends = |character: char| character.is_whitespace() || ",:<>()`'\"".contains(character);
        self.take(self.rest.find(ends).unwrap_or(self.rest.len()))
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest.trim_start();
        taken
    }

    fn skip(&mut self, sign: char) -> bool {
        let is_next = self.rest.starts_with(sign);
        if is_next {
            self.take(sign.len_utf8());
        }
        is_next
    }

    fn require(&mut self, sign: char) -> Result<()> {
        if self.skip(sign) { Ok(()) } else { Err(self.expected(&format!("'{sign}'"))) }
    }

    fn expected(&self, what: &str) -> SchemaError {
        match self.rest.chars().take(QUOTED_CHARACTERS).collect::<String>().as_str() {
            "" => SchemaError::new(format!("expected {what} at the end")),
            place => SchemaError::new(format!("expected {what} at '{place}'")),
        }
    }
}
