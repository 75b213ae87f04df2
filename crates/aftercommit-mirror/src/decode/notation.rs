//! Restates hstores, geometries and vectors in their database's notation.

use aftercommit_diagnostics::DatabaseKind;
use aftercommit_mapping::json::object::{Object, items, text};

use super::{Context, base64};
use crate::datum::Datum;
use crate::table::Kind;

/// In the most significant byte of an EWKB type.
const HAS_SRID: u8 = 0x20;

pub(super) fn hstore(json: &str) -> Option<String> {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
    let pairs = Object::parse(json).ok()?.members.into_iter().map(|(key, json)| {
        let value = if json == "null" { "NULL".to_owned() } else { quoted(&text(json)?) };
        Some(format!("{}=>{value}", quoted(&key)))
    });
    Some(pairs.collect::<Option<Vec<_>>>()?.join(","))
}

/// A map with integer keys is a list of pairs in JSON, and of records in Avro.
pub(super) fn sparse_vector(value: &Object<'_>) -> Option<String> {
    let entries = items(value.get("vector")?)?.into_iter().map(|entry| match Object::parse(entry) {
        Ok(record) => Some(format!("{}:{}", record.get("key")?, record.get("value")?)),
        Err(_) => Some(items(entry)?.join(":")),
    });
    Some(format!("{{{}}}/{}", entries.collect::<Option<Vec<_>>>()?.join(","), value.get("dimensions")?))
}

impl Context<'_> {
    pub(super) fn vector(&self, json: &str) -> Option<Datum> {
        let items = items(json)?.into_iter();
        if self.column.is_array {
            items.map(|item| item.parse().ok().map(Datum::Double)).collect::<Option<_>>().map(Datum::Array)
        } else if self.column.kind == Kind::Bytes {
            // The storage format of MySQL's and MariaDB's VECTOR.
            let floats = items.map(|item| item.parse().ok().map(f32::to_le_bytes));
            Some(Datum::Bytes(floats.collect::<Option<Vec<_>>>()?.concat()))
        } else {
            Some(Datum::Text(json.to_owned()))
        }
    }

    pub(super) fn geometry(&self, value: &Object<'_>) -> Option<Datum> {
        let wkb = || base64(&value.text("wkb")?);
        let point = |point: &Object<'_>| Some(format!("({},{})", point.text("x")?, point.text("y")?));
        let srid = value.number::<u32>("srid");
        if self.database == DatabaseKind::MySql {
            // Its storage format has the SRID first.
            return Some(Datum::Bytes(
                [&srid.unwrap_or(0).to_le_bytes()[..], &with_srid(wkb()?, None)?].concat(),
            ));
        }
        Some(Datum::Text(match self.column.type_name() {
            "point" => point(value)?,
            "circle" => {
                format!("<{},{}>", point(&Object::parse(value.get("center")?).ok()?)?, value.text("radius")?)
            }
            "line" => format!("{{{},{},{}}}", value.text("a")?, value.text("b")?, value.text("c")?),
            "box" => points(&wkb()?).and_then(|ring| Some(format!("{},{}", ring.first()?, ring.get(2)?)))?,
            // A ring repeats its first point.
            "polygon" => format!("({})", points(&wkb()?)?.split_last()?.1.join(",")),
            "lseg" | "path" => {
                let closed =
                    value.get("extensions").and_then(|json| Object::parse(json).ok()?.text("closed"));
                let points = points(&wkb()?)?.join(",");
                if closed.is_some_and(|it| it == "true") {
                    format!("({points})")
                } else {
                    format!("[{points}]")
                }
            }
            _ if self.column.kind == Kind::Bytes => return with_srid(wkb()?, srid).map(Datum::Bytes),
            _ => hex::encode(with_srid(wkb()?, srid)?),
        }))
    }
}

/// Sets or removes the SRID in PostGIS's extended WKB. Its first byte is 1 if it is little-endian.
fn with_srid(mut wkb: Vec<u8>, srid: Option<u32>) -> Option<Vec<u8>> {
    let is_little = wkb.get(..9)?[0] == 1;
    let flags = &mut wkb[if is_little { 4 } else { 1 }];
    let end = if *flags & HAS_SRID == 0 { 5 } else { 9 };
    *flags = if srid.is_some() { *flags | HAS_SRID } else { *flags & !HAS_SRID };
    wkb.splice(
        5..end,
        srid.into_iter().flat_map(if is_little { u32::to_le_bytes } else { u32::to_be_bytes }),
    );
    Some(wkb)
}

/// The points of a line string, or of a polygon with one ring.
fn points(wkb: &[u8]) -> Option<Vec<String>> {
    let coordinates = match wkb {
        [1, 2, 0, 0, 0, rest @ ..]
        | [0, 0, 0, 0, 2, rest @ ..]
        | [1, 3, 0, 0, 0, 1, 0, 0, 0, rest @ ..]
        | [0, 0, 0, 0, 3, 0, 0, 0, 1, rest @ ..] => rest.get(4..)?.as_chunks::<8>().0,
        _ => return None,
    };
    let float = if wkb[0] == 1 { f64::from_le_bytes } else { f64::from_be_bytes };
    Some(coordinates.as_chunks().0.iter().map(|&[x, y]| format!("({:?},{:?})", float(x), float(y))).collect())
}
