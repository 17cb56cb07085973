//! Sealed keys: opened with the right passphrase or identity and no other, also by `age`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use age::secrecy::ExposeSecret as _;
use rustbalance_types::clock;
use rustbalance_types::testing::skipped;

use super::private_directory;
use crate::config::Unlock;
use crate::error::SealedError;
use crate::limits::KEY_FILE_BYTES_MAX;
use crate::scrypt_memory::NoRoom;
use crate::sealed::{Opener, Passphrase, SealTo, seal, seal_at_cost};
use crate::unlock::{Found, KeySource, Unlocker, opener};
use crate::{KeyError, MasterKey, ServiceKeys, file};

/// Little work, so that a test takes no second for each passphrase.
const LITTLE: u8 = 4;

fn passphrase(text: &str) -> Passphrase {
    Passphrase::from_bytes(text.as_bytes()).expect("it is a passphrase")
}

fn by_passphrase(contents: &[u8]) -> Vec<u8> {
    seal_at_cost(contents, &SealTo::Passphrase(passphrase("right horse")), LITTLE)
        .expect("it is sealed")
}

fn open(with: &str, sealed: &[u8]) -> Result<Vec<u8>, SealedError> {
    Opener::Passphrase(passphrase(with)).open(sealed).map(|bytes| bytes.to_vec())
}

#[test]
fn a_passphrase_opens_what_it_has_sealed_and_no_other_does() {
    let sealed = by_passphrase(b"secret");
    assert_eq!(open("right horse", &sealed).expect("it is right"), b"secret");
    assert_eq!(open("right horse\n", &sealed).expect("one newline does not count"), b"secret");
    assert_eq!(open("wrong", &sealed), Err(SealedError::Wrong));
    assert!(matches!(Passphrase::from_bytes(b"\n"), Err(SealedError::NoPassphrase)));
    assert!(matches!(Passphrase::from_bytes(&[0xff]), Err(SealedError::NoPassphrase)));
}

/// Ways to give the passphrase `blue d\u{f6}or` that look alike.
const ALIKE: [&str; 9] = [
    "blue d\u{f6}or\r\n",
    "blue d\u{f6}or\n\n",
    "\n blue d\u{f6}or \t\n",
    "\u{feff}blue d\u{f6}or",
    "blue\u{a0}d\u{f6}or",
    "blue\td\u{f6}or",
    "bl\u{ad}ue \u{200b}d\u{f6}or\u{200e}",
    "blue d\u{f6}\u{7f}or\0",
    "blue do\u{308}or",
];

/// A file that is sealed to exactly this text, as `age` and older versions seal it.
fn sealed_to_exactly(text: &str) -> Vec<u8> {
    let mut recipient = age::scrypt::Recipient::new(text.into());
    recipient.set_work_factor(LITTLE);
    age::encrypt(&recipient, b"secret").expect("it is sealed")
}

#[test]
fn what_a_person_cannot_see_is_no_part_of_a_passphrase() {
    let typed = "blue d\u{f6}or";
    for given in ALIKE {
        let sealed = seal_at_cost(b"secret", &SealTo::Passphrase(passphrase(given)), LITTLE);
        let sealed = sealed.expect("it is one line");
        let by_age = age::decrypt(&age::scrypt::Identity::new(typed.into()), &sealed);
        assert_eq!(by_age.ok(), Some(b"secret".into()), "{given:?}");
        assert_eq!(open(given, &sealed_to_exactly(typed)), Ok(b"secret".into()), "{given:?}");
        for other in ["blue  d\u{f6}or", "blued\u{f6}or", "Blue d\u{f6}or", "blue door"] {
            assert_eq!(open(other, &sealed), Err(SealedError::Wrong), "{other:?}");
        }
    }
}

#[test]
fn nothing_is_sealed_to_several_lines_or_to_nothing_visible() {
    let refusal = |given| seal_at_cost(b"", &SealTo::Passphrase(passphrase(given)), LITTLE).err();
    for given in ["blue\ndoor", "blue\rdoor\n", "blue\r\nuser: me\r\n", "blue\u{2028}door"] {
        let error = refusal(given).expect("it is refused").to_string();
        assert!(error.contains("several lines"), "{given:?}: {error}");
    }
    for given in ["\r\n", "  ", "\u{feff}\n"] {
        assert_eq!(refusal(given), Some(SealedError::NoPassphrase), "{given:?}");
    }
}

