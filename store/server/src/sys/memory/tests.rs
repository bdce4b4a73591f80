//! Tests of the budget and of the shares of connections.

use super::*;

#[test]
fn a_full_budget_admits_nothing_new_until_a_charge_is_dropped() {
    let budget = Budget::new(100);
    let request = budget.charge(Part::Requests, 60);
    assert!(budget.admit(None).is_ok());
    // Work in flight is charged beyond the limit instead of being aborted.
    let response = budget.charge(Part::Answers, 30);
    response.add(20);
    assert_eq!((budget.charged(Part::Requests), budget.charged(Part::Answers)), (60, 50));
    assert!(budget.admit(None).is_err() && budget.admit(None).is_err());
    assert_eq!(budget.rejected(), 2);
    response.set(39);
    assert!(budget.admit(None).is_ok(), "99 of 100");
    drop(request);
    drop(response);
    assert_eq!(Part::ALL.map(|part| budget.charged(part)), [0; Part::ALL.len()]);
}

#[test]
fn small_charges_of_many_threads_fill_the_budget_to_the_byte() {
    const BYTES_MAX: usize = 64 << 20;
    let budget = Budget::new(BYTES_MAX);
    let on_a_thread = |part| std::thread::scope(|scope| scope.spawn(|| budget.charge(part, 1_000)).join().unwrap());
    let small: Vec<Charge> = Part::ALL.into_iter().cycle().take(100).map(on_a_thread).collect();
    assert_eq!(budget.left(), BYTES_MAX - 100_000);
    let large = budget.charge(Part::Answers, BYTES_MAX / 2 - 100_001);
    assert!(!budget.is_short());
    large.add(1);
    assert!(budget.is_short());
    large.set(BYTES_MAX - 100_001);
    assert!(!budget.is_full());
    large.add(1);
    assert!(budget.is_full());
    drop((small, large));
    assert_eq!(Part::ALL.map(|part| budget.charged(part)), [0; Part::ALL.len()]);
}

#[test]
fn watchers_cannot_use_the_quarter_reserved_for_requests() {
    let mib = 1 << 20;
    let budget = Budget::new(64 * mib);
    let _watchers = [Part::Watches, Part::Versions].map(|part| budget.charge(part, 50 * mib));
    assert!(budget.is_short() && budget.admit(None).is_ok());
    let read = |allowance: ReadAllowance| (0..100).take_while(|_| allowance.admits(mib)).count();
    assert_eq!([read(ReadAllowance::new(&budget)), read(ReadAllowance::new(&budget).for_watchers())], [7, 2]);
    let _requests = budget.charge(Part::Requests, 16 * mib);
    assert!(budget.admit(None).is_err());
}

#[test]
fn memory_promised_before_a_write_is_available_when_it_is_applied() {
    let mib = 1 << 20;
    let budget = Budget::new(64 * mib);
    let allowance = ReadAllowance::new(&budget);
    assert!((0..30).all(|_| allowance.admits(mib)));
    let promised = allowance.promise();
    drop(allowance);
    let others = budget.charge(Part::Requests, 10 * mib);
    assert!(budget.is_full());
    assert!(budget.left_for_responses() >= (30 + 16) * mib, "other responses do not reduce the promise");
    let held = promised.kept();
    let charged = [Part::Promised, Part::Answers].map(|part| budget.charged(part));
    assert_eq!(charged, [0, 60 * mib], "the promise has become a response");
    drop((held, others));
    assert_eq!(budget.left_for_responses(), 64 * mib);
}

#[test]
fn a_reader_may_always_hold_a_little_and_more_only_while_the_budget_is_not_full() {
    let mib = 1 << 20;
    let budget = Budget::new(64 * mib);
    let (large, small) = (ReadAllowance::new(&budget), ReadAllowance::new(&budget));
    assert!(small.admits(1_000));
    assert_eq!(budget.charged(Part::Answers), 0, "a small read is not charged");
    let read = (0..1_000).take_while(|_| large.admits(mib)).count();
    assert_eq!(read, 31, "a list of half the budget, which is held twice");
    assert!(budget.is_full() && !large.admits(mib));
    assert_eq!(large.needed(), None, "it had the budget for itself");
    assert!(small.admits(mib) && !small.admits(2 * mib), "others still read a little");
    drop((large, small));
    assert_eq!(budget.charged(Part::Answers), 0);
    let (_others, late) = (budget.charge(Part::Answers, 40 * mib), ReadAllowance::new(&budget));
    assert_eq!((0..1_000).take_while(|_| late.admits(mib)).count(), 11);
    assert_eq!(late.needed(), Some(24 * mib), "it may fit when others are done");
}

