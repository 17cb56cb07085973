//! Documents: one title each, links that resolve, decisions that exist, and no path that
//! exists only on one machine.

use crate::Findings;
use crate::tree::{File, Tree};

/// Beginnings of paths that mean nothing to a reader elsewhere. Written in two parts, so that this
/// file is no finding itself.
const MACHINE_PATHS: &[&str] =
    &[concat!("/wo", "rk/"), concat!("/ro", "ot/"), concat!("shared/", "reference")];

/// The page of decisions, each below a heading `## ADR NNNN: title`.
const DECISIONS: &str = "docs/decisions.md";

/// The links that the last release prints or ships, each with a text of the answer that its reader
/// seeks. Users keep their copies of those files.
const RELEASED_LINKS: &[(&str, &str)] = &[
    ("docs/embedding.md#services-at-run-time", "service add"),
    ("docs/reference/configuration.md", "## `[[service]]`"),
    ("docs/reference/descriptors.md", "descriptor verify"),
    ("docs/reference/rustbalance.example.toml", "[[service]]"),
    ("docs/reference/status.md", "status --json"),
    ("docs/reference/systemd.md", "## Socket activation"),
    ("docs/tasks/cluster.md", "## Setting a node up by hand"),
    ("docs/tasks/containers.md", "## Kubernetes"),
    ("docs/tasks/tuning.md", "rustbalance-tune.service"),
    ("tuning/README.md", "`kind`"),
];

/// The released alerts, each of which links to `docs/monitoring.md#rustbalance<name>`.
const RELEASED_ALERTS: &str = "
    backenddown backendsfull clockskew consensusexpired corehangs coresbusy credentialsend
    descriptorold diskfull down fault guarddiscovery guardrefusescircuits hsdirsmissing
    instancefailed instancesmissing introductionflood introductionsdropped keyalarm keyslocked
    loglineslost manyguards memoryshort needsunlock networktrouble nobackend noclientserved
    nodemissing quorumlost refusesclients rendezvousfail servicedegraded servicenotready";

/// Everything that is wrong with the documents.
pub(crate) fn check(tree: &Tree) -> Findings {
    let mut findings = titles(tree);
    findings.extend(links(tree));
    findings.extend(released_links(tree));
    findings.extend(mentions(tree));
    findings.extend(machine_paths(tree));
    findings.extend(decisions(tree));
    findings
}

/// Exactly one `# title` in each document.
fn titles(tree: &Tree) -> Findings {
    let with = |file: &File| prose(&file.text).filter(|(_, line)| line.starts_with("# ")).count();
    tree.markdown()
        .map(|file| (file, with(file)))
        .filter(|(_, titles)| *titles != 1)
        .map(|(file, titles)| {
            format!("{}: {titles} titles: write one `# title`, `##` below it", file.path)
        })
        .collect()
}

/// Links to files of the repository, and to headings of them.
fn links(tree: &Tree) -> Findings {
    let mut findings = Vec::new();
    for file in tree.markdown() {
        for (line, target) in targets(&file.text) {
            let (path, heading) = target.split_once('#').unwrap_or((&target, ""));
            let outside = target.contains("://") || target.starts_with("mailto:");
            if outside {
                continue;
            }
            let full = match path {
                "" => file.path.clone(),
                _ => join(&file.path, path),
            };
            let place = format!("{}:{line}", file.path);
            if !tree.has(&full) {
                findings.push(format!("{place}: `{target}` does not exist: mend the link"));
            } else if let Some(to) = tree.get(&full).filter(|_| !heading.is_empty())
                && !headings(&to.text).any(|slug| slug == heading)
            {
                findings.push(format!("{place}: {full} has no heading `#{heading}`"));
            }
        }
    }
    findings
}

/// Links of releases that no longer lead to their answer.
fn released_links(tree: &Tree) -> Findings {
    let alerts = RELEASED_ALERTS.split_whitespace();
    let alerts = alerts.map(|name| (format!("docs/monitoring.md#rustbalance{name}"), "## Alerts"));
    let others = RELEASED_LINKS.iter().map(|(link, answer)| ((*link).to_owned(), *answer));
    let mut findings = Vec::new();
    for (link, answer) in alerts.chain(others) {
        let (path, heading) = link.split_once('#').unwrap_or((&link, ""));
        let text = tree.get(path).map_or("", |file| &file.text);
        let has_heading = heading.is_empty() || headings(text).any(|slug| slug == heading);
        if !has_heading || !text.contains(answer) {
            findings.push(format!("{link}: a release links here for `{answer}`: restore it"));
        }
    }
    findings
}

/// Documents that a comment or a sentence names by their path.
fn mentions(tree: &Tree) -> Findings {
    let is_path = |byte: char| byte.is_ascii_alphanumeric() || "_-./:".contains(byte);
    let mut findings = Vec::new();
    // The checkers have examples of documents that do not exist.
    for file in tree.files().filter(|file| !file.path.starts_with("tests/tidy")) {
        for (index, line) in file.text.lines().enumerate() {
            for word in line.split(|byte: char| !is_path(byte)) {
                let word = word.trim_end_matches(['.', ':']);
                let is_document = word.ends_with(".md") && word.contains('/');
                if !is_document || word.contains("://") || word.starts_with('/') {
                    continue;
                }
                if !tree.has(word) && !tree.has(&join(&file.path, word)) {
                    findings.push(format!(
                        "{}:{}: `{word}` does not exist: name a document of this repository",
                        file.path,
                        index + 1
                    ));
                }
            }
        }
    }
    findings
}

