//! Decides whether the name of an imported directory may become a service's name.
//! Service names appear in the log, and directories are often named after their onion address.

/// So many characters of an onion address identify it among all services.
const ADDRESS_CHARS_MIN: usize = 8;

/// So many letters in a row are seldom a word.
const LETTERS_MIN: usize = 16;

/// Whether `name` may contain a part of an onion address: a run of base32 that is long, or that has
/// a digit before a letter. The address itself may be unknown, since its key need not be readable.
pub(super) fn may_reveal_address(name: &str) -> bool {
    let is_base32 = |c: char| c.is_ascii_alphabetic() || ('2'..='7').contains(&c);
    name.split(|c| !is_base32(c)).any(|run| {
        let has_inner_digit = run.trim_end_matches(char::is_numeric).contains(char::is_numeric);
        run.len() >= if has_inner_digit { ADDRESS_CHARS_MIN } else { LETTERS_MIN }
    })
}

#[cfg(test)]
mod tests {
    use super::may_reveal_address;

    #[test]
    fn parts_of_addresses_are_told_from_words() {
        for name in ["pg6mmjiyjmcrsslvykfw-v3-d", "hs_mmjiyjmcrsslvykf", "PG6MMJIY"] {
            assert!(may_reveal_address(name), "{name}");
        }
        for name in ["hidden_service", "other-hidden-service", "nextcloud2", "i2p"] {
            assert!(!may_reveal_address(name), "{name}");
        }
    }
}
