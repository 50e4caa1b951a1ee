//! Replies as JSON. Lists and sets are arrays, maps are objects, an error is an object with one field.

use serde_json::{Number, Value as Json, json};

use crate::value::Value;

/// Converts a reply to JSON. Bytes that are not UTF-8 become replacement characters.
pub fn to_json(value: &Value) -> Json {
    match value {
        Value::Array(elements) | Value::Push(elements) | Value::Set(elements) => {
            elements.iter().map(to_json).collect()
        }
        Value::BigNumber(text) | Value::Simple(text) => Json::String(text.clone()),
        Value::Boolean(value) => Json::Bool(*value),
        Value::Bulk(_) | Value::Verbatim(_) => Json::String(value.lossy_text().into_owned()),
        // JSON has no infinity.
        Value::Double(digits) => match digits.parse().ok().and_then(Number::from_f64) {
            Some(number) => Json::Number(number),
            None => Json::String(digits.clone()),
        },
        Value::Error(text) => json!({ "error": text }),
        Value::Integer(number) => Json::Number((*number).into()),
        Value::Map(pairs) => {
            Json::Object(pairs.iter().map(|(name, value)| (key(name), to_json(value))).collect())
        }
        Value::Null => Json::Null,
    }
}

/// Converts a map key to a string, as JSON objects require.
fn key(name: &Value) -> String {
    match to_json(name) {
        Json::String(text) => text,
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_json() {
        let list = vec![
            Value::Bulk(b"a\"\xff".to_vec()),
            Value::Integer(-1),
            Value::Null,
            Value::Boolean(true),
            Value::Double("1.5".to_owned()),
            Value::Double("inf".to_owned()),
            Value::Map(vec![(Value::Integer(1), Value::Set(vec![]))]),
            Value::Error("ERR no".to_owned()),
        ];
        let expected =
            "[\"a\\\"\u{fffd}\",-1,null,true,1.5,\"inf\",{\"1\":[]},{\"error\":\"ERR no\"}]";
        assert_eq!(to_json(&Value::Array(list)).to_string(), expected);
    }
}
