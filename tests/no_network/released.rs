//! What was released keeps working.

mod surface;
