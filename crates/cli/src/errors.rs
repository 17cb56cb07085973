//! Turns errors into the text that commands print.

use rustbalance_config::ConfigError;

/// Formats an error with those of its causes that its message does not quote already.
pub(crate) fn error_text(error: anyhow::Error) -> String {
    let causes = error.chain().map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| {
        if text.contains(&cause) { text } else { format!("{text}: {cause}") }
    })
}

/// Splits an error's text into its lines, one for each mistake.
pub(crate) fn error_lines(error: ConfigError) -> Vec<String> {
    error.to_string().lines().map(str::to_owned).collect()
}
