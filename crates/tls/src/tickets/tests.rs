use proptest::prelude::*;

use super::*;

#[test]
fn tickets_are_accepted_for_two_rotations() {
    let tickets = Tickets::new(Duration::from_secs(600)).unwrap();
    let ticket = tickets.encrypt(b"session").unwrap();
    for rotation in 0..3 {
        assert_eq!(
            tickets.decrypt(&ticket).as_deref(),
            Some(&b"session"[..]),
            "after {rotation} rotations"
        );
        tickets.rotate().unwrap();
    }
    assert_eq!(tickets.decrypt(&ticket), None);
}

#[test]
fn the_next_generation_accepts_existing_tickets() {
    let tickets = Tickets::new(Duration::from_secs(600)).unwrap();
    let old = tickets.encrypt(b"old").unwrap();
    tickets.rotate().unwrap();
    let new = tickets.encrypt(b"new").unwrap();

    let successor = Tickets::new(Duration::from_secs(600)).unwrap();
    successor.import_keys(&tickets.export_keys());
    assert_eq!(successor.decrypt(&old).as_deref(), Some(&b"old"[..]));
    assert_eq!(successor.decrypt(&new).as_deref(), Some(&b"new"[..]));
    // The reverse also works, for a client that reaches the old generation again.
    let ticket = successor.encrypt(b"back").unwrap();
    assert_eq!(tickets.decrypt(&ticket).as_deref(), Some(&b"back"[..]));
}

#[test]
fn invalid_keys_are_ignored() {
    let tickets = Tickets::new(Duration::from_secs(600)).unwrap();
    let ticket = tickets.encrypt(b"session").unwrap();
    for keys in ["", "?", "c2hvcnQ="] {
        tickets.import_keys(keys);
        assert_eq!(
            tickets.decrypt(&ticket).as_deref(),
            Some(&b"session"[..]),
            "{keys:?}"
        );
    }
}

#[test]
fn changed_tickets_are_rejected() {
    let tickets = Tickets::new(Duration::from_secs(600)).unwrap();
    let ticket = tickets.encrypt(b"session").unwrap();
    for at in 0..ticket.len() {
        let mut forged = ticket.clone();
        forged[at] ^= 1;
        assert_eq!(tickets.decrypt(&forged), None, "byte {at}");
        assert_eq!(tickets.decrypt(&ticket[..at]), None, "cut at {at}");
    }
}

fn file(seed: u8, length: u8) -> Vec<u8> {
    (0..length).map(|at| at.wrapping_mul(37) ^ seed).collect()
}

fn shared(seeds: &[u8]) -> SharedKeys {
    seeds
        .iter()
        .map(|seed| Arc::new(TicketKey::parse(&file(*seed, 80)).unwrap()))
        .collect()
}

#[test]
fn replicas_with_shared_keys_accept_each_others_tickets() {
    let replicas = [(); 2].map(|()| Tickets::new(Duration::from_secs(600)).unwrap());
    let own = replicas[0].encrypt(b"own").unwrap();
    assert_eq!(
        replicas[1].decrypt(&own),
        None,
        "not before they share anything"
    );
    for replica in &replicas {
        assert!(replica.use_shared_keys(&shared(&[1])));
        assert!(!replica.use_shared_keys(&shared(&[1])), "nothing new");
    }
    let first = replicas[0].encrypt(b"first").unwrap();
    assert_eq!(replicas[1].decrypt(&first).as_deref(), Some(&b"first"[..]));

    // During a rotation, one replica already has the next key.
    assert!(replicas[0].use_shared_keys(&shared(&[2, 1])));
    let second = replicas[0].encrypt(b"second").unwrap();
    assert_eq!(replicas[0].decrypt(&first).as_deref(), Some(&b"first"[..]));
    assert_eq!(replicas[1].decrypt(&second), None, "a full handshake");
    assert!(replicas[1].use_shared_keys(&shared(&[2, 1])));
    assert_eq!(
        replicas[1].decrypt(&second).as_deref(),
        Some(&b"second"[..])
    );
    assert!(replicas[1].use_shared_keys(&shared(&[3, 2])));
    assert_eq!(replicas[1].decrypt(&first), None, "the key is gone");
    assert!(
        !replicas[1].use_shared_keys(&shared(&[])),
        "no keys are no change"
    );
    assert!(replicas[1].decrypt(&second).is_some());
}

