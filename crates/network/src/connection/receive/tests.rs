use milena_os::entropy::Entropy;

use super::*;

fn receive(max_frame: usize, memory: usize) -> Receive {
    Receive::new(Arc::new(Admission::new(memory)), max_frame)
}

fn frame(content: &[u8]) -> Vec<u8> {
    let size = i32::try_from(content.len()).expect("small");
    [&size.to_be_bytes(), content].concat()
}

/// Reads once from `socket`, as a connection does, and returns the frames that are complete. `None` if the connection has to wait.
fn read(receive: &mut Receive, socket: &mut &[u8], most: usize) -> Result<Option<Vec<Vec<u8>>>, FrameError> {
    receive.look_for_head(|| socket.len().min(most));
    let Room::Bytes(room) = receive.room()? else { return Ok(None) };
    assert!(!room.is_empty());
    let part = socket.split_off(..room.len().min(most).min(socket.len())).expect("within the socket's bytes");
    room[..part.len()].copy_from_slice(part);
    receive.filled(part.len());
    let mut found = Vec::new();
    while let Some(range) = receive.next_frame()? {
        found.push(receive.bytes()[range].to_vec());
    }
    receive.rest();
    receive.ask_for_memory()?;
    Ok(Some(found))
}

/// Feeds `bytes` in pieces of `piece` and returns every frame found.
fn feed(receive: &mut Receive, mut bytes: &[u8], piece: usize) -> Result<Vec<Vec<u8>>, FrameError> {
    let mut found = Vec::new();
    while !bytes.is_empty() {
        found.extend(read(receive, &mut bytes, piece)?.expect("there is memory"));
    }
    Ok(found)
}

#[test]
fn frames_are_found_however_they_are_cut() {
    let contents: Vec<Vec<u8>> = [8, 100, 20_000, 300_000, 9, 262_140, 262_144].iter().map(|size| vec![*size as u8; *size]).collect();
    let bytes: Vec<u8> = contents.iter().flat_map(|content| frame(content)).collect();
    for (piece, memory) in [70, 1000, 16_384, 70_001, usize::MAX].into_iter().flat_map(|piece| [(piece, 10 << 20), (piece, 1)]) {
        let mut receive = receive(1 << 20, memory);
        assert!(feed(&mut receive, &bytes, piece).as_ref() == Ok(&contents), "pieces of {piece}");
        assert!(!receive.is_inside_frame());
        assert_eq!(receive.admission.held(), 0, "every charge was given back");
    }
}

#[test]
fn sizes_out_of_bounds_end_the_connection_before_anything_is_allocated() {
    let cases = [
        (-1, FrameError::TooLarge { size: -1, limit: 1000 }),
        (1001, FrameError::TooLarge { size: 1001, limit: 1000 }),
        (i32::MAX, FrameError::TooLarge { size: i64::from(i32::MAX), limit: 1000 }),
        (0, FrameError::TooShort { size: 0 }),
        (7, FrameError::TooShort { size: 7 }),
    ];
    for (size, expected) in cases {
        let mut receive = receive(1000, 1 << 20);
        assert_eq!(feed(&mut receive, &size.to_be_bytes(), 4), Err(expected), "{size}");
    }
}

#[test]
fn an_announced_size_reserves_nothing_until_the_head_has_arrived() {
    let mut receive = receive(1 << 30, 1 << 20);
    let bytes = [&(1_i32 << 29).to_be_bytes()[..], &[0; HEAD_BYTES]].concat();
    assert_eq!(feed(&mut receive, &bytes[..HEAD_BYTES - 1], usize::MAX), Ok(vec![]));
    assert!(receive.is_inside_frame());
    assert_eq!((receive.buffer.len(), receive.admission.held()), (HEAD_BYTES - 1, 0));
    assert_eq!(feed(&mut receive, &[0], 1), Ok(vec![]));
    assert_eq!(receive.admission.held(), 4 + (1 << 29));
}

#[test]
fn a_waiter_leaves_a_head_that_has_arrived_in_its_socket() {
    let admission = Arc::new(Admission::new(1));
    let bytes = frame(&vec![0; 500_000]);
    let [mut first, mut second, mut silent] = [(); 3].map(|()| Receive::new(Arc::clone(&admission), 1 << 20));
    let mut socket = &bytes[..];
    assert_eq!(feed(&mut first, &bytes[..100_000], usize::MAX), Ok(vec![]));
    while read(&mut second, &mut socket, usize::MAX) == Ok(Some(vec![])) {}
    assert_eq!(bytes.len() - socket.len(), LABEL_BYTES);
    assert!(second.buffer.capacity() + second.spare.capacity() < 100);
    assert_eq!(feed(&mut silent, &bytes[..HEAD_BYTES - 1], usize::MAX), Ok(vec![]));
    assert!(silent.grant.is_none(), "an incomplete head has no place in the queue");
    drop(first);
    assert!(feed(&mut second, socket, usize::MAX) == Ok(vec![vec![0; 500_000]]));
}