#[test]
fn only_a_connection_that_waits_for_its_client_without_progress_is_closed() {
    let (budget, start) = (Budget::new(64 << 20), std::time::Instant::now());
    let connections =
        ["stalled", "slow", "waits for this member", "stalled with little"].map(|name| budget.connect(name.into()));
    let charge = |index: usize, bytes| budget.charge_for(Some(&connections[index].share), Part::Answers, bytes);
    let charges = [charge(0, 8 << 20), charge(1, 16 << 20), charge(2, 16 << 20), charge(3, 1 << 20)];
    let _unsent = [0, 1, 3].map(|index| charges[index].unsent());
    let closed = |now| {
        connections[1].share.change(Counter::TransferredBytes, 0, 20 << 10);
        budget.connections.relieve_at(Part::Answers, 64 << 20, now);
        connections.each_ref().map(|connection| connection.share.evicted.is_cancelled())
    };
    assert_eq!(closed(start), [false; 4]);
    assert_eq!(closed(start + connections::STALL_TIMEOUT / 2), [false; 4]);
    assert_eq!(closed(start + connections::STALL_TIMEOUT), [true, false, false, false]);
}

#[test]
fn an_upload_may_pause_longer_while_other_uploads_keep_the_network_busy() {
    let closed_after_seconds = |other_holds: usize, bytes_per_second: usize| {
        let (budget, start) = (Budget::new(64 << 20), std::time::Instant::now());
        let [paused, other] = ["paused", "other"].map(|name| budget.connect(name.into()));
        let _unreceived = paused.share.clone().tally(Counter::UnreceivedBytes, 8 << 20);
        let _held = budget.charge_for(Some(&other.share), Part::Requests, other_holds);
        (0..60).find(|seconds| {
            other.share.change(Counter::TransferredBytes, 0, bytes_per_second);
            budget.connections.relieve_at(Part::Requests, 64 << 20, start + std::time::Duration::from_secs(*seconds));
            paused.share.evicted.is_cancelled()
        })
    };
    assert_eq!(closed_after_seconds(1 << 20, 1 << 20), Some(connections::BUSY_STALL_TIMEOUT.as_secs()));
    assert_eq!(closed_after_seconds(1 << 20, 100 << 10), Some(2), "the other upload is slow");
    assert_eq!(closed_after_seconds(32 << 10, 1 << 20), Some(2), "small requests need no shared memory");
}

#[tokio::test]
async fn anonymous_uploads_wait_in_a_pool_that_users_do_not_need() {
    let budget = Budget::new(64 << 20);
    let mut uploads = Vec::new();
    for (has_user, is_read) in [(false, true), (false, false), (false, false), (false, false), (true, true)] {
        let connection = budget.connect("client".into());
        connection.share.authenticate(true, || has_user);
        let mut upload = Upload::new(Some(&connection.share));
        assert_eq!(futures::poll!(Box::pin(upload.ready(2 << 20, 2 << 20))).is_ready(), is_read);
        uploads.push(upload);
    }
    drop(uploads[0].finish());
    uploads[1].ready(2 << 20, 2 << 20).await.unwrap();
}

/// The default budget of a host with 1 GiB.
#[tokio::test]
async fn a_burst_of_2_500_requests_of_100_kb_waits_within_256_mib() {
    let budget = Budget::new(256 << 20);
    let connection = budget.connect("client".into());
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let burst = (0..2_500).map(|_| {
        budget.admit(Some(&connection.share)).unwrap();
        let call_and_first_frame = budget.charge_for(Some(&connection.share), Part::Requests, 20 << 10);
        let mut upload = Upload::new(Some(&connection.share));
        let polled = upload.poll_rest(&mut context, 100_000, 100_000 - (16 << 10));
        assert!(!matches!(polled, std::task::Poll::Ready(Err(_))));
        (call_and_first_frame, upload)
    });
    let _burst: Vec<_> = burst.collect();
    assert_eq!(budget.charged(Part::Requests), 2_500 * (68 << 10));
    assert!(2_500 * connection.share.stream_window_bytes() < budget.connection_window_bytes());
}

