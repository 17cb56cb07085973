//! Reads the values of a status.

use serde_json::Value;

/// Values of a known type. Each method panics on another type, and so on a field that is missing.
pub trait Json {
    /// Returns a whole number.
    fn number(&self) -> u64;
    /// Returns a string.
    fn text(&self) -> &str;
    /// Returns the elements of a list.
    fn list(&self) -> &[Value];
    /// Returns the number `field` of each element of a list.
    fn each(&self, field: &str) -> Vec<u64>;
    /// Returns the sum of [`Json::each`].
    fn sum(&self, field: &str) -> u64;
}

impl Json for Value {
    #[track_caller]
    fn number(&self) -> u64 {
        let Some(number) = self.as_u64() else { panic!("{self} is no whole number") };
        number
    }

    #[track_caller]
    fn text(&self) -> &str {
        let Some(text) = self.as_str() else { panic!("{self} is no string") };
        text
    }

    #[track_caller]
    fn list(&self) -> &[Value] {
        let Some(list) = self.as_array() else { panic!("{self} is no list") };
        list
    }

    #[track_caller]
    fn each(&self, field: &str) -> Vec<u64> {
        self.list().iter().map(|element| element[field].number()).collect()
    }

    #[track_caller]
    fn sum(&self, field: &str) -> u64 {
        self.each(field).iter().sum()
    }
}
