//! Parses ProjectionExpression, a comma-separated list of document paths.

use crate::{
    check::check_paths_disjoint,
    error::{ExpressionError, Kind},
    parser::{Parser, parse_whole},
    placeholders::Placeholders,
    plan::projection::Projection,
};

impl Projection {
    /// Parses and checks a ProjectionExpression.
    pub fn parse(text: &str, placeholders: &Placeholders<'_>) -> Result<Projection, ExpressionError> {
        parse_whole(text, Kind::Projection, placeholders, |parser| {
            let paths = parser.comma_separated(Parser::path)?;
            parser.end()?;
            check_paths_disjoint(paths.iter().enumerate())?;
            Ok(Projection::of(paths))
        })
    }
}