/// Paths that exist only on one machine, in any text.
fn machine_paths(tree: &Tree) -> Findings {
    let mut findings = Vec::new();
    for file in tree.files() {
        for path in MACHINE_PATHS {
            for (at, _) in file.text.match_indices(path) {
                findings.push(format!(
                    "{}: `{path}` exists only on one machine: say it without",
                    file.place(at)
                ));
            }
        }
    }
    findings
}

/// Each decision has a number of its own, and each number that a text cites is a decision's.
fn decisions(tree: &Tree) -> Findings {
    let Some(page) = tree.get(DECISIONS) else {
        return vec![format!("{DECISIONS}: write the page of decisions")];
    };
    let number = |text: &str| {
        let digits = text.strip_prefix("ADR ")?.get(..4)?;
        digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.to_owned())
    };
    let (mut findings, mut numbers) = (Vec::new(), Vec::new());
    for (line, heading) in prose(&page.text).filter(|(_, line)| line.starts_with("## ")) {
        match number(&heading["## ".len()..]) {
            None => findings.push(format!("{DECISIONS}:{line}: write `## ADR NNNN: title`")),
            Some(taken) if numbers.contains(&taken) => {
                findings.push(format!("{DECISIONS}:{line}: number {taken} is taken: use the next"));
            }
            Some(new) => numbers.push(new),
        }
    }
    for file in tree.files().filter(|file| !file.path.starts_with("tests/tidy")) {
        for (at, _) in file.text.match_indices("ADR ") {
            if let Some(cited) = number(&file.text[at..]).filter(|one| !numbers.contains(one)) {
                findings.push(format!("{}: {DECISIONS} has no ADR {cited}", file.place(at)));
            }
        }
    }
    findings
}

/// The lines outside of fenced blocks, counted from 1.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut fenced = false;
    text.lines().enumerate().filter_map(move |(index, line)| {
        let is_fence = line.trim_start().starts_with("```");
        fenced ^= is_fence;
        (!fenced && !is_fence).then_some((index + 1, line))
    })
}

/// What the links of a document point to: `](target)` and `src="target"`, with the line.
fn targets(text: &str) -> impl Iterator<Item = (usize, String)> {
    prose(text).flat_map(|(number, line)| {
        let inline = line.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
        let html = ["src=\"", "srcset=\"", "href=\""]
            .into_iter()
            .flat_map(move |open| line.split(open).skip(1).filter_map(|rest| rest.split_once('"')));
        let all = inline.chain(html).map(move |(target, _)| (number, target.trim().to_owned()));
        all.collect::<Vec<_>>()
    })
}

/// The anchors of a document's headings, as forges make them.
fn headings(text: &str) -> impl Iterator<Item = String> {
    prose(text).filter(|(_, line)| line.starts_with('#')).map(|(_, line)| {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let kept = title.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect()
    })
}

/// A path that is relative to the folder of a file, as one from the root.
fn join(file: &str, relative: &str) -> String {
    let mut parts: Vec<&str> = file.split('/').collect();
    parts.pop();
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::{MACHINE_PATHS, decisions, links, machine_paths, mentions, released_links, titles};
    use crate::tree::Tree;

    #[test]
    fn two_titles_or_none_are_found() {
        let tree = Tree::of(&[
            ("a.md", "# A\n```\n# a comment\n```\n## B\n"),
            ("b.md", "# A\n# B\n"),
            ("c.md", "## A\n"),
        ]);
        assert_eq!(titles(&tree).len(), 2);
    }

    #[test]
    fn a_link_to_nothing_is_found() {
        let tree = Tree::of(&[
            ("docs/a.md", "# A\n[b](b.md) [c](../c.md#the-end) <img src=\"p/x.svg\">\n"),
            ("docs/b.md", "# B\n[no](nowhere.md) [no](../c.md#begin) [web](https://x.org/y.md)\n"),
            ("docs/p/x.svg", "<svg/>"),
            ("c.md", "# C\n## The end\n"),
        ]);
        assert_eq!(links(&tree).len(), 2, "{:?}", links(&tree));
    }

    #[test]
    fn a_released_link_without_its_page_heading_or_answer_is_found() {
        let found = |text: &str| released_links(&Tree::of(&[("docs/embedding.md", text)])).len();
        let all = released_links(&Tree::of(&[])).len();
        assert_eq!(found("## Services at run time\nservice add\n"), all - 1);
        assert_eq!(found("## Services at run time\n"), all);
        assert_eq!(found("## Added services\nservice add\n"), all);
    }

    #[test]
    fn a_document_that_is_named_and_does_not_exist_is_found() {
        let tree = Tree::of(&[
            ("docs/a.md", "# A\nSee docs/a.md, `docs/b.md`, and https://x.org/docs/b.md.\n"),
            ("src/a.rs", "//! See `docs/a.md` and docs/c.md.\n"),
        ]);
        assert_eq!(mentions(&tree).len(), 2, "{:?}", mentions(&tree));
    }

    #[test]
    fn a_path_of_one_machine_is_found() {
        for path in MACHINE_PATHS {
            let tree = Tree::of(&[("src/a.rs", &format!("//! See {path}x.\n"))]);
            assert_eq!(machine_paths(&tree).len(), 1, "{path}");
        }
    }

    #[test]
    fn a_decision_without_a_number_of_its_own_or_one_that_is_only_cited_is_found() {
        let tree = Tree::of(&[
            ("docs/decisions.md", "# Decisions\n## ADR 0001: a\n## ADR 0001: b\n## c\n"),
            ("src/a.rs", "//! See ADR 0001 and ADR 0002.\n"),
        ]);
        assert_eq!(decisions(&tree).len(), 3, "{:?}", decisions(&tree));
        assert_eq!(decisions(&Tree::of(&[])).len(), 1);
    }
}