#[test]
fn a_distant_client_gets_a_larger_stream_window_from_a_small_budget() {
    let window_kib = |budget_mib: usize, round_trip_ms| {
        let connection = Budget::new(budget_mib << 20).connect("client".into());
        connection.share.set_round_trip(std::time::Duration::from_millis(round_trip_ms));
        connection.share.stream_window_bytes() >> 10
    };
    assert_eq!(
        [window_kib(256, 1), window_kib(256, 100), window_kib(8_192, 1), window_kib(8_192, 100)],
        [64, 256, 1_024, 1_024]
    );
}

#[test]
fn a_connection_has_limits_on_streams_and_watchers() {
    let budget = Budget::new(64 << 20);
    let [greedy, other] = ["greedy", "other"].map(|name| budget.connect(name.into()));
    let mut streams: Vec<Tally> = std::iter::from_fn(|| greedy.share.clone().open_stream().ok()).collect();
    assert_eq!(streams.len(), 16_384);
    assert!(greedy.share.clone().open_reserved_call().is_ok());
    streams.pop();
    assert!(greedy.share.clone().open_stream().is_ok());
    let _watchers = greedy.share.clone().tally(Counter::Watchers, 131_072);
    assert!(greedy.share.check_watchers(1).unwrap_err().to_string().contains("limit of 131072 watchers"));
    assert!(other.share.check_watchers(1).is_ok());
    let (_more, late) = (other.share.clone().tally(Counter::Watchers, 131_072), budget.connect("late".into()));
    assert!(late.share.check_watchers(1).is_ok());
    let mut equal_part = late.share.clone().tally(Counter::Watchers, 131_072 / 3 - 1);
    assert!(late.share.check_watchers(1).is_ok());
    equal_part.set(131_072 / 3);
    assert!(late.share.check_watchers(1).unwrap_err().to_string().contains("other connections have many"));
}

#[test]
fn long_watch_keys_are_charged_and_do_not_limit_ordinary_watchers() {
    let budget = Budget::new(64 << 20);
    let connections = [(); 100].map(|()| budget.connect("greedy".into()));
    let streams = connections.each_ref().map(|connection| {
        let mut stream = Watchers::new(connection.share.clone());
        (1..)
            .take_while(|_| connection.share.check_watchers(1 << 20).is_ok())
            .for_each(|count| stream.set(count, count << 20));
        stream
    });
    assert!((15 << 20..18 << 20).contains(&budget.charged(Part::Watches)));
    assert!(streams.iter().all(|stream| stream.share().check_watchers(100).is_ok()));
    drop(streams);
    assert_eq!(budget.charged(Part::Watches), 0);
}

#[test]
fn anonymous_connections_leave_half_of_the_budget_to_users() {
    let budget = Budget::new(64 << 20);
    let held = [false, true].map(|has_user| {
        let share = budget.connect("client".into()).share.clone();
        share.authenticate(true, || has_user);
        let charge = || budget.charge_for(Some(&share), Part::Requests, 1 << 20);
        std::iter::from_fn(|| share.admits().then(charge)).collect::<Vec<_>>()
    });
    assert_eq!(held.map(|charges| charges.len()), [32, 32]);
}

#[tokio::test]
async fn slow_uploads_delay_no_other_while_the_budget_has_headroom() {
    let budget = Budget::new(64 << 20);
    let start = |_| {
        let mut upload = Upload::new(Some(&budget.connect("slow".into()).share));
        async move {
            upload.ready(1 << 20, 1 << 20).await.unwrap();
            upload
        }
    };
    let uploads = futures::future::join_all((0..35).map(start));
    let mut uploads = tokio::time::timeout(std::time::Duration::from_secs(60), uploads).await.unwrap();
    let _reservations: Vec<_> = uploads.iter_mut().map(Upload::finish).collect();
    assert_eq!(budget.charged(Part::Requests), 0);
}

#[tokio::test]
async fn writes_that_wait_for_a_quorum_leave_memory_to_reads() {
    let (budget, mut promises) = (Budget::new(64 << 20), Vec::new());
    for _ in 0..100 {
        let share = budget.connect("writer".into()).share.clone();
        promises.push(futures::poll!(Box::pin(budget.promise(Some(&share), 1 << 20))));
    }
    assert!(promises[0].is_ready() && !budget.connect("reader".into()).share.defers_large_reads());
}
