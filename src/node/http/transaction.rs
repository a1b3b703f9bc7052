//! `/v1/txn`: reads a transaction from JSON. Pure.
//!
//! Each unknown or repeated field is an error, because the transaction would otherwise run without a condition.

use std::sync::Arc;

use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
use raftkv_api::{Action, Comparison, Condition, Expected, KeyRange, Outcome, Request, Scan, Transaction};
use raftkv_base::Revision;
use raftkv_wire::{LineForm, NumericOperand};
use serde_json::{Map, Value, json};

use super::query::{self, Query};
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::routes::{Handled, ask, respond, unexpected};
use crate::limits::HTTP_JSON_MARKS_MAX;
use raftkv_json::transaction_json;

const NUMBER_AS_BYTES: &str = "'value' compares bytes, so 100 is less than 50; to compare whole numbers, write \"number\": 50; \
    to compare bytes, write \"bytes\": \"50\"";
const TEXT_AS_BYTES: &str = "'value' compares bytes, so 10 is less than 9.5; to compare bytes, write 'bytes' in place of 'value'; \
    only whole numbers of 64 bits can be compared as numbers";

pub fn run(request: &HttpRequest) -> Handled {
    Query::parse(&request.query, &[])?;
    if request.header("if-match").or(request.header("if-none-match")).is_some() {
        return Err(HttpError::bad(
            "a transaction has its conditions in the body; If-Match and If-None-Match need one key",
        ));
    }
    let transaction = Arc::new(Fields::read(parse_json(&request.body)?, transaction)?);
    ask(Request::Transaction(transaction.clone()), move |outcome, _| {
        let Outcome::Transaction(result) = outcome? else { return unexpected() };
        let mut object = transaction_json(&result, LineForm::Block);
        if let Some(unmet) = &result.unmet {
            object["unmet"]["message"] = json!(raftkv_wire::describe_unmet(&transaction, unmet));
        }
        respond(HttpResponse::json(200, &object))
    })
}

fn parse_json(body: &[u8]) -> Result<Value, HttpError> {
    if has_too_many_values(body) {
        return Err(HttpError::bad("the body has too many values for one transaction").with_status(413));
    }
    let parsed = serde_json::from_slice(raftkv_wire::without_mark(body));
    let value = parsed.map_err(|error| HttpError::bad(format!("the body is not JSON in UTF-8: {error}")))?;
    // The parser keeps only the last of two fields with one name.
    match outside_strings(body).filter(|byte| *byte == b':').count() == field_count(&value) {
        true => Ok(value),
        false => Err(HttpError::bad("an object has two fields with the same name")),
    }
}

pub fn has_too_many_values(json: &[u8]) -> bool {
    json.len() > HTTP_JSON_MARKS_MAX
        && outside_strings(json).filter(|byte| b",:[{".contains(byte)).count() > HTTP_JSON_MARKS_MAX
}

fn outside_strings(json: &[u8]) -> impl Iterator<Item = u8> {
    let (mut is_inside, mut is_escaped) = (false, false);
    json.iter().copied().filter(move |byte| {
        is_inside ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        !is_inside
    })
}

fn field_count(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(field_count).sum(),
        Value::Object(fields) => fields.len() + fields.values().map(field_count).sum::<usize>(),
        _ => 0,
    }
}

/// The fields of an object that the parser has not taken yet.
struct Fields(Map<String, Value>);

type FieldsReader<T> = fn(&mut Fields) -> Result<T, HttpError>;

impl Fields {
    fn read<T>(value: Value, read: FieldsReader<T>) -> Result<T, HttpError> {
        let Value::Object(fields) = value else { return Err(HttpError::bad("an object must stand here")) };
        let mut fields = Fields(fields);
        let read = read(&mut fields)?;
        let unknown =
            |name| HttpError::bad(format!("the field '{name:.40}' has no meaning here; see raftkv manual http"));
        fields.0.keys().next().map_or(Ok(read), |name| Err(unknown(name)))
    }

    fn take<T>(
        &mut self,
        name: &str,
        kind: &str,
        convert: impl FnOnce(Value) -> Option<T>,
    ) -> Result<Option<T>, HttpError> {
        self.0
            .remove(name)
            .map(|value| convert(value).ok_or_else(|| HttpError::bad(format!("'{name}' needs {kind}"))))
            .transpose()
    }

    fn text(&mut self, name: &str, kind: &str) -> Result<Option<Bytes>, HttpError> {
        self.take(name, kind, |value| value.as_str().map(|text| text.to_string().into()))
    }

