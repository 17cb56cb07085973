//! What the last release shows its users keeps working, and what any release has stored opens.

mod examples;
mod stored;
mod surface;
