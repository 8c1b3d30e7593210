//! The lists of expressions in `order`, `group` and `aggregate`.

use super::super::ExpressionError;
use super::super::formula::Formula;
use super::super::token::Lexeme;
use super::{ParsedExpression, Parser};

impl Parser<'_> {
    /// Parses the whole text as parts with commas between them.
    pub(in crate::query) fn parts<T>(
        &mut self,
        count_max: usize,
        parse: impl Fn(&mut Self) -> Result<T, ExpressionError>,
    ) -> Result<Vec<T>, ExpressionError> {
        let mut parts = vec![parse(self)?];
        while self.accept(",") {
            if parts.len() == count_max {
                return Err(self.error(self.at(), format!("more than {count_max} fields")));
            }
            parts.push(parse(self)?);
        }
        match self.peek() {
            Lexeme::End => Ok(parts),
            _ => Err(self.unexpected("a comma or the end")),
        }
    }

    /// Returns the text from a position up to the next token.
    pub(in crate::query) fn text_since(&self, at: usize) -> String {
        self.text[at..self.at()].trim_end().to_owned()
    }

    pub(in crate::query) fn formula(&mut self) -> Result<Formula, ExpressionError> {
        self.formula_of(Self::condition)
    }

    /// Parses a part of an order after its sign.
    pub(in crate::query) fn sorted_formula(
        &mut self,
        is_descending: bool,
    ) -> Result<Formula, ExpressionError> {
        let formula = self.formula_of(if is_descending { Self::product } else { Self::condition })?;
        match self.peek() {
            Lexeme::End | Lexeme::Symbol(",") => Ok(formula),
            // In `-doc.a + doc.b`, the sign could also belong to the first field.
            _ => Err(self
                .unexpected("a comma or the end, as in order=-doc.position.h,id or order=-(doc.a + doc.b)")),
        }
    }

    fn formula_of(&mut self, parse: fn(&mut Self) -> ParsedExpression) -> Result<Formula, ExpressionError> {
        let at = self.at();
        let (expression, text) = (parse(self)?, self.text_since(at));
        if expression.ignores_document() {
            return Err(self.error(
                at,
                format!("expected a field such as doc.name, or a calculation with one, found {text:?}"),
            ));
        }
        Ok(Formula { expression, text })
    }
}
