//! Shortens a script that fails, by leaving out ever smaller runs of its steps.

/// Returns the shortest script that still fails within `replays_max` calls of `fails`, which
/// returns the number of steps after which a script has failed.
pub(super) fn shrink<T: Clone>(
    script: &[T],
    replays_max: usize,
    mut fails: impl FnMut(&[T]) -> Option<usize>,
) -> Vec<T> {
    let mut script = script.to_vec();
    let mut replays = 0;
    let mut run = (script.len() / 3).max(1);
    loop {
        let length_before = script.len();
        let mut start = 0;
        // The last step is the one that fails, so it stays.
        while start + 1 < script.len() && replays < replays_max {
            let end = (start + run).min(script.len() - 1);
            let shorter = [&script[..start], &script[end..]].concat();
            replays += 1;
            match fails(&shorter) {
                Some(steps) => script = shorter[..steps].to_vec(),
                None => start = end,
            }
        }
        if run == 1 && script.len() == length_before {
            return script;
        }
        run = run.div_ceil(2);
    }
}

/// Fails at a 19 that follows a 3 and an 11.
fn fails_after_three_and_eleven(script: &[u32]) -> Option<usize> {
    let end = script.iter().position(|step| *step == 19)?;
    [3, 11].iter().all(|step| script[..end].contains(step)).then_some(end + 1)
}

#[test]
fn only_the_steps_that_a_failure_needs_are_left() {
    let script = Vec::from_iter(0..20);
    assert_eq!(shrink(&script, 100, fails_after_three_and_eleven), [3, 11, 19]);
    assert_eq!(shrink(&script, 100, |_| None), script);
}

#[test]
fn the_replays_are_bounded_and_the_result_still_fails() {
    let mut replays = 0;
    let short = shrink(&Vec::from_iter(0..20), 3, |script| {
        replays += 1;
        fails_after_three_and_eleven(script)
    });
    assert_eq!(replays, 3);
    assert!(short.len() < 20 && fails_after_three_and_eleven(&short).is_some(), "{short:?}");
}
