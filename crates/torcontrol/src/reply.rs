//! Builds the control port's replies in their wire format (control-spec, section 2.3).

use std::fmt::{Display, Write as _};

use zeroize::Zeroizing;

/// The lines of a reply, each with its CR LF. Wiped when dropped, since a reply may hold a key.
pub(crate) struct ControlReply {
    pub(crate) text: Zeroizing<String>,
    /// The code of the last line; `None` until that line is added.
    pub(crate) code: Option<u16>,
    /// Whether the connection is closed after the reply.
    pub(crate) closes_connection: bool,
}

impl ControlReply {
    /// An empty reply. Reserve enough `capacity` for a reply that holds a key: a reallocation would
    /// leave a copy that is not wiped.
    pub(crate) fn with_capacity(capacity: usize) -> ControlReply {
        let text = Zeroizing::new(String::with_capacity(capacity));
        ControlReply { text, code: None, closes_connection: false }
    }

    pub(crate) fn empty() -> ControlReply {
        ControlReply::with_capacity(0)
    }

    pub(crate) fn ok() -> ControlReply {
        ControlReply::line(250, "OK")
    }

    /// A reply of one line.
    pub(crate) fn line(code: u16, text: impl Display) -> ControlReply {
        ControlReply::empty().end(code, text)
    }

    /// A reply with a line for each text; `250 OK` if there is none.
    pub(crate) fn lines(code: u16, texts: &[String]) -> ControlReply {
        let Some((last, others)) = texts.split_last() else { return ControlReply::ok() };
        let mut reply = ControlReply::empty();
        others.iter().for_each(|text| reply.push(code, '-', text));
        reply.end(code, last)
    }

    /// Add a `250-` line, which is any line of a successful reply except the last.
    pub(crate) fn add(&mut self, text: impl Display) {
        self.push(250, '-', text);
    }

    /// Add `key=value`. Several values are written as a data block, one value on each line. No
    /// value may begin with a dot, because dots are not escaped.
    pub(crate) fn add_values(&mut self, key: &str, values: &[String]) {
        if values.len() < 2 {
            return self.add(format_args!("{key}={}", values.concat()));
        }
        self.push(250, '+', format_args!("{key}="));
        self.text.push_str(&values.join("\r\n"));
        self.text.push_str("\r\n.\r\n");
    }

    /// Add the last line.
    pub(crate) fn end(mut self, code: u16, text: impl Display) -> ControlReply {
        self.push(code, ' ', text);
        self.code = Some(code);
        self
    }

    /// Close the connection after this reply.
    pub(crate) fn and_close(self) -> ControlReply {
        ControlReply { closes_connection: true, ..self }
    }

    /// Add a line. `text` may quote the controller's command or an error, so its control characters
    /// are replaced with spaces.
    fn push(&mut self, code: u16, separator: char, text: impl Display) {
        let start = self.text.len();
        write!(self.text, "{code}{separator}{text}").expect("a String takes every text");
        if self.text[start..].contains(char::is_control) {
            let printable = self.text[start..].replace(char::is_control, " ");
            self.text.replace_range(start.., &printable);
        }
        self.text.push_str("\r\n");
    }
}
