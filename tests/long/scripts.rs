//! A test that hangs beside others: the harness reports it only after a minute.

#[path = "../support/hanging.rs"]
mod hanging;

use hanging::{Directory, run};

#[test]
fn a_test_that_hangs_beside_others_is_ended_by_its_name() {
    let directory = Directory::new("hanging-beside-others");
    let answer = run(directory.path(), 61, &["--test-threads=2"]);
    let out = &answer.out;
    assert_eq!(answer.code, Some(101), "{out}");
    assert_eq!(answer.child_runs, Some(false), "what it had started is ended with it");
    assert!(out.contains("test b_hangs: no end within 61 s"), "{out}");
    for line in ["test a_passes ... ok", "test c_passes ... ok", "test e_panics - should panic"] {
        assert_eq!(out.matches(line).count(), 1, "{line}: {out}");
    }
    // Once where the others run, which prints nothing before all have ended; and once without them.
    assert_eq!(out.matches("test d_fails ... FAILED").count(), 2, "{out}");
    assert!(out.contains("as it is told"), "{out}");
}
