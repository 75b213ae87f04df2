//! A value as it is bound, whether its message runs alone or in a batch.

use aftercommit::sql::sqlx::encode::IsNull;
use aftercommit::sql::sqlx::error::BoxDynError;
use aftercommit::sql::sqlx::mysql::{MySql, MySqlConnection, MySqlTypeInfo};
use aftercommit::sql::sqlx::{self, Column as _, Encode, Executor as _, SqlStr, Statement as _, Type};
use aftercommit_mapping::Value;

use super::placeholders::Slot;
use super::{Context, decimal};
use crate::dialect::Prepared;

/// The protocol's types that sqlx does not construct, and which are therefore taken from result columns.
#[derive(Default)]
pub(super) struct Types {
    decimal: Option<MySqlTypeInfo>,
    null: Option<MySqlTypeInfo>,
}

impl Types {
    pub(super) async fn read(db: &mut MySqlConnection) -> Result<Self, sqlx::Error> {
        let described = db.prepare(SqlStr::from_static("SELECT 0.5, NULL")).await?;
        let mut types = described.columns().iter().map(|column| column.type_info().clone());
        Ok(Self { decimal: types.next(), null: types.next() })
    }
}

#[derive(Clone, Copy)]
pub(super) enum Argument<'a> {
    /// Without a type, like the literal. With a NULL text, MariaDB would compute `coalesce(?, price) * 3` as a float.
    Null(&'a Types),
    Text(&'a str),
    /// The server would compute with text as a float.
    Decimal(&'a str, &'a Types),
    Integer(i64),
    Bytes(&'a [u8]),
}

impl<'a> Argument<'a> {
    /// One for each placeholder of the statement.
    pub(super) fn all(
        prepared: &'a Prepared,
        values: &[&'a Value],
        context: &'a Context,
    ) -> Result<Vec<Self>, sqlx::Error> {
        let (plan, mut values) = (&prepared.mysql, values.iter().copied().zip(&prepared.parameters));
        let argument = |slot: &Slot| {
            let Some((value, index)) = (*slot != Slot::RowCount).then(|| values.next()).flatten() else {
                return Ok(Self::Integer(context.row_count));
            };
            if let Some(Some(time)) = context.times.get(*index) {
                return time.text(value, plan.needs_instants).map(Self::Text);
            }
            Ok(match value {
                // The server would silently clamp a longer number. As text, it fits its column or is refused.
                Value::Text(Some(digits)) if *slot == Slot::Decimal && decimal::fits(digits) => {
                    Self::Decimal(digits, &plan.types)
                }
                Value::Text(Some(text)) => Self::Text(text),
                Value::Integer(Some(integer)) => Self::Integer(*integer),
                Value::Boolean(Some(boolean)) => Self::Integer((*boolean).into()),
                Value::Bytes(Some(bytes)) => Self::Bytes(bytes),
                Value::Text(None) | Value::Integer(None) | Value::Boolean(None) | Value::Bytes(None) => {
                    Self::Null(&plan.types)
                }
            })
        };
        plan.slots.iter().map(argument).collect()
    }

    /// In bytes.
    pub(super) const fn size(self) -> usize {
        match self {
            Self::Null(_) => 0,
            Self::Text(text) | Self::Decimal(text, _) => text.len(),
            Self::Integer(_) => size_of::<i64>(),
            Self::Bytes(bytes) => bytes.len(),
        }
    }
}

impl Type<MySql> for Argument<'_> {
    fn type_info() -> MySqlTypeInfo {
        <str as Type<MySql>>::type_info()
    }
}

impl Encode<'_, MySql> for Argument<'_> {
    fn encode_by_ref(&self, buffer: &mut Vec<u8>) -> Result<IsNull, BoxDynError> {
        match *self {
            Self::Null(_) => Ok(IsNull::Yes),
            Self::Text(text) | Self::Decimal(text, _) => Encode::<MySql>::encode(text, buffer),
            Self::Integer(integer) => Encode::<MySql>::encode(integer, buffer),
            Self::Bytes(bytes) => Encode::<MySql>::encode(bytes, buffer),
        }
    }

    fn produces(&self) -> Option<MySqlTypeInfo> {
        match self {
            Self::Null(types) => types.null.clone(),
            Self::Text(_) => None,
            Self::Decimal(_, types) => types.decimal.clone(),
            Self::Integer(_) => Some(<i64 as Type<MySql>>::type_info()),
            Self::Bytes(_) => Some(<[u8] as Type<MySql>>::type_info()),
        }
    }
}