#[test]
fn sealing_needs_eight_visible_characters_and_opening_takes_fewer() {
    let sealed = |given| seal_at_cost(b"secret", &SealTo::Passphrase(passphrase(given)), LITTLE);
    for short in ["a", "1234567", " 1234567\u{200b}\r\n", "\u{f6}\u{f6}\u{f6}\u{f6}"] {
        let error = sealed(short).expect_err("it is short").to_string();
        assert!(error.contains("fewer than 8 characters"), "{short:?}: {error}");
    }
    sealed("123 5678").expect("it has eight");
    let existing = seal_at_cost(b"secret", &SealTo::ExistingPassphrase(passphrase("a")), LITTLE);
    assert_eq!(open("a", &existing.expect("another key has it")), Ok(b"secret".into()));
    assert_eq!(open(" a\r\n", &sealed_to_exactly("a")), Ok(b"secret".into()));
}

#[test]
fn a_file_that_is_sealed_to_invisible_characters_opens_with_them() {
    for given in ALIKE.into_iter().chain(["blue\ndoor\n", "\r\n", "  "]) {
        let sealed = sealed_to_exactly(given.strip_suffix('\n').unwrap_or(given));
        assert_eq!(open(given, &sealed), Ok(b"secret".into()), "{given:?}");
    }
    assert_eq!(open("blue door", &sealed_to_exactly("blue door\r")), Ok(b"secret".into()));
}

#[test]
fn damage_is_found_wherever_it_is() {
    let sealed = by_passphrase(&[7; 96]);
    for length in 0..sealed.len() {
        open("right horse", &sealed[..length]).expect_err("it is cut off");
    }
    for at in 0..sealed.len() {
        let mut bytes = sealed.clone();
        bytes[at] ^= 1;
        open("right horse", &bytes).expect_err("a bit is wrong");
    }
}

/// Proves that a file cannot have us take gigabytes: 2^21 takes 2 GiB.
#[test]
fn too_much_work_is_refused_before_memory_is_taken() {
    let sealed = by_passphrase(b"secret");
    let text = String::from_utf8_lossy(&sealed).into_owned();
    let line = text.lines().nth(1).expect("the recipient's line");
    let more = format!("{} 21", line.strip_suffix(" 4").expect("2^4"));
    let at = text.find(line).expect("it is there");
    let bytes = [&sealed[..at], more.as_bytes(), &sealed[at + line.len()..]].concat();
    let before = clock::now();
    assert_eq!(open("right horse", &bytes), Err(SealedError::Work(21)));
    // 2^21 takes five seconds on a fast machine.
    assert!(clock::since(before) < Duration::from_secs(1));
}

/// A file for us alone.
fn write(path: &Path, contents: &[u8]) -> PathBuf {
    file::create_new(path, contents).expect("the directory is ours");
    path.to_owned()
}

/// Proves each way to open a sealed key that needs no operator, and what is told where there is
/// none.
#[test]
fn a_sealed_key_is_opened_as_the_configuration_says() {
    let directory = private_directory();
    let at = |name: &str| directory.path().join(name);
    let master = MasterKey::generate();
    let key = write(&at("main.key"), &by_passphrase(&master.to_tor_file_bytes()));
    let source = KeySource::Master(key);
    let right = write(&at("passphrase"), b"right horse\n");
    let wrong = write(&at("wrong"), b"wrong");

    let unlocker = Unlocker::new(Unlock::File(right));
    let Found::Keys(keys) = unlocker.load(&source).expect("it opens") else { panic!("sealed") };
    assert_eq!(keys.onion_address(), master.onion_address());
    // The file that gave the passphrase may be gone by the time of a reload.
    unlocker.follow(&Unlock::Prompt);
    let Found::Keys(again) = unlocker.load(&source).expect("it is known") else { panic!("sealed") };
    assert!(std::sync::Arc::ptr_eq(&keys, &again), "no second copy");

    let refused = |unlocker: Unlocker| {
        let error = unlocker.load(&source).expect_err("it stays closed");
        assert!(error.is_locked(), "{error}");
        error.to_string()
    };
    assert!(refused(Unlocker::new(Unlock::File(wrong))).contains("passphrase is wrong"));
    for nobody in [Unlocker::new(Unlock::Prompt), Unlocker::new(Unlock::Wait)] {
        assert!(matches!(nobody.load(&source), Ok(Found::Sealed(_))), "{nobody:?}");
    }
    let given = Unlocker::new(Unlock::Prompt).with_passphrase(passphrase("right horse"));
    assert!(matches!(given.load(&source), Ok(Found::Keys(_))));
    assert!(matches!(Unlocker::closed().load(&source), Ok(Found::Sealed(_))));
    let typed = Unlocker::new(Unlock::Prompt).with_prompt(|_| Ok(passphrase("wrong")));
    assert!(refused(typed).contains("passphrase is wrong"));
    let error = MasterKey::load(source.path()).expect_err("it is sealed");
    assert!(matches!(error, KeyError::Format { .. }) && error.to_string().contains("sealed"));
}

