//! Images: which node gives one, and what happens when the connection to it breaks.

use raftkv_api::ImageChunk;

use super::*;

/// Answers as a node whose image 7 has three chunks.
fn give(request: &Request) -> Act {
    let chunk = match request {
        Request::Image { .. } => 0,
        Request::ImageChunk { image: 7, chunk } => *chunk,
        _ => return refused(ErrorCode::BadArguments),
    };
    let data = if chunk < 3 { format!("chunk {chunk}") } else { String::new() };
    let (index, revision) = (LogIndex(9), Revision(5));
    let chunk = {
        let mut made = ImageChunk::default();
        made.image = 7;
        made.chunk = chunk;
        made.data = data.into();
        made.is_last = chunk >= 2;
        made.index = index;
        made.revision = revision;
        made.keys = 3;
        made.bytes = 100;
        made
    };
    Act::Answer(Ok(Outcome::ImageChunk(Box::new(chunk))))
}

fn read(image: &mut Image) -> Result<Vec<Bytes>, Error> {
    std::iter::from_fn(|| image.next_chunk().transpose()).collect()
}

fn chunks_asked(server: &Server) -> Vec<u32> {
    let chunk = |request: &Request| match request {
        Request::ImageChunk { chunk, .. } => *chunk,
        _ => 0,
    };
    server.state.lock().unwrap().asked.iter().map(chunk).collect()
}

#[test]
fn after_a_broken_connection_the_image_goes_on_at_the_same_node_with_the_same_chunk() {
    let other = Server::start(2, |_, request| give(request));
    let server = Server::start(1, |at, request| if at == 2 || at == 4 { Act::Close } else { give(request) });
    let server = server.knows(&other);
    let mut image = client(&[&server.address], 60_000).image("").unwrap();
    assert_eq!((image.index(), image.revision(), image.keys(), image.bytes()), (LogIndex(9), Revision(5), 3, 100));
    assert_eq!(image.address(), server.address);
    assert_eq!(read(&mut image), Ok(["chunk 0", "chunk 1", "chunk 2"].map(Bytes::from).to_vec()));
    assert_eq!(image.next_chunk(), Ok(None));
    image.confirm().unwrap();
    assert_eq!((chunks_asked(&server), other.asked()), (vec![0, 1, 2, 2, 3, 3], 0));
}

#[test]
fn the_leader_is_asked_last() {
    let leader = Server::start(1, |_, request| give(request));
    let leader = leader.clone().led_by(&leader);
    let follower = Server::start(2, |_, request| give(request)).led_by(&leader);
    let leader = leader.knows(&follower);
    let image = client(&[&leader.address], 5000).image("").unwrap();
    assert_eq!(image.address(), follower.address);
    assert_eq!((leader.asked(), follower.asked()), (0, 1));
}

/// Its memory may be damaged, so that it begins each image, and never gives an intact one.
#[test]
fn a_node_whose_last_image_was_of_no_use_is_asked_even_after_the_leader() {
    let leader = Server::start(1, |_, request| give(request));
    let leader = leader.clone().led_by(&leader);
    let follower = Server::start(2, |_, request| give(request)).led_by(&leader);
    let leader = leader.knows(&follower);
    let mut client = client(&[&leader.address], 5000);
    let last_resort = [client.image("").unwrap().address().to_string()];
    assert_eq!(last_resort, std::slice::from_ref(&follower.address));
    assert_eq!(client.image_avoiding(&last_resort, "").unwrap().address(), leader.address);
    let both = [follower.address.clone(), leader.address.clone()];
    assert_eq!(client.image_avoiding(&both, "").unwrap().address(), follower.address);
}

#[test]
fn nodes_that_give_no_image_are_passed_over() {
    for code in [ErrorCode::BadFrame, ErrorCode::NoSnapshot, ErrorCode::Busy] {
        let refusing = Server::start(1, move |_, _| refused(code));
        let giving = Server::start(2, |_, request| give(request));
        let image = client(&[&refusing.address, &giving.address], 5000).image("").unwrap();
        assert_eq!(image.address(), giving.address, "{code}");
    }
    let old = [1, 2].map(|number| Server::start(number, |_, _| refused(ErrorCode::BadFrame)));
    let error = client(&[&old[0].address, &old[1].address], 60_000).image("").unwrap_err();
    assert_eq!(error.code(), "bad_frame");
    assert_eq!(old.map(|server| server.asked()), [1, 1], "a later attempt would not help");
}

#[test]
fn an_image_that_its_node_has_forgotten_ends_at_once_and_a_busy_node_is_asked_again() {
    let server = Server::start(1, |at, request| match at {
        1 => refused(ErrorCode::Busy),
        3 => refused(ErrorCode::NoSnapshot),
        _ => give(request),
    });
    let mut image = client(&[&server.address], 60_000).image("").unwrap();
    assert_eq!(image.next_chunk(), Ok(Some("chunk 0".into())));
    assert_eq!(image.next_chunk(), Ok(Some("chunk 1".into())));
    assert_eq!(image.next_chunk().map_err(|error| error.code()), Err("no_snapshot"));
    assert_eq!(chunks_asked(&server), [0, 1, 1, 2]);
}

#[test]
fn an_image_that_is_dropped_is_released() {
    for (chunks, asked) in [(0, &[0][..]), (1, &[0, 1]), (3, &[0, 1, 2])] {
        let server = Server::start(1, |_, request| give(request));
        let mut image = client(&[&server.address], 60_000).image("").unwrap();
        assert!((0..chunks).all(|_| image.next_chunk().unwrap().is_some()));
        drop(image);
        assert_eq!(chunks_asked(&server), [asked, &[ImageChunk::RELEASE]].concat());
    }
}
