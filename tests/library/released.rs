//! What the last release shows its users keeps working.

mod examples;
mod surface;