/// Run a program of `age`, if there is one: what it prints.
fn age(program: &str, arguments: &[&str]) -> Option<Vec<u8>> {
    match Command::new(program).args(arguments).output() {
        Ok(output) => {
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{program} {arguments:?}: {error}");
            Some(output.stdout)
        }
        Err(_) => None,
    }
}

/// Proves that `age` opens ours, and that we open its files, binary and armored.
#[test]
fn age_itself_opens_ours_and_we_open_its() {
    let directory = private_directory();
    let at = |name: &str| directory.path().join(name).display().to_string();
    let identity_file = at("identity");
    if age("age-keygen", &["-o", &identity_file]).is_none() {
        skipped("there is no age");
        return;
    }
    let identity = std::fs::read(&identity_file).expect("it was made");
    let opener = Opener::identities(&identity).expect("age-keygen makes identities");
    let recipient = age("age-keygen", &["-y", &identity_file]).expect("it is there");
    let recipient = String::from_utf8(recipient).expect("ASCII").trim().to_owned();

    let to = SealTo::recipients(std::slice::from_ref(&recipient)).expect("it is a recipient");
    let ours = write(Path::new(&at("ours")), &seal(b"our secret", &to).expect("it is sealed"));
    let ours = ours.display().to_string();
    let opened = age("age", &["-d", "-i", &identity_file, &ours]).expect("it is there");
    assert_eq!(opened, b"our secret");

    let plain = write(Path::new(&at("plain")), b"its secret").display().to_string();
    for form in [&[][..], &["-a"]] {
        let sealed = age("age", &[&["-r", &recipient], form, &[&plain]].concat()).expect("there");
        assert_eq!(**opener.open(&sealed).expect("it is for us"), *b"its secret");
        assert_eq!(open("right horse", &sealed), Err(SealedError::WantsIdentity));
    }
    let other = age("age-keygen", &[]).expect("it is there");
    let other = Opener::from_bytes(&other).expect("it is an identity");
    let sealed = seal(b"our secret", &to).expect("it is sealed");
    assert_eq!(other.open(&sealed).map(|_| ()), Err(SealedError::NotForUs));
}

/// Returns so many post-quantum identities as `age-keygen -pq` writes them, and their recipients.
fn post_quantum_keys(count: usize) -> (Vec<String>, Vec<String>) {
    let generate = |_| {
        let identity = age::pq::Identity::generate();
        let (secret, recipient) = (identity.to_string(), identity.to_public().to_string());
        (format!("# public key: {recipient}\n{}\n", secret.expose_secret()), recipient)
    };
    (0..count).map(generate).unzip()
}

/// Three such recipients, or two such identities, take more than 4 KiB.
#[test]
fn a_key_that_is_sealed_to_post_quantum_recipients_opens_with_their_identities() {
    let directory = private_directory();
    let (identities, recipients) = post_quantum_keys(5);
    let key = MasterKey::generate().to_tor_file_bytes();
    let to = SealTo::recipients(&recipients[..3]).expect("they are recipients");
    let sealed = write(&directory.path().join("key"), &seal(&key, &to).expect("it is sealed"));
    let open_with = |name: &str, identities: &[String]| {
        let file = write(&directory.path().join(name), identities.concat().as_bytes());
        let opener = opener(&Unlock::Identity(file), &sealed).expect("they are identities");
        let (bytes, _) = file::read(&sealed, KEY_FILE_BYTES_MAX).expect("the file is not too long");
        opener.expect("a file is named").open(&bytes).map(|opened| opened.to_vec())
    };
    assert_eq!(open_with("first", &identities[..1]), Ok(key.to_vec()));
    assert_eq!(open_with("third and others", &identities[2..]), Ok(key.to_vec()));
    assert_eq!(open_with("others", &identities[3..]), Err(SealedError::NotForUs));
}

