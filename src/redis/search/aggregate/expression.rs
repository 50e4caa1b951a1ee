//! The expressions of APPLY and FILTER.
//!
//! A property that a row lacks is null. Arithmetic with null gives null, and null is neither less nor greater than
//! anything.

use super::functions::Function;
use crate::{
    error::{Error, Result, at_most, fault, shown},
    limits::{FIELDS_MAX, NESTING_MAX, QUERY_SIZE_MAX, VALUE_SIZE_MAX},
    text::{closing_quote, unescape, word_size},
    value::{Name, Row, Value, parse_number},
};
use base::meter::Meter;

/// The binary operators, from the loosest to the tightest. All associate to the left.
const LEVELS: [&[&str]; 6] =
    [&["||"], &["&&"], &["==", "!=", "<=", ">=", "<", ">"], &["+", "-"], &["*", "/", "%"], &["^"]];
/// The level of the operand of `!`.
const COMPARISONS: usize = 2;

#[derive(Clone, Debug)]
pub(crate) struct Expression {
    root: Node,
    /// The properties that it reads.
    pub(crate) properties: Vec<Name>,
}

impl Expression {
    pub(crate) fn parse(text: &[u8]) -> Result<Self> {
        at_most(text.len(), QUERY_SIZE_MAX, "bytes in an expression")?;
        let mut parser = Parser { rest: text, size: text.len(), depth: 0, properties: Vec::new() };
        let root = parser.chain(0)?;
        if !parser.rest.is_empty() {
            return Err(parser.error());
        }
        Ok(Self { root, properties: parser.properties })
    }

    pub(crate) fn evaluate(&self, row: &Row, meter: &Meter) -> Result<Value> {
        let size = meter.size();
        let value = self.root.evaluate(row, meter);
        meter.release_to(size);
        value
    }
}