    fn bytes(&mut self, name: &str) -> Result<Option<Bytes>, HttpError> {
        self.take(name, "a string, or an object with the field hex", |value| match value {
            Value::String(text) => Some(text.into()),
            Value::Object(fields) if fields.len() == 1 => {
                HEXLOWER_PERMISSIVE.decode(fields.get("hex")?.as_str()?.as_bytes()).ok().map(Bytes::from)
            }
            _ => None,
        })
    }

    fn number(&mut self, name: &str) -> Result<Option<u64>, HttpError> {
        self.take(name, "a whole number, 0 or more", |value| u64::try_from(value.as_i64()?).ok())
    }

    fn list<T>(&mut self, name: &str, read: FieldsReader<T>) -> Result<Vec<T>, HttpError> {
        let items =
            self.take(name, "a list", |value| if let Value::Array(items) = value { Some(items) } else { None })?;
        let read = |(at, item)| {
            Fields::read(item, read).map_err(|error| HttpError::bad(format!("{name}[{at}]: {}", error.message)))
        };
        items.into_iter().flatten().enumerate().map(read).collect()
    }
}

fn required<T>(field: Option<T>, name: &str) -> Result<T, HttpError> {
    field.ok_or_else(|| HttpError::bad(format!("{name} is missing")))
}

fn transaction(fields: &mut Fields) -> Result<Transaction, HttpError> {
    let mut transaction = Transaction::new();
    transaction.conditions = fields.list("if", condition)?;
    transaction.then = fields.list("then", action)?;
    transaction.otherwise = fields.list("else", action)?;
    Ok(transaction)
}

fn condition(fields: &mut Fields) -> Result<Condition, HttpError> {
    let key = required(fields.bytes("key")?, "'key'")?;
    if let Some(exists) = fields.take("exists", "true or false", |value| value.as_bool())? {
        return Ok(if exists { Condition::exists(key) } else { Condition::absent(key) });
    }
    let signs =
        [("=", Comparison::Equal), ("!=", Comparison::NotEqual), ("<", Comparison::Less), (">", Comparison::Greater)];
    let (_, how) = fields
        .take("is", "=, !=, < or >", |value| signs.into_iter().find(|(sign, _)| value == *sign))?
        .unwrap_or(signs[0]);
    let expected = if let Some(value) = fields.bytes("value")? {
        let expected = Expected::Value(how, value);
        match NumericOperand::find(&expected) {
            Some(NumericOperand::Whole) => return Err(HttpError::bad(NUMBER_AS_BYTES)),
            Some(NumericOperand::Other) => return Err(HttpError::bad(TEXT_AS_BYTES)),
            None => expected,
        }
    } else if let Some(value) = fields.bytes("bytes")? {
        Expected::Value(how, value)
    } else if let Some(number) = fields.take("number", "a whole number of 64 bits", |value| value.as_i64())? {
        Expected::Number(how, number)
    } else if let Some(version) = fields.number("version")? {
        Expected::Version(how, version)
    } else if let Some(revision) = fields.number("created")? {
        Expected::Created(how, Revision(revision))
    } else {
        Expected::Revision(
            how,
            Revision(required(
                fields.number("revision")?,
                "one of exists, value, number, bytes, version, revision and created",
            )?),
        )
    };
    Ok(Condition { key, expected })
}

fn action(fields: &mut Fields) -> Result<Action, HttpError> {
    const VERBS: [&str; 8] = ["put", "get", "delete", "add", "delete_prefix", "list", "scan", "count"];
    let verb = VERBS.into_iter().find(|verb| fields.0.contains_key(*verb));
    let verb =
        verb.ok_or_else(|| HttpError::bad(format!("an operation needs one of the fields {}", VERBS.join(", "))))?;
    let key = required(fields.bytes(verb)?, verb)?;
    Ok(match verb {
        "put" => Action::put_for(
            key,
            required(fields.bytes("value")?, "'value'")?,
            query::lifetime(
                fields.text("ttl", "a string such as \"30s\"")?,
                fields.text("lease", "its id as a string")?,
            )?,
        ),
        "get" => Action::Get { key },
        "delete" => Action::Delete { key },
        "add" => Action::Add {
            key,
            amount: required(fields.take("amount", "a whole number", |value| value.as_i64())?, "'amount'")?,
        },
        "delete_prefix" => Action::DeleteRange(raftkv_wire::prefix_to_delete(&key)?),
        "list" => Action::Scan(Scan::keys(KeyRange::prefix(key)).limit(fields.number("limit")?.unwrap_or(0))),
        "scan" => Action::Scan(Scan::pairs(KeyRange::prefix(key)).limit(fields.number("limit")?.unwrap_or(0))),
        _ => Action::Scan(Scan::count(KeyRange::prefix(key))),
    })
}
