//! Renders the top of the dashboard: the replies to the three questions of [`questions`].

use std::time::SystemTime;

use maud::{Markup, html};
use rustbalance_status::FullStatus;
use rustbalance_status::questions::{self, QuestionReply};

use super::words::{state_label, truncate};

/// Renders the three replies side by side.
pub(super) fn section(status: &FullStatus, now: SystemTime) -> Markup {
    html! {
        div #questions .questions {
            @for reply in &questions::replies(status, now) { (column(reply)) }
        }
        p .legend.quiet {
            "Times are the median and the 99th percentile."
            @if let Some(cluster) = &status.cluster {
                " All figures are those of this node, " (truncate(&cluster.node))
                ", except in the lists of nodes and in the status line."
            }
        }
    }
}

fn column(reply: &QuestionReply) -> Markup {
    html! {
        div {
            h2 { (reply.question) }
            p .headline { (state_label(reply.grade, &reply.headline)) }
            dl {
                @for (label, value) in &reply.facts {
                    div { dt { (truncate(label)) } dd { (truncate(value)) } }
                }
            }
        }
    }
}
