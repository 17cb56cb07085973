//! Recipes from the manual, so that a test runs the text that a user copies.

use rustbalance_lab::repository;

/// The first block of code below `heading` in `page`, a path in the repository, with each of
/// `changes` made: from the page's text to the test's.
pub fn recipe(page: &str, heading: &str, changes: &[(&str, &str)]) -> String {
    recipe_in(page, heading, "", changes)
}

/// As [`recipe`], for the first block whose language begins with `language`.
pub fn recipe_in(page: &str, heading: &str, language: &str, changes: &[(&str, &str)]) -> String {
    let text = std::fs::read_to_string(repository().join(page));
    let text = text.expect("the manual has the page");
    let (_, section) =
        text.split_once(&format!("# {heading}\n")).expect("the page has the heading");
    let mut blocks = section.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.starts_with(language));
    let block = block.and_then(|block| block.split_once('\n'));
    let (_language, recipe) = block.expect("a block of code follows the heading");
    changes.iter().fold(recipe.to_owned(), |recipe, (from, to)| {
        assert!(recipe.contains(from), "{page}, {heading}: the recipe has no {from}");
        recipe.replace(from, to)
    })
}
