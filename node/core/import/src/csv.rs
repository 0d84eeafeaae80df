//! Records in CSV (RFC 4180). Columns that are keys have their keys' types, all others are strings; an empty field is no attribute.

mod fields;

use crate::record::{Fault, Record};
use base64::{Engine, engine::general_purpose::STANDARD};
use fields::Fields;
use stator_item::{Item, KeyType, Number, Value, value::check_name};
use std::collections::{BTreeMap, BTreeSet};

/// How a file of CSV is read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Csv {
    pub delimiter: u8,
    /// `false`: a quote is an ordinary character, and no field contains a delimiter or a line end.
    pub has_quoting: bool,
    /// The columns' names. `None`: the first row of each file has them.
    pub header: Option<Vec<String>>,
    /// Of the keys of the table and its indexes.
    pub types: BTreeMap<String, KeyType>,
}

pub(crate) struct Rows {
    csv: Csv,
    fields: Fields,
}

impl Rows {
    pub(crate) fn new(csv: Csv) -> Rows {
        Rows { fields: Fields::new(csv.delimiter, csv.has_quoting), csv }
    }

    /// Takes bytes off `rest` up to the end of the next row that is no header. `None`: all are taken, and it has not ended.
    pub(crate) fn next(&mut self, rest: &mut &[u8], is_wanted: bool) -> Option<Result<Record, Fault>> {
        loop {
            if let Err(fault) = self.fields.read_row(rest)? {
                return Some(Err(fault));
            }
            match &self.csv.header {
                Some(header) if is_wanted => return Some(self.record(header)),
                Some(_) => return Some(Ok(Record::default())),
                None => match self.header() {
                    Ok(header) => self.csv.header = Some(header),
                    Err(fault) => return Some(Err(fault)),
                },
            }
        }
    }

    /// The last row, if no line end follows it.
    pub(crate) fn last(&mut self, is_wanted: bool) -> Option<Result<Record, Fault>> {
        self.next(&mut b"\n".as_slice(), is_wanted).or_else(|| self.fields.unclosed_quote().map(Err))
    }

    fn header(&self) -> Result<Vec<String>, Fault> {
        let names = self.fields.row().map_err(|_| Fault::malformed("The header is too long, or not in UTF-8"))?;
        let mut seen = BTreeSet::new();
        match names.iter().position(|name| check_name(name).is_err() || !seen.insert(*name)) {
            Some(place) => Err(Fault::malformed(format!("Column {} of the header has no name of its own", place + 1))),
            None => Ok(names.into_iter().map(str::to_owned).collect()),
        }
    }

    fn record(&self, header: &[String]) -> Result<Record, Fault> {
        let row = self.fields.row()?;
        if row.len() != header.len() {
            return Err(Fault::invalid(format!("The row has {} fields, the header {}", row.len(), header.len())));
        }
        let filled = header.iter().zip(row).filter(|(_, field)| !field.is_empty());
        let item: Result<Item, Fault> =
            filled.map(|(name, field)| Ok((name.clone(), self.value(name, field)?))).collect();
        Ok(Record { item: item?, ..Record::default() })
    }

    fn value(&self, name: &str, field: &str) -> Result<Value, Fault> {
        match self.csv.types.get(name) {
            None | Some(KeyType::String) => Ok(Value::String(field.to_owned())),
            Some(KeyType::Number) => Number::parse(field)
                .map(Value::Number)
                .map_err(|error| Fault::invalid(format!("{error}: column {name}"))),
            Some(KeyType::Binary) => match STANDARD.decode(field) {
                Ok(bytes) => Ok(Value::Binary(bytes.into())),
                Err(_) => Err(Fault::invalid(format!("A binary key must be in base64: column {name}"))),
            },
        }
    }
}
