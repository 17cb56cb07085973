//! The real binary on a generated directory in its cache. Every relay is a closed port of loopback.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use arti_client::config::dir::NetworkConfig;
use nix::sys::signal::Signal;
use rustbalance_tor::ArtiSettings;
use rustbalance_types::clock;
use support::cpu_time;
use support::directory::{Directory, PROTOCOLS, QUEUE_CELLS, database, folder_of_2019};
use support::program::Place;
use support::running::Process;

/// A place with so many stacks, and with this directory.
fn place(directory: &Directory, stacks: u16) -> Place {
    let place = Place::new();
    directory.cache(&place.path("state"), &directory.microdescs, "");
    place.configure(&format!(
        "state_dir = \"state\"\n[[service]]\nname = \"main\"\n[[service.port]]\nvirtual = 80\n\
         hello = true\n[turbo]\ninstances = {stacks}\nstacks = {stacks}\n{}",
        directory.arti_tables()
    ));
    place
}

/// A guard manager that weighs the directory every second takes a whole core in this build, so no
/// three seconds would be as quiet.
#[test]
fn several_stacks_come_to_rest_on_ten_thousand_relays() {
    let place = place(&Directory::generate(10_000, clock::wall(), PROTOCOLS), 2);
    let process =
        Process::begin(&place, &mut place.command(&["run", "--config", "rustbalance.toml"]));
    let since = Cell::new((clock::now(), Duration::ZERO));
    let rested = rustbalance_lab::wait_until("it rests", 180, || {
        let (began, before) = since.get();
        let has_stacks = place.path("state/arti/state-1").exists();
        if !has_stacks || cpu_time(process.child.id()) - before > Duration::from_millis(150) {
            since.set((clock::now(), cpu_time(process.child.id())));
            return None;
        }
        // It answers, so it is not merely kept waiting.
        (clock::since(began) >= Duration::from_secs(3)).then(|| process.status()).flatten()
    });
    assert!(rested.is_ok(), "{}", process.read("err"));
    assert!(!process.read("err").contains("subprotocols"), "{}", process.read("err"));
}

#[test]
fn a_required_subprotocol_that_is_missing_ends_the_process_and_its_next_start_waits() {
    let protocols = PROTOCOLS.replace("Link=4 ", "Link=4,60 ");
    let place = place(&Directory::generate(100, clock::wall(), &protocols), 1);
    let cause = "requires the subprotocols Link=60";
    let answer = place.rustbalance(&["run", "--config", "rustbalance.toml"]);
    assert!(answer.code == 1 && answer.err.contains(cause), "{answer:?}");
    let doctor = place.rustbalance(&["doctor", "--config", "rustbalance.toml"]);
    assert!(doctor.code == 1 && doctor.out.contains(cause), "{doctor:?}");

    let mut process = Process::start(&place);
    process.wait_for("it warns", |process| process.read("err").find(cause));
    let status = process.status().expect("it waits");
    for text in [&status["network"]["trouble"], &status["serving"]["cause"]] {
        assert!(text.as_str().is_some_and(|text| text.contains(cause)), "{status:#}");
    }
    assert_eq!(status["network"]["failed_total"], 0, "it dials no relay");
    process.signal(Signal::SIGTERM);
    assert!(process.end().success(), "{}", process.read("err"));
}

#[test]
fn a_damaged_cache_is_thrown_away_and_a_whole_one_is_not() {
    type Damage = fn(&mut Vec<u8>);
    let damages: [(Damage, bool); 3] = [
        (|_| {}, false),
        (|bytes| bytes.truncate(bytes.len() / 2), true),
        (|bytes| bytes[..100].fill(b'x'), true),
    ];
    let directory = Directory::generate(100, clock::wall(), PROTOCOLS);
    for (damage, is_thrown_away) in damages {
        let place = place(&directory, 1);
        let file = place.path("state/arti/cache/dir.sqlite3");
        let mut bytes = std::fs::read(&file).expect("the place has a cache");
        damage(&mut bytes);
        std::fs::write(&file, bytes).expect("the place is writable");
        let mut process = Process::start(&place);
        process.wait_for("it goes on", |process| process.status());
        let has_warned = |process: &Process<'_>| process.read("err").contains("fetched again");
        process
            .wait_for("it warns", |process| (has_warned(process) == is_thrown_away).then_some(()));
    }
}

#[test]
fn a_cache_that_arti_cannot_open_or_load_is_thrown_away() {
    type Spoil = fn(&Place);
    fn execute(place: &Place, statement: &str) {
        database(&place.path("state")).execute_batch(statement).expect("these are arti's tables");
    }
    let spoils: [Spoil; 4] = [
        |place| execute(place, "UPDATE TorSchemaMeta SET version = 99, readable_by = 99"),
        |place| execute(place, "DROP TABLE TorSchemaMeta"),
        |place| execute(place, "DROP TABLE Microdescs"),
        |place| execute(place, "UPDATE Microdescs SET contents = CAST(x'ff' AS TEXT)"),
    ];
    let directory = Directory::generate(100, clock::wall(), PROTOCOLS);
    for spoil in spoils {
        let place = place(&directory, 1);
        spoil(&place);
        assert_eq!(place.rustbalance(&["check", "--config", "rustbalance.toml"]).code, 0);
        let mut process = Process::start(&place);
        process.wait_for("it warns", |process| {
            process.read("err").contains("fetched again").then_some(())
        });
        process.wait_for("it asks a relay for the directory", |process| {
            (process.status()?["network"]["failed_total"].as_u64() > Some(0)).then_some(())
        });
        assert!(!place.path("state/arti/cache/dir_blobs/consensus").exists());
    }
}