/// Many connections send frames of any size and class, and are read in a random order.
#[test]
fn waiters_hold_only_their_heads_and_every_frame_arrives() {
    const MEMORY: usize = 4 << 20;
    const FRAME_MAX: usize = 600_000;
    let mut waits = 0;
    for seed in 0..8 {
        let entropy = Entropy::seeded(seed);
        let random = |limit: usize| usize::try_from(entropy.next_u64() % limit as u64).expect("below the limit");
        let admission = Arc::new(Admission::new(MEMORY));
        let content = |class: usize| vec![u8::from(class == 0); 8 + random([16_376, 200_000, FRAME_MAX - 8][random(3)])];
        let sent: Vec<Vec<Vec<u8>>> = (0..60).map(|_| (0..3).map(|_| content(random(8))).collect()).collect();
        let streams: Vec<Vec<u8>> = sent.iter().map(|contents| contents.iter().flat_map(|content| frame(content)).collect()).collect();
        let mut open: Vec<_> = (streams.iter().zip(&sent))
            .map(|(stream, contents)| (Receive::new(Arc::clone(&admission), FRAME_MAX), &stream[..], contents.iter()))
            .collect();
        while !open.is_empty() {
            let place = random(open.len());
            let (receive, socket, expected) = &mut open[place];
            match read(receive, socket, 1 + random(300_000)).expect("sound") {
                Some(found) => assert!(found.iter().all(|content| expected.next() == Some(content)), "seed {seed}"),
                None => {
                    waits += 1;
                    assert!(receive.frame_under_way() > HEAD_BYTES, "seed {seed}: a small frame waits");
                    assert!(receive.buffer.capacity() <= HEAD_BYTES, "seed {seed}");
                }
            }
            if socket.is_empty() {
                assert_eq!(expected.len(), 0, "seed {seed}");
                drop(open.swap_remove(place));
            }
            let held: usize = open.iter().map(|(receive, ..)| receive.buffer.capacity().saturating_sub(HEAD_BYTES)).sum();
            assert!(held <= MEMORY + MEMORY / 4 + 2 * FRAME_MAX, "seed {seed}: {held} bytes");
        }
        assert_eq!(admission.held(), 0);
    }
    assert!(waits > 100, "{waits}");
}

#[test]
fn a_frame_that_waits_stays_charged() {
    // Its size, and what is charged while it waits: the grant of a frame that took several reads, or else the copy.
    for (size, charged) in [(8, 0), (16_384, 0), (100_000, 100_000), (500_000, 500_004)] {
        let mut receive = receive(1 << 20, 10 << 20);
        for part in frame(&vec![3; size]).chunks(CARRY_MAX) {
            let Ok(Room::Bytes(room)) = receive.room() else { panic!("there is memory") };
            room[..part.len()].copy_from_slice(part);
            receive.filled(part.len());
        }
        let range = receive.next_frame().expect("sound").expect("whole");
        let frame = receive.take_out(range);
        assert!(frame.content() == vec![3; size], "{size}");
        assert_eq!(receive.admission.held(), charged, "{size}");
        assert!(receive.buffer.is_empty(), "{size}: the shared buffer is not held");
        drop(frame);
        assert_eq!(receive.admission.held(), 0, "{size}");
    }
}

#[test]
fn frames_that_wait_their_turn_hold_only_their_own_bytes() {
    for (size, charged) in [(100, 0), (50_000, 50_004)] {
        let mut receive = receive(1 << 20, 1 << 20);
        let Ok(Room::Bytes(room)) = receive.room() else { panic!("there is memory") };
        let bytes = [frame(b"whole one"), frame(&vec![2; size])].concat();
        room[..bytes.len()].copy_from_slice(&bytes);
        receive.filled(bytes.len());
        receive.next_frame().expect("sound").expect("the first");
        receive.rest();
        assert_eq!((receive.buffer.len(), receive.admission.held()), (size + 4, charged));
        let range = receive.next_frame().expect("sound").expect("the second");
        assert!(receive.bytes()[range] == vec![2; size]);
        receive.rest();
        assert_eq!(receive.admission.held(), 0);
    }
}

#[test]
fn a_frame_can_be_put_back() {
    let mut receive = receive(1000, 1000);
    let Ok(Room::Bytes(room)) = receive.room() else { panic!("room") };
    let bytes = frame(b"12345678");
    room[..12].copy_from_slice(&bytes);
    receive.filled(12);
    let taken = receive.next_frame().expect("sound").expect("whole");
    receive.untake(&taken);
    assert_eq!(receive.next_frame(), Ok(Some(taken)));
}