#[test]
fn key_files_have_80_or_48_bytes_raw_or_in_base64() {
    for length in [80, 48] {
        let bytes = file(7, length);
        let key = TicketKey::parse(&bytes).unwrap();
        let text = BASE64.encode(&bytes);
        let (one, two) = text.split_at(60);
        for text in [text.clone(), format!("{text}\n"), format!("{one}\n{two}\n")] {
            let same = TicketKey::parse(text.as_bytes()).unwrap();
            assert_eq!(
                (same.name, &*same.secret),
                (key.name, &*key.secret),
                "{text:?}"
            );
        }
        assert!(
            !bytes.windows(4).any(|part| key.name.starts_with(part)),
            "the name contains no part of the file"
        );
        let other = TicketKey::parse(&file(8, length)).unwrap();
        assert!(other.name != key.name && other.secret != key.secret);
        let mut changed = bytes.clone();
        *changed.last_mut().unwrap() ^= 1;
        assert_ne!(TicketKey::parse(&changed).unwrap().name, key.name);
    }
    let error = |bytes: &[u8]| TicketKey::parse(bytes).unwrap_err();
    for length in [0, 16, 47, 49, 64, 79, 81, 250] {
        assert!(
            matches!(error(&file(7, length)), TicketKeyError::Length(_)),
            "{length}"
        );
    }
    assert_eq!(
        error(BASE64.encode(file(7, 32)).as_bytes()),
        TicketKeyError::Length(32)
    );
    assert_eq!(error(&[0; 80]), TicketKeyError::NotRandom);
    assert_eq!(
        error(BASE64.encode([1; 48]).as_bytes()),
        TicketKeyError::NotRandom
    );
}

#[test]
fn debug_output_contains_no_key() {
    let key = TicketKey::parse(&file(7, 80)).unwrap();
    assert_eq!(format!("{key:?}"), "TicketKey { .. }");
    let tickets = Tickets::new(Duration::ZERO).unwrap();
    assert_eq!(format!("{tickets:?}"), "Tickets { .. }");
}

proptest! {
    #[test]
    fn arbitrary_key_files_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = TicketKey::parse(&bytes);
    }

    #[test]
    fn arbitrary_bytes_are_not_accepted_as_ticket(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        prop_assert_eq!(Tickets::new(Duration::ZERO).unwrap().decrypt(&bytes), None);
    }
}

#[test]
fn a_ticket_is_accepted_for_its_lifetime() {
    let tickets = Tickets::new(Duration::from_secs(10)).unwrap();
    let issued = Duration::from_millis(1_800_000_000_900);
    for context in [&b""[..], b"authorities"] {
        let ticket = tickets.seal_at(b"session", context, issued).unwrap();
        let is_accepted = |now| {
            tickets
                .open_at(&ticket, context, now)
                .is_some_and(|plain| plain == b"session")
        };
        assert!(is_accepted(issued) && is_accepted(issued + Duration::from_millis(9_999)));
        assert!(!is_accepted(issued + Duration::from_secs(10)));
        assert!(
            is_accepted(issued - Duration::from_secs(5)),
            "the clock of another replica"
        );
        assert!(!is_accepted(issued - Duration::from_secs(10)));
        // A changed setting also applies to existing tickets.
        tickets.set_lifetime(Duration::from_secs(5));
        assert!(!is_accepted(issued + Duration::from_secs(5)));
        tickets.set_lifetime(Duration::from_secs(10));
        assert_eq!(tickets.open_at(&ticket, b"other", issued), None);
    }
}

#[test]
fn a_ticket_without_a_time_leads_to_a_full_handshake() {
    let tickets = Tickets::new(Duration::from_secs(600)).unwrap();
    let keys = tickets.keys.load();
    // This ticket has another format, with the same key.
    let old = keys[0]
        .seal(b"a session that is longer than a time", &[])
        .unwrap();
    assert_eq!(tickets.decrypt(&old), None);
    let new = tickets.encrypt(b"session").unwrap();
    assert_eq!(keys[0].open(&new[NAME_LEN..], &[]), None);
}
