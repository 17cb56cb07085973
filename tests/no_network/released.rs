//! What was released keeps working.

mod examples;
mod forwards;
mod items;
mod stored;
mod surface;
