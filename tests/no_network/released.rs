//! What was released keeps working.

mod arguments;
mod examples;
mod exports;
mod forwards;
mod items;
mod stored;
mod surface;