/// Release 0.6.0 has stored such a consensus as *pending*, and has never removed it.
#[test]
fn a_cache_with_a_forged_consensus_opens_and_loses_it() {
    let directory = Directory::generate(100, clock::wall(), PROTOCOLS);
    let (before, after) = directory.consensus.split_once("valid-until ").expect("it has the line");
    for day in ["2099-12-31", "9999-12-27"] {
        let place = place(&directory, 1);
        let forged = place.path("state/arti/cache/dir_blobs/forged");
        std::fs::copy(forged.with_file_name("consensus"), &forged).expect("the place is writable");
        std::fs::write(&forged, format!("{before}valid-until {day}{}", &after[day.len()..]))
            .expect("the place is writable");
        let database = database(&place.path("state"));
        let rows = format!(
            "INSERT INTO ExtDocs
                 VALUES ('sha3-256-00', datetime(), '{day}', 'con_microdesc', 'forged');
             INSERT INTO Consensuses SELECT valid_after, fresh_until, '{day} 00:00:00.0+00:00',
                 flavor, 1, '00', 'sha3-256-00' FROM Consensuses"
        );
        database.execute_batch(&rows).expect("these are arti's tables");
        let mut process = Process::start(&place);
        process.wait_for("it uses the true consensus", |process| {
            process.status()?["consensus"]["age_s"].as_u64()
        });
        let query =
            "SELECT group_concat(filename), (SELECT count(*) FROM Consensuses) FROM ExtDocs";
        let left: (String, u32) = database.query_row(query, [], |row| row.try_into()).expect("SQL");
        assert_eq!(left, ("consensus".to_owned(), 1));
        assert!(!forged.exists() && !process.read("err").contains("fetched again"));
    }
}

#[test]
fn a_recommended_subprotocol_that_is_missing_is_a_warning() {
    let protocols = PROTOCOLS.replace("Link=4-5 ", "Link=4-5,60 ");
    let place = place(&Directory::generate(100, clock::wall(), &protocols), 1);
    let mut process = Process::start(&place);
    process.wait_for("it warns", |process| {
        process.read("err").contains("recommends the subprotocols Link=60").then_some(())
    });
    let status = process.wait_for("it goes on", |process| process.status());
    assert_eq!(status["network"]["missing_protocols"], "Link=60");
    let assert_warns = |command| {
        let said = place.rustbalance(&[command, "--config", "rustbalance.toml"]);
        assert!(said.out.contains("the subprotocols Link=60"), "{said:?}");
    };
    ["status", "doctor"].into_iter().for_each(assert_warns);
    drop(process);
    assert_warns("doctor");
}

#[test]
fn the_cap_on_cells_in_flight_is_taken_from_the_consensus() {
    let place = place(&Directory::generate(100, clock::wall(), PROTOCOLS), 1);
    let tables = std::fs::read_to_string(place.path("rustbalance.toml")).expect("it was written");
    place.configure(&(tables + "[log]\nlevel = \"rustbalance_tor::directory=debug\"\n"));
    let taken = format!("outbound_cells: {QUEUE_CELLS}");
    Process::start(&place).wait_for("it reads the limit", |process| {
        process.read("err").contains(&taken).then_some(())
    });
}

/// The network of a process without `[arti]` tables. No socket is opened.
fn default_network() -> NetworkConfig {
    let settings = ArtiSettings::check(&toml::Table::new(), "/nonexistent".as_ref(), None);
    let settings = settings.expect("the defaults are valid");
    settings.config().dir_mgr_config().expect("the defaults are complete").network
}

/// Fails with an arti whose own list of authorities is newer than ours.
#[test]
fn the_default_network_has_sekhmet_for_bastet() {
    let identities = |network: &NetworkConfig| {
        BTreeSet::from_iter(network.authorities().v3idents().iter().map(|key| key.as_hex_upper()))
    };
    let (ours, artis) = (default_network(), NetworkConfig::default());
    let mut expected = identities(&artis);
    assert!(expected.remove("27102BC123E7AF1D4741AE047E160C91ADC76B21"), "bastet");
    assert!(expected.insert("E30CF7B3DFA63FBDC5FC9E46EC75C543AB6D7403".to_owned()), "sekhmet");
    assert_eq!(identities(&ours), expected);
    assert_eq!(ours.authorities().v3idents().len(), 9);
    assert_eq!(ours.fallback_caches(), artis.fallback_caches());
}

/// Five of today's nine keys have signed it, and five are needed.
#[test]
fn the_default_authorities_verify_the_consensus_of_2019() {
    let Some(folder) = folder_of_2019() else { return };
    let directory = Directory::read(&folder);
    let network = default_network();
    let authorities = network.authorities().v3idents();
    assert!(directory.is_signed_by(authorities));
    assert!(!directory.is_signed_by(&[&authorities[..4], &[[0; 20].into(); 5]].concat()));
}
