//! Serializes a value together with additional fields, which may be nested at any depth.
//! `FullStatus` uses this to write the status and its extension as one JSON document.
//!
//! The value is serialized directly, without a conversion to a JSON tree. So its fields keep their
//! order, and a large status is not copied. A struct's additional fields follow its own fields.

use serde::ser::{SerializeMap, SerializeSeq, SerializeStruct};
use serde::{Serialize, Serializer};
use serde_json::Value;

/// Serializes like `base`, but adds fields from `extension`. Each struct within `base` gets the
/// fields of the JSON object that is at the same path within `extension`. If the struct and the
/// object have a field of the same name, the struct's value is written.
pub(super) struct Merged<'a, T: ?Sized> {
    pub base: &'a T,
    pub extension: &'a Value,
}

impl<T: Serialize + ?Sized> Serialize for Merged<'_, T> {
    fn serialize<S: Serializer>(&self, inner: S) -> Result<S::Ok, S::Error> {
        match self.extension {
            Value::Null => self.base.serialize(inner),
            extension => self.base.serialize(MergingSerializer { inner, extension }),
        }
    }
}

/// Forwards every call to `inner`. For structs, lists and options it descends into `extension` too.
struct MergingSerializer<'a, S> {
    inner: S,
    extension: &'a Value,
}

/// A list that is being written.
struct MergedList<'a, S> {
    inner: S,
    /// The extensions of the elements that are not written yet, one for each element.
    extensions: std::slice::Iter<'a, Value>,
}

/// A struct that is being written, as a map.
struct MergedStruct<'a, S> {
    inner: S,
    extension: &'a Value,
    /// The names of the struct's own fields that were written so far.
    written_fields: Vec<&'static str>,
}

/// Defines methods of `Serializer` that only call the same method of `inner`.
macro_rules! forward {
    ($($method:ident $(<$value:ident>)? ($($name:ident: $kind:ty),*) -> $output:ident;)*) => {
        $(fn $method $(<$value: Serialize + ?Sized>)? (self, $($name: $kind),*)
            -> Result<S::$output, S::Error>
        {
            self.inner.$method($($name),*)
        })*
    };
}

impl<'a, S: Serializer> Serializer for MergingSerializer<'a, S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeSeq = MergedList<'a, S::SerializeSeq>;
    type SerializeStruct = MergedStruct<'a, S::SerializeMap>;
    type SerializeMap = S::SerializeMap;
    type SerializeTuple = S::SerializeTuple;
    type SerializeTupleStruct = S::SerializeTupleStruct;
    type SerializeTupleVariant = S::SerializeTupleVariant;
    type SerializeStructVariant = S::SerializeStructVariant;

    fn serialize_some<T: Serialize + ?Sized>(self, base: &T) -> Result<S::Ok, S::Error> {
        self.inner.serialize_some(&Merged { base, extension: self.extension })
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self::SerializeSeq, S::Error> {
        let extensions = self.extension.as_array().map_or(&[][..], Vec::as_slice).iter();
        Ok(MergedList { inner: self.inner.serialize_seq(length)?, extensions })
    }

    fn serialize_struct(self, _: &str, fields: usize) -> Result<Self::SerializeStruct, S::Error> {
        let inner = self.inner.serialize_map(None)?;
        let written_fields = Vec::with_capacity(fields);
        Ok(MergedStruct { inner, extension: self.extension, written_fields })
    }

    forward! {
        serialize_bool(value: bool) -> Ok;
        serialize_i8(value: i8) -> Ok;
        serialize_i16(value: i16) -> Ok;
        serialize_i32(value: i32) -> Ok;
        serialize_i64(value: i64) -> Ok;
        serialize_u8(value: u8) -> Ok;
        serialize_u16(value: u16) -> Ok;
        serialize_u32(value: u32) -> Ok;
        serialize_u64(value: u64) -> Ok;
        serialize_f32(value: f32) -> Ok;
        serialize_f64(value: f64) -> Ok;
        serialize_char(value: char) -> Ok;
        serialize_str(value: &str) -> Ok;
        serialize_bytes(value: &[u8]) -> Ok;
        serialize_none() -> Ok;
        serialize_unit() -> Ok;
        serialize_unit_struct(name: &'static str) -> Ok;
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str) -> Ok;
        serialize_newtype_struct<T>(name: &'static str, value: &T) -> Ok;
        serialize_newtype_variant<T>(
            name: &'static str, index: u32, variant: &'static str, value: &T
        ) -> Ok;
        serialize_map(length: Option<usize>) -> SerializeMap;
        serialize_tuple(length: usize) -> SerializeTuple;
        serialize_tuple_struct(name: &'static str, length: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(
            name: &'static str, index: u32, variant: &'static str, length: usize
        ) -> SerializeTupleVariant;
        serialize_struct_variant(
            name: &'static str, index: u32, variant: &'static str, length: usize
        ) -> SerializeStructVariant;
    }
}

impl<S: SerializeSeq> SerializeSeq for MergedList<'_, S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, base: &T) -> Result<(), S::Error> {
        let extension = self.extensions.next().unwrap_or(&Value::Null);
        self.inner.serialize_element(&Merged { base, extension })
    }

    fn end(self) -> Result<S::Ok, S::Error> {
        self.inner.end()
    }
}

impl<S: SerializeMap> SerializeStruct for MergedStruct<'_, S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_field<T>(&mut self, name: &'static str, base: &T) -> Result<(), S::Error>
    where
        T: Serialize + ?Sized,
    {
        self.written_fields.push(name);
        self.inner.serialize_entry(name, &Merged { base, extension: &self.extension[name] })
    }

    fn end(mut self) -> Result<S::Ok, S::Error> {
        for (name, value) in self.extension.as_object().into_iter().flatten() {
            if !self.written_fields.contains(&name.as_str()) {
                self.inner.serialize_entry(name, value)?;
            }
        }
        self.inner.end()
    }
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde_json::json;

    use super::Merged;

    #[derive(Serialize)]
    struct Tree {
        value: u8,
        below: Vec<Option<Tree>>,
    }

    #[test]
    fn further_fields_follow_those_of_the_struct_at_their_place() {
        let leaf = |value| Some(Tree { value, below: Vec::new() });
        let base = &Tree { value: 1, below: vec![leaf(2), None, leaf(3), leaf(4)] };
        let below = json!([{ "value": 9 }, { "lost": 1 }, { "inner": [true] }]);
        let extension = &json!({ "added": null, "below": below });
        let expected = concat!(
            r#"{"value":1,"below":[{"value":2,"below":[]},null,"#,
            r#"{"value":3,"below":[],"inner":[true]},{"value":4,"below":[]}],"added":null}"#
        );
        let text = serde_json::to_string(&Merged { base, extension });
        assert_eq!(text.expect("every key is a text"), expected);
    }
}
