//! A reply as it goes on the wire (control-spec, section 2.3).

use std::fmt::{Display, Write as _};

use zeroize::Zeroizing;

/// The lines of a reply, each with its CR LF. Wiped when dropped, since a reply may hold a key.
pub(crate) struct ControlReply {
    pub(crate) text: Zeroizing<String>,
    /// Whether the connection is closed after the reply.
    pub(crate) is_last: bool,
}

impl ControlReply {
    /// An empty reply. The text is not reallocated while it stays within `capacity` bytes.
    pub(crate) fn with_capacity(capacity: usize) -> ControlReply {
        ControlReply { text: Zeroizing::new(String::with_capacity(capacity)), is_last: false }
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

    /// Add a line of a successful reply that is not its last.
    pub(crate) fn add(&mut self, text: impl Display) {
        self.push(250, '-', text);
    }

    /// Add `key=value`; several values follow in a line each. No value may begin with a dot.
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
        self
    }

    /// Close the connection after this reply.
    pub(crate) fn and_close(self) -> ControlReply {
        ControlReply { is_last: true, ..self }
    }

    /// Add a line. A text may quote the command or an error, so control characters become spaces.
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
