//! AWS's cron expressions: minutes, hours, day of the month, month, day of the week, and year.
//!
//! croner 5.1 cannot replace this parser: it rejects ranges that wrap around (`20-2`, `NOV-FEB`) and the day `L-2`.

use crate::schedule_expression::{ExpressionError, number};
use jiff::civil::{Date, DateTime};

const SUNDAY: u32 = 1;
const SATURDAY: u32 = 7;

/// The syntax of one field.
struct Field {
    name: &'static str,
    first: u32,
    last: u32,
    /// The names of the values from `first` on.
    value_names: &'static [&'static str],
}

const MINUTES: Field = Field { name: "minutes", first: 0, last: 59, value_names: &[] };
const HOURS: Field = Field { name: "hours", first: 0, last: 23, value_names: &[] };
const DAYS: Field = Field { name: "day-of-month", first: 1, last: 31, value_names: &[] };
const MONTHS: Field = Field {
    name: "month",
    first: 1,
    last: 12,
    value_names: &["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"],
};
const WEEKDAYS: Field = Field {
    name: "day-of-week",
    first: SUNDAY,
    last: SATURDAY,
    value_names: &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"],
};
const YEARS: Field = Field { name: "year", first: 1970, last: 2199, value_names: &[] };

/// A cron expression. Each list of values is sorted.
#[derive(Clone, Debug)]
pub(crate) struct Cron {
    minutes: Vec<u32>,
    hours: Vec<u32>,
    days: Days,
    months: Vec<u32>,
    years: Vec<u32>,
}

#[derive(Clone, Debug)]
enum Days {
    OfMonth(Vec<u32>),
    /// `L` and `L-2`: this many days before the month's last day.
    BeforeLast(u32),
    /// `15W`: the day from Monday to Friday that is nearest to this day, within the month. `None` is `LW`.
    NearestWorkday(Option<u32>),
    OfWeek(Vec<u32>),
    /// `6L`: the month's last day with this day of the week.
    LastWeekday(u32),
    /// `3#2`: the month's second Tuesday.
    NthWeekday {
        weekday: u32,
        nth: u32,
    },
}

impl Cron {
    pub fn parse(text: &str) -> Result<Cron, ExpressionError> {
        let text = text.to_ascii_uppercase();
        let [minutes, hours, days, months, weekdays, years] = text.split_whitespace().collect::<Vec<_>>()[..] else {
            return Err(ExpressionError("use six fields: minutes hours day-of-month month day-of-week year".into()));
        };
        let days = match (days, weekdays) {
            (days, "?") if days != "?" => Days::of_month(days).ok_or_else(|| DAYS.invalid(days))?,
            ("?", weekdays) => Days::of_week(weekdays).ok_or_else(|| WEEKDAYS.invalid(weekdays))?,
            _ => return Err(ExpressionError("use ? for either the day-of-month or the day-of-week".to_owned())),
        };
        let list = |field: &Field, text| field.list(text).ok_or_else(|| field.invalid(text));
        let (minutes, hours) = (list(&MINUTES, minutes)?, list(&HOURS, hours)?);
        Ok(Cron { minutes, hours, days, months: list(&MONTHS, months)?, years: list(&YEARS, years)? })
    }

    /// Returns the matching local times that are later than `after`, in order.
    pub fn times_after(&self, after: DateTime) -> impl Iterator<Item = DateTime> {
        let months = pairs(&self.years, &self.months).map(|(year, month)| (year as i16, month as i8));
        let dates = months
            .skip_while(move |month| *month < (after.year(), after.month()))
            .flat_map(|(year, month)| (1..=31).filter_map(move |day| Date::new(year, month, day).ok()))
            .filter(move |date| *date >= after.date() && self.days.contains(*date));
        dates.flat_map(move |date| {
            let is_past = move |time| date == after.date() && time <= (after.hour(), after.minute());
            let times = pairs(&self.hours, &self.minutes).map(|(hour, minute)| (hour as i8, minute as i8));
            times.skip_while(move |time| is_past(*time)).map(move |(hour, minute)| date.at(hour, minute, 0, 0))
        })
    }
}