#[derive(Clone, Debug)]
enum Node {
    Call(&'static Function, Vec<Self>),
    /// Operators of one level. A list keeps the tree shallow, however many there are.
    Chain(Box<Self>, Vec<(&'static str, Self)>),
    Constant(Value),
    Not(Box<Self>),
    Property(Name),
}

impl Node {
    /// The memory of the result stays charged to `meter`, unless it is a number.
    fn evaluate(&self, row: &Row, meter: &Meter) -> Result<Value> {
        let (base, evaluate) = (meter.size(), |node: &Self| node.evaluate(row, meter));
        let copy = |value: &Value| {
            meter.allocate(value.size())?;
            meter.spend_on_bytes(value.size())?;
            Ok(value.clone())
        };
        match self {
            Self::Call(function, nodes) => {
                let (mut arguments, mut size) = (Vec::new(), 0);
                for node in nodes {
                    let argument = evaluate(node)?;
                    size += argument.size();
                    at_most(size, VALUE_SIZE_MAX, "bytes in the arguments of a function")?;
                    arguments.push(argument);
                }
                meter.check_size(size * function.growth())?;
                let value = function.call(&arguments);
                // Most functions work on one character at a time.
                meter.spend((size + value.size()) / 4)?;
                meter.release_to(base);
                meter.allocate(value.size())?;
                Ok(value)
            }
            Self::Chain(first, others) => {
                let mut value = evaluate(first)?;
                for (operator, node) in others {
                    value = match *operator {
                        "||" => Value::of_bool(value.is_true() || evaluate(node)?.is_true()),
                        "&&" => Value::of_bool(value.is_true() && evaluate(node)?.is_true()),
                        "+" | "-" | "*" | "/" | "%" | "^" => {
                            calculate(operator, &value, &evaluate(node)?)?
                        }
                        _ => Value::of_bool(compare(operator, &value, &evaluate(node)?)?),
                    };
                    meter.release_to(base);
                    meter.spend(1)?;
                }
                Ok(value)
            }
            Self::Constant(value) => copy(value),
            Self::Not(node) => Ok(Value::of_bool(!evaluate(node)?.is_true())),
            Self::Property(name) => {
                meter.spend(row.search_steps(name))?;
                copy(row.get(name))
            }
        }
    }
}

fn numbers(a: &Value, b: &Value) -> Result<(f64, f64)> {
    a.to_number().zip(b.to_number()).ok_or_else(|| fault!("Could not convert value to a number"))
}

fn calculate(operator: &str, a: &Value, b: &Value) -> Result<Value> {
    if a.is_null() || b.is_null() {
        return Ok(Value::Null);
    }
    let (a, b) = numbers(a, b)?;
    Ok(Value::Number(match operator {
        "+" => a + b,
        "-" => a - b,
        "*" => a * b,
        "/" if b == 0.0 => f64::NAN,
        "/" => a / b,
        "%" => a.trunc() % b.trunc(),
        _ => a.powf(b),
    }))
}

fn compare(operator: &str, a: &Value, b: &Value) -> Result<bool> {
    let is_equality = matches!(operator, "==" | "!=");
    let order = match (a, b) {
        (Value::Null, _) | (_, Value::Null) if !is_equality => None,
        (Value::Number(_), _) | (_, Value::Number(_)) => match numbers(a, b) {
            Ok((a, b)) => a.partial_cmp(&b),
            Err(_) if is_equality => None,
            Err(error) => return Err(error),
        },
        _ => Some(a.cmp(b)),
    };
    let Some(order) = order else { return Ok(operator == "!=") };
    Ok(match operator {
        "==" => order.is_eq(),
        "!=" => order.is_ne(),
        "<=" => order.is_le(),
        ">=" => order.is_ge(),
        "<" => order.is_lt(),
        _ => order.is_gt(),
    })
}

struct Parser<'a> {
    rest: &'a [u8],
    size: usize,
    depth: usize,
    properties: Vec<Name>,
}

impl<'a> Parser<'a> {
    fn chain(&mut self, level: usize) -> Result<Node> {
        let Some(operators) = LEVELS.get(level) else { return self.operand() };
        let first = self.chain(level + 1)?;
        let mut others = Vec::new();
        while let Some(operator) =
            operators.iter().find(|operator| self.rest.starts_with(operator.as_bytes()))
        {
            self.take(operator.len());
            others.push((*operator, self.chain(level + 1)?));
        }
        Ok(if others.is_empty() { first } else { Node::Chain(Box::new(first), others) })
    }

    fn operand(&mut self) -> Result<Node> {
        at_most(self.depth, NESTING_MAX, "levels of nesting in an expression")?;
        self.depth += 1;

        let node = if self.eat(b'(') {
            let node = self.chain(0)?;
            self.expect(b')')?;
            node
        } else if self.eat(b'!') {
            Node::Not(Box::new(self.chain(COMPARISONS)?))
        } else if self.eat(b'-') {
            Node::Chain(Box::new(Node::Constant(Value::Number(0.0))), vec![("-", self.operand()?)])
        } else if self.eat(b'+') {
            self.operand()?
        } else if self.eat(b'@') {
            self.property()?
        } else if let [quote @ (b'"' | b'\''), rest @ ..] = self.rest {
            let size = closing_quote(rest, *quote).ok_or_else(|| self.error())?;

            Node::Constant(Value::Text(unescape(&self.take(size + 2)[1..=size])))
        } else {
            self.constant_or_call()?
        };
        self.depth -= 1;
        self.rest = self.rest.trim_ascii_start();
        Ok(node)
    }

    fn property(&mut self) -> Result<Node> {
        let name = Name::from(unescape(self.word()?));
        if !self.properties.contains(&name) {
            self.properties.push(name.clone());
            at_most(self.properties.len(), FIELDS_MAX, "properties in an expression")?;
        }
        Ok(Node::Property(name))
    }

    fn constant_or_call(&mut self) -> Result<Node> {
        let word = self.word()?;
        if let Some(number) = parse_number(word) {
            return Ok(Node::Constant(Value::Number(number)));
        }
        if word.eq_ignore_ascii_case(b"NULL") {
            return Ok(Node::Constant(Value::Null));
        }
        self.expect(b'(')?;
        let mut arguments = Vec::new();
        while !self.eat(b')') {
            if !arguments.is_empty() {
                self.expect(b',')?;
            }
            arguments.push(self.chain(0)?);
        }
        Ok(Node::Call(Function::find(word, arguments.len())?, arguments))
    }

    fn word(&mut self) -> Result<&'a [u8]> {
        match word_size(self.rest) {
            0 => Err(self.error()),
            size => Ok(self.take(size)),
        }
    }

    fn eat(&mut self, symbol: u8) -> bool {
        self.rest = self.rest.trim_ascii_start();
        let is_next = self.rest.first() == Some(&symbol);
        self.take(is_next.into());
        is_next
    }

    fn expect(&mut self, symbol: u8) -> Result<()> {
        if self.eat(symbol) { Ok(()) } else { Err(self.error()) }
    }

    const fn take(&mut self, size: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(size);
        self.rest = rest;
        taken
    }

    fn error(&self) -> Error {
        fault!("Syntax error at offset {} near '{}'", self.size - self.rest.len(), shown(self.rest))
    }
}