#[test]
fn recipients_of_both_kinds_or_too_many_are_refused() {
    let (_, post_quantum) = post_quantum_keys(1);
    let x25519 = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p".to_owned();
    for (recipients, advice) in [
        (vec![post_quantum[0].clone(), x25519], "give only one kind"),
        (vec![post_quantum[0].clone(); 42], "give fewer recipients"),
    ] {
        let to = SealTo::recipients(&recipients).expect("they are recipients");
        let error = seal(b"secret", &to).expect_err("it is refused").to_string();
        assert!(error.contains(advice), "{error}");
    }
}

/// The master key's scalar and prefix, in tor's form.
fn contents(found: &Found) -> Vec<u8> {
    let Found::Keys(keys) = found else { panic!("it is closed") };
    let ServiceKeys::Master(master) = &**keys else { panic!("it is no master key") };
    master.to_tor_file_bytes().to_vec()
}

/// Proves that the process that takes over needs no passphrase for what is open, and that what is
/// locked is not handed over.
#[test]
fn what_is_open_is_handed_over_and_what_is_locked_is_not() {
    let directory = private_directory();
    let master = MasterKey::generate();
    let sealed = by_passphrase(&master.to_tor_file_bytes());
    let source = KeySource::Master(write(&directory.path().join("main.key"), &sealed));
    let before = Unlocker::new(Unlock::Wait).with_passphrase(passphrase("right horse"));
    assert!(before.hand_over().expect("there is memory").is_none(), "nothing is open yet");
    let found = before.load(&source).expect("the passphrase is right");
    let Found::Keys(keys) = &found else { panic!("it is closed") };
    assert!(before.has_opened(keys));

    let fd = before.hand_over().expect("there is memory").expect("one is open");
    let after = Unlocker::new(Unlock::Wait).with_inherited(fd).expect("it can be read");
    assert_eq!(contents(&after.load(&source).expect("it is open")), contents(&found));
    let closed = Unlocker::new(Unlock::Wait);
    assert!(matches!(closed.load(&source), Ok(Found::Sealed(_))));

    // As the process does: it locks, and drops the keys.
    before.lock();
    drop(found);
    assert!(before.hand_over().expect("there is memory").is_none());
    assert!(matches!(before.load(&source), Ok(Found::Sealed(_))));
    let error = before.unlock(&source, Some(passphrase("wrong"))).expect_err("it is wrong");
    assert!(error.is_locked(), "{error}");
    assert!(matches!(before.load(&source), Ok(Found::Sealed(_))), "it is locked still");
    let opened = before.unlock(&source, Some(passphrase("right horse"))).expect("it is right");
    assert_eq!(contents(&opened), *master.to_tor_file_bytes());
}

#[test]
fn a_file_is_refused_for_its_own_work_factor_and_only_where_scrypt_would_run() {
    let directory = private_directory();
    let plain = directory.path().join("plain.key");
    MasterKey::generate().create_new(&plain).expect("the file is new");
    let sealed = directory.path().join("sealed.key");
    let bytes = by_passphrase(&std::fs::read(&plain).expect("it was written"));
    file::create_new(&sealed, &bytes).expect("the file is new");
    let [plain, sealed] = [plain, sealed].map(KeySource::Master);
    let with_room_below = |log_n_max: u8| {
        Unlocker::new(Unlock::Wait).with_room_check(move |log_n| {
            if log_n < log_n_max { Ok(()) } else { Err(NoRoom::Allocation(1 << 20)) }
        })
    };
    let unlocker = with_room_below(LITTLE);
    assert!(matches!(unlocker.load(&plain), Ok(Found::Keys(_))));
    assert!(matches!(unlocker.load(&sealed), Ok(Found::Sealed(_))));
    let error = unlocker.unlock(&sealed, Some(passphrase("right horse"))).expect_err("no room");
    assert!(error.to_string().contains("needs 1 MiB of free memory"), "{error}");
    let opened = with_room_below(LITTLE + 1).unlock(&sealed, Some(passphrase("right horse")));
    assert!(matches!(opened, Ok(Found::Keys(_))), "{opened:?}");
}