fn pairs(outer: &[u32], inner: &[u32]) -> impl Iterator<Item = (u32, u32)> {
    outer.iter().flat_map(move |first| inner.iter().map(move |second| (*first, *second)))
}

impl Days {
    fn of_month(text: &str) -> Option<Days> {
        Some(match (text, text.strip_prefix("L-"), text.strip_suffix('W')) {
            ("L", ..) => Days::BeforeLast(0),
            ("LW", ..) => Days::NearestWorkday(None),
            (_, Some(days), _) => Days::BeforeLast(number(days).filter(|days| *days <= 30)?),
            (_, _, Some(day)) => Days::NearestWorkday(Some(DAYS.value(day)?)),
            _ => Days::OfMonth(DAYS.list(text)?),
        })
    }

    fn of_week(text: &str) -> Option<Days> {
        Some(match (text.strip_suffix('L'), text.split_once('#')) {
            (Some(""), _) => Days::OfWeek(vec![SATURDAY]),
            (Some(weekday), _) => Days::LastWeekday(WEEKDAYS.value(weekday)?),
            (_, Some((weekday, nth))) => {
                let nth = number(nth).filter(|nth| (1..=5).contains(nth))?;
                Days::NthWeekday { weekday: WEEKDAYS.value(weekday)?, nth }
            }
            _ => Days::OfWeek(WEEKDAYS.list(text)?),
        })
    }

    fn contains(&self, date: Date) -> bool {
        let (day, last) = (date.day() as u32, date.days_in_month() as u32);
        let own_weekday = date.weekday().to_sunday_one_offset() as u32;
        match self {
            Days::OfMonth(days) => days.contains(&day),
            Days::BeforeLast(days) => day + days == last,
            Days::NearestWorkday(given) => {
                let given = given.unwrap_or(last);
                let nearest = match (own_weekday + 34 + given - day) % 7 + 1 {
                    SATURDAY if given == 1 => 3,
                    SATURDAY => given - 1,
                    SUNDAY if given == last => given - 2,
                    SUNDAY => given + 1,
                    _ => given,
                };
                given <= last && day == nearest
            }
            Days::OfWeek(weekdays) => weekdays.contains(&own_weekday),
            Days::LastWeekday(weekday) => *weekday == own_weekday && day + 7 > last,
            Days::NthWeekday { weekday, nth } => *weekday == own_weekday && day.div_ceil(7) == *nth,
        }
    }
}

impl Field {
    fn invalid(&self, text: &str) -> ExpressionError {
        let Field { name, first, last, .. } = self;
        ExpressionError(format!("{text} is not valid in the {name} field, whose values are {first} to {last}"))
    }

    fn value(&self, text: &str) -> Option<u32> {
        let named = self.value_names.iter().position(|name| *name == text).map(|index| self.first + index as u32);
        named.or_else(|| number(text)).filter(|value| (self.first..=self.last).contains(value))
    }

    /// Parses a list of values, ranges and steps. A range whose end is below its start wraps around.
    fn list(&self, text: &str) -> Option<Vec<u32>> {
        let (mut values, size) = (Vec::new(), self.last - self.first + 1);
        for part in text.split(',') {
            let (range, step) = match part.split_once('/') {
                Some((range, step)) => (range, Some(number(step).filter(|step| *step > 0)?)),
                None => (part, None),
            };
            let (from, to) = match range.split_once('-') {
                Some((from, to)) => (self.value(from)?, self.value(to)?),
                None if range == "*" => (self.first, self.last),
                None if step.is_some() => (self.value(range)?, self.last),
                None => (self.value(range)?, self.value(range)?),
            };
            let offsets = (0..=(to + size - from) % size).step_by(step.unwrap_or(1) as usize);
            values.extend(offsets.map(|offset| self.first + (from - self.first + offset) % size));
        }
        values.sort_unstable();
        values.dedup();
        Some(values)
    }
}
