//! The real binary on a generated directory in its cache. Every relay is a closed port of loopback.

use std::time::Duration;

use kit::{Json as _, Place, Process, Program, assert_has, assert_lacks, clock};
use support::cpu_time;
use test_directory::{Directory, PROTOCOLS, QUEUE_CELLS, database};

use crate::common::{RUN, configured, hello, stop};

/// Returns a place with so many stacks, and with this directory.
fn place(directory: &Directory, stacks: usize) -> Place {
    let config = hello().instances(stacks).with(format!("turbo.stacks = {stacks}"));
    let place = configured(config.text(&directory.arti_tables()));
    directory.cache(&place.path("state"), &directory.microdescs);
    place
}

/// Returns a directory of 100 relays, whose consensus has these lines about subprotocols.
fn small(protocols: &str) -> Directory {
    Directory::generate(100, clock::wall(), protocols)
}

/// A guard manager that weighs the directory every second takes a whole core in this build, so no
/// three seconds would be as quiet.
#[test]
fn several_stacks_come_to_rest_on_ten_thousand_relays() {
    let place = place(&Directory::generate(10_000, clock::wall(), PROTOCOLS), 2);
    let process = Process::of(Program::start(&mut place.command(RUN)), &place);
    let (mut began, mut before) = (clock::now(), Duration::ZERO);
    process.wait_until("the process rests", 180, || {
        let used = cpu_time(process.pid());
        if !place.has("state/arti/state-1") || used - before > Duration::from_millis(150) {
            (began, before) = (clock::now(), used);
        }
        // It answers, so it is not merely kept waiting.
        clock::since(began) >= Duration::from_secs(3) && process.try_status().is_some()
    });
    assert_lacks(&process.log(), &["subprotocols"]);
}

#[test]
fn a_required_subprotocol_that_is_missing_ends_the_process_and_its_next_start_waits() {
    let place = place(&small(&PROTOCOLS.replace("Link=4 ", "Link=4,60 ")), 1);
    let cause = "requires the subprotocols Link=60";
    place.run("run").fails(1, &[cause]);
    let doctor = place.run("doctor");
    assert!(doctor.code == 1 && doctor.out.contains(cause), "{doctor:?}");

    let process = Process::start(&place);
    process.wait_for_log(cause, 90);
    let status = process.status();
    assert_has(status["network"]["trouble"].text(), &[cause]);
    assert_has(status["serving"]["cause"].text(), &[cause]);
    assert_eq!(status["network"]["failed_total"], 0, "it dials no relay");
    stop(&process);
}

#[test]
fn a_damaged_cache_is_thrown_away_and_a_whole_one_is_not() {
    let directory = small(PROTOCOLS);
    for (damage, is_thrown_away) in [
        (":", false),
        ("truncate -s $(($(wc -c < $file) / 2)) $file", true),
        ("head -c 100 /dev/zero | tr '\\0' x | dd of=$file conv=notrunc", true),
    ] {
        let place = place(&directory, 1);
        place.shell(&format!("file=state/arti/cache/dir.sqlite3; {damage}"));
        let process = Process::start(&place);
        process.wait_for("it warns", 90, |_| {
            process.log().contains("fetched again") == is_thrown_away
        });
    }
}

#[test]
fn a_cache_that_arti_cannot_open_or_load_is_thrown_away() {
    let directory = small(PROTOCOLS);
    for statement in [
        "UPDATE TorSchemaMeta SET version = 99, readable_by = 99",
        "DROP TABLE TorSchemaMeta",
        "DROP TABLE Microdescs",
        "UPDATE Microdescs SET contents = CAST(x'ff' AS TEXT)",
    ] {
        let place = place(&directory, 1);
        database(&place.path("state")).execute_batch(statement).expect("these are arti's tables");
        place.run("check").ok();
        let process = Process::start(&place);
        process.wait_for_log("fetched again", 90);
        process.wait_for("it asks a relay for the directory", 90, |status| {
            status["network"]["failed_total"].as_u64() > Some(0)
        });
        assert!(!place.has("state/arti/cache/dir_blobs/consensus"));
    }
}

/// Release 0.6.0 has stored such a consensus as *pending*, and has never removed it.
#[test]
fn a_cache_with_a_forged_consensus_opens_and_loses_it() {
    const FORGED: &str = "state/arti/cache/dir_blobs/forged";
    let directory = small(PROTOCOLS);
    let (before, after) = directory.consensus.split_once("valid-until ").expect("a consensus ends");
    for day in ["2099-12-31", "9999-12-27"] {
        let place = place(&directory, 1);
        place.write_private(FORGED, format!("{before}valid-until {day}{}", &after[day.len()..]));
        let database = database(&place.path("state"));
        let rows = format!(
            "INSERT INTO ExtDocs
                 VALUES ('sha3-256-00', datetime(), '{day}', 'con_microdesc', 'forged');
             INSERT INTO Consensuses SELECT valid_after, fresh_until, '{day} 00:00:00.0+00:00',
                 flavor, 1, '00', 'sha3-256-00' FROM Consensuses"
        );
        database.execute_batch(&rows).expect("these are arti's tables");
        let process = Process::start(&place);
        process.wait_for("the true consensus", 90, |status| status["consensus"]["age_s"].is_u64());
        let query =
            "SELECT group_concat(filename), (SELECT count(*) FROM Consensuses) FROM ExtDocs";
        let left: (String, u32) = database.query_row(query, [], |row| row.try_into()).expect("SQL");
        assert_eq!(left, ("consensus".to_owned(), 1));
        assert!(!place.has(FORGED));
        assert_lacks(&process.log(), &["fetched again"]);
    }
}

#[test]
fn a_recommended_subprotocol_that_is_missing_is_a_warning() {
    let place = place(&small(&PROTOCOLS.replace("Link=4-5 ", "Link=4-5,60 ")), 1);
    let process = Process::start(&place);
    process.wait_for_log("recommends the subprotocols Link=60", 90);
    assert_eq!(process.status()["network"]["missing_protocols"], "Link=60");
    let assert_warns = |command| assert_has(&place.run(command).out, &["the subprotocols Link=60"]);
    ["status", "doctor"].into_iter().for_each(assert_warns);
    drop(process);
    assert_warns("doctor");
}

#[test]
fn the_cap_on_cells_in_flight_is_taken_from_the_consensus() {
    let place = place(&small(PROTOCOLS), 1);
    let mut command = place.command(RUN);
    command.env("RUSTBALANCE_LOG", "rustbalance_tor::directory=debug");
    Process::spawn(&place, &mut command)
        .wait_for_log(&format!("outbound_cells: {QUEUE_CELLS}"), 90);
}
