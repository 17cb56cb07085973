//! The arguments and help text of `rustbalance completions`.

use clap::Args;
use clap_complete::Shell;

/// Arguments of `completions`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance completions bash > /etc/bash_completion.d/rustbalance\n  \
        rustbalance completions zsh > /usr/local/share/zsh/site-functions/_rustbalance\n  \
        rustbalance completions fish > ~/.config/fish/completions/rustbalance.fish")]
pub struct CompletionsArgs {
    /// bash, elvish, fish, powershell or zsh
    #[arg(value_name = "SHELL", hide_possible_values = true)]
    pub shell: Shell,
}
