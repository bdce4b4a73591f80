//! A cursor that shows buffered writes on top of the rows of a view.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

use bytes::Bytes;

use crate::backend::{Cursor, Error, Row};

/// Buffered writes of one column family. `None` = deleted.
pub type Rows = BTreeMap<Bytes, Option<Bytes>>;

/// Merges `rows` into `base`, a new cursor with these bounds. If any of them is within the bounds, each row of `base` is copied.
pub fn merge<'a>(
    base: Box<dyn Cursor + 'a>,
    rows: impl Borrow<Rows> + 'a,
    lower: &[u8],
    upper: Option<&[u8]>,
) -> Box<dyn Cursor + 'a> {
    if within(rows.borrow(), Included(lower), upper.map_or(Unbounded, Excluded)).next().is_none() {
        return base;
    }
    let (lower, upper) = (lower.to_vec(), upper.map(<[u8]>::to_vec));
    let base = Base { cursor: base, has_row: false, key: Vec::new(), value: Vec::new() };
    Box::new(Merged { base, rows, lower, upper, is_forward: true, at: At::Before, buffered: None })
}

/// Like `BTreeMap::range`, which panics if the bounds are in the wrong order.
fn within<'r>(
    rows: &'r Rows,
    lower: Bound<&[u8]>,
    upper: Bound<&[u8]>,
) -> impl DoubleEndedIterator<Item = (&'r Bytes, &'r Option<Bytes>)> + use<'r> {
    let is_empty = match (lower, upper) {
        (Included(lower), Included(upper)) => lower > upper,
        (Included(lower) | Excluded(lower), Included(upper) | Excluded(upper)) => lower >= upper,
        (Unbounded, _) | (_, Unbounded) => false,
    };
    (!is_empty).then(|| rows.range::<[u8], _>((lower, upper))).into_iter().flatten()
}

/// The view's cursor, with a copy of its current row.
struct Base<'a> {
    cursor: Box<dyn Cursor + 'a>,
    has_row: bool,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl Base<'_> {
    /// Moves in one direction: to the first row at or beyond `key`, or else by one row.
    fn go(&mut self, is_forward: bool, key: Option<&[u8]>) -> Result<(), Error> {
        let row = match (is_forward, key) {
            (true, Some(key)) => self.cursor.seek(key)?,
            (false, Some(key)) => self.cursor.seek_back(key)?,
            (true, None) => self.cursor.next()?,
            (false, None) => self.cursor.back()?,
        };
        self.has_row = row.is_some();
        if let Some(Row { key, value }) = row {
            key.clone_into(&mut self.key);
            value.clone_into(&mut self.value);
        }
        Ok(())
    }

    fn is_at(&self, key: &[u8]) -> bool {
        self.has_row && self.key == key
    }
}

/// Invariant: once the cursor has moved, `base` and `buffered` are each on their first row at or beyond the current one.
struct Merged<'a, R> {
    base: Base<'a>,
    rows: R,
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
    is_forward: bool,
    at: At,
    buffered: Option<(Bytes, Option<Bytes>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum At {
    Before,
    Base,
    Buffered,
    Out,
}

impl<R: Borrow<Rows>> Merged<'_, R> {
    /// Moves to the first buffered row from this bound on.
    fn seek_buffered(&mut self, from: Bound<&[u8]>) {
        let (mut lower, mut upper) = (Included(&self.lower[..]), self.upper.as_deref().map_or(Unbounded, Excluded));
        match from {
            Included(key) | Excluded(key) if self.is_forward && key >= &self.lower[..] => lower = from,
            Included(key) | Excluded(key) if !self.is_forward && self.upper.as_deref().is_none_or(|end| key < end) => {
                upper = from;
            }
            _ => {}
        }
        let mut rows = within(self.rows.borrow(), lower, upper);
        let row = if self.is_forward { rows.next() } else { rows.next_back() };
        self.buffered = row.map(|(key, value)| (key.clone(), value.clone()));
    }

    /// Moves to the first row at or beyond `key`. `None` is the start in this direction, which needs a cursor that has never moved.
    fn start(&mut self, is_forward: bool, key: Option<&[u8]>) -> Result<(), Error> {
        self.is_forward = is_forward;
        self.base.go(is_forward, key)?;
        self.seek_buffered(key.map_or(Unbounded, Included));
        Ok(())
    }

    /// Moves both cursors beyond this key, if they are on it.
    fn skip(&mut self, key: &[u8]) -> Result<(), Error> {
        self.seek_buffered(Excluded(key));
        if self.base.is_at(key) { self.base.go(self.is_forward, None) } else { Ok(()) }
    }

    /// Skips deleted rows, and returns the nearer row of the two cursors.
    fn settle(&mut self) -> Result<Option<Row<'_>>, Error> {
        loop {
            let is_first =
                |key: &[u8]| if self.is_forward { key <= &self.base.key[..] } else { key >= &self.base.key[..] };
            self.at = match self.buffered.as_ref().filter(|(key, _)| !self.base.has_row || is_first(key)) {
                Some((deleted, None)) => {
                    self.skip(&deleted.clone())?;
                    continue;
                }
                Some(_) => At::Buffered,
                None if self.base.has_row => At::Base,
                None => At::Out,
            };
            return Ok(self.row());
        }
    }

    fn row(&self) -> Option<Row<'_>> {
        match (self.at, &self.buffered) {
            (At::Base, _) => Some(Row { key: &self.base.key, value: &self.base.value }),
            (At::Buffered, Some((key, Some(value)))) => Some(Row { key, value }),
            _ => None,
        }
    }

    fn step(&mut self, is_forward: bool) -> Result<Option<Row<'_>>, Error> {
        match self.at {
            At::Before => self.start(is_forward, None)?,
            At::Base if is_forward == self.is_forward => self.base.go(is_forward, None)?,
            _ => {
                let Some(key) = self.row().map(|row| row.key.to_vec()) else { return Ok(None) };
                if is_forward != self.is_forward {
                    self.start(is_forward, Some(&key))?;
                }
                self.skip(&key)?;
            }
        }
        self.settle()
    }
}

impl<R: Borrow<Rows>> Cursor for Merged<'_, R> {
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.start(true, Some(key))?;
        self.settle()
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        self.start(false, Some(key))?;
        self.settle()
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        self.step(true)
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, Error> {
        self.step(false)
    }
}
