//! `cjson.decode`. serde_json would not do: Lua's strings need not be UTF-8, and scripts see Redis's error texts.

use mlua::{Error, Lua, Result, Value};

use crate::JSON_DEPTH_MAX;
use crate::budget::ScriptBudget;

pub fn decode(lua: &Lua, budget: &ScriptBudget, text: &[u8]) -> Result<Value> {
    let mut parser = Parser { lua, budget, text, at: 0, token_start: 0 };
    let first = parser.token()?;
    let value = parser.value(first, 0)?;
    match parser.token()? {
        JsonToken::End => Ok(value),
        other => Err(parser.unexpected("the end", &other)),
    }
}

enum JsonToken {
    /// One of `{}[]:,`.
    Punctuation(u8),
    Scalar(Value),
    End,
    Invalid(&'static str),
}

impl JsonToken {
    fn name(&self) -> &'static str {
        match self {
            JsonToken::Punctuation(b'{') => "T_OBJ_BEGIN",
            JsonToken::Punctuation(b'}') => "T_OBJ_END",
            JsonToken::Punctuation(b'[') => "T_ARR_BEGIN",
            JsonToken::Punctuation(b']') => "T_ARR_END",
            JsonToken::Punctuation(b':') => "T_COLON",
            JsonToken::Punctuation(_) => "T_COMMA",
            JsonToken::Scalar(Value::String(_)) => "T_STRING",
            JsonToken::Scalar(Value::Number(_)) => "T_NUMBER",
            JsonToken::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            JsonToken::Scalar(_) => "T_NULL",
            JsonToken::End => "T_END",
            JsonToken::Invalid(reason) => reason,
        }
    }
}

struct Parser<'a> {
    lua: &'a Lua,
    budget: &'a ScriptBudget,
    text: &'a [u8],
    at: usize,
    /// The position that an error names.
    token_start: usize,
}

impl Parser<'_> {
    fn value(&mut self, first: JsonToken, depth: usize) -> Result<Value> {
        match first {
            JsonToken::Scalar(value) => Ok(value),
            JsonToken::Punctuation(b'[' | b'{') if depth == JSON_DEPTH_MAX => Err(Error::runtime(format!(
                "Found too many nested data structures ({}) at character {}",
                depth + 1,
                self.at
            ))),
            JsonToken::Punctuation(b'[') => self.array(depth + 1),
            JsonToken::Punctuation(b'{') => self.object(depth + 1),
            other => Err(self.unexpected("value", &other)),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Value> {
        let table = self.lua.create_table()?;
        let mut next = self.first_element(b']')?;
        let mut length = 0;
        while let Some(token) = next {
            length += 1;
            table.raw_seti(length, self.value(token, depth)?)?;
            next = self.next_element(b']', "comma or array end")?;
        }
        Ok(Value::Table(table))
    }

    fn object(&mut self, depth: usize) -> Result<Value> {
        let table = self.lua.create_table()?;
        let mut next = self.first_element(b'}')?;
        while let Some(token) = next {
            let JsonToken::Scalar(key @ Value::String(_)) = token else {
                return Err(self.unexpected("object key string", &token));
            };
            let first = match self.token()? {
                JsonToken::Punctuation(b':') => self.token()?,
                other => return Err(self.unexpected("colon", &other)),
            };
            table.raw_set(key, self.value(first, depth)?)?;
            next = self.next_element(b'}', "comma or object end")?;
        }
        Ok(Value::Table(table))
    }

    fn first_element(&mut self, closing: u8) -> Result<Option<JsonToken>> {
        Ok(Some(self.token()?)
            .filter(|token| !matches!(token, JsonToken::Punctuation(punctuation) if *punctuation == closing)))
    }

    fn next_element(&mut self, closing: u8, expected: &str) -> Result<Option<JsonToken>> {
        match self.token()? {
            JsonToken::Punctuation(b',') => self.token().map(Some),
            JsonToken::Punctuation(punctuation) if punctuation == closing => Ok(None),
            other => Err(self.unexpected(expected, &other)),
        }
    }

    fn unexpected(&self, expected: &str, found: &JsonToken) -> Error {
        Error::runtime(format!("Expected {expected} but found {} at character {}", found.name(), self.token_start + 1))
    }

    fn token(&mut self) -> Result<JsonToken> {
        let before = self.at;
        self.at += self.text[before..].iter().take_while(|byte| b" \t\r\n".contains(byte)).count();
        self.token_start = self.at;
        let token = match self.text.get(self.at) {
            None => JsonToken::End,
            Some(punctuation @ (b'{' | b'}' | b'[' | b']' | b':' | b',')) => {
                self.at += 1;
                JsonToken::Punctuation(*punctuation)
            }
            Some(b'"') => self.string()?,
            Some(_) => self.word(),
        };
        self.budget.spend_bytes(self.at - before)?;
        Ok(token)
    }

    /// Like Redis, this accepts `+1`, `01`, `inf` and `nan`.
    fn word(&mut self) -> JsonToken {
        let rest = &self.text[self.at..];
        let length = rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
        self.at += length;
        match str::from_utf8(&rest[..length]).expect("the word is ASCII") {
            "true" => JsonToken::Scalar(Value::Boolean(true)),
            "false" => JsonToken::Scalar(Value::Boolean(false)),
            "null" => JsonToken::Scalar(Value::NULL),
            word => match (word.parse(), rest[0]) {
                (Ok(number), first) if first != b'.' => JsonToken::Scalar(Value::Number(number)),
                (_, b'+' | b'-' | b'0'..=b'9') => JsonToken::Invalid("invalid number"),
                _ => JsonToken::Invalid("invalid token"),
            },
        }
    }

    fn string(&mut self) -> Result<JsonToken> {
        let mut bytes = Vec::new();
        self.at += 1;
        let reason = loop {
            let rest = &self.text[self.at..];
            let plain = memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len());
            bytes.extend_from_slice(&rest[..plain]);
            self.at += plain;
            match rest.get(plain) {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(JsonToken::Scalar(Value::String(self.lua.create_string(bytes)?)));
                }
                Some(b'\\') => match unescape(&rest[plain..]) {
                    Ok((character, length)) => {
                        bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                        self.at += length;
                    }
                    Err(reason) => break reason,
                },
                _ => break "unexpected end of string",
            }
        };
        self.token_start = self.at;
        Ok(JsonToken::Invalid(reason))
    }
}

/// The character of the escape that begins `text`, and the escape's length.
fn unescape(text: &[u8]) -> std::result::Result<(char, usize), &'static str> {
    let character = match text.get(1) {
        Some(byte @ (b'"' | b'\\' | b'/')) => char::from(*byte),
        Some(b'b') => '\x08',
        Some(b'f') => '\x0c',
        Some(b'n') => '\n',
        Some(b'r') => '\r',
        Some(b't') => '\t',
        Some(b'u') => {
            let units = text.chunks(6).map_while(code_unit);
            let character = char::decode_utf16(units).next().and_then(|decoded| decoded.ok());
            return character.map(|found| (found, 6 * found.len_utf16())).ok_or("invalid unicode escape code");
        }
        _ => return Err("invalid escape code"),
    };
    Ok((character, 2))
}

fn code_unit(escape: &[u8]) -> Option<u16> {
    let digits = escape.strip_prefix(b"\\u").filter(|digits| digits.len() == 4)?;
    digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
}
