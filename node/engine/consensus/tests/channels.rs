//! Compiles the adapter's channels with loom's locks, and runs each case in all interleavings of its threads. loom
//! reports a lost wake-up as a deadlock.

#[path = "../src/adapter/channels/monitor.rs"]
mod monitor;
#[path = "../src/adapter/channels/mpsc.rs"]
mod mpsc;
#[path = "../src/adapter/channels/watch.rs"]
mod watch;

use futures::FutureExt;
use loom::{
    future::block_on,
    model,
    sync::{MutexGuard, RwLockReadGuard, RwLockWriteGuard},
    thread::spawn,
};
use mpsc::MpscChannel;
use openraft::async_runtime::{Mpsc, MpscReceiver, MpscSender, Watch, WatchReceiver, WatchSender};
use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
};
use watch::WatchChannel;

struct Mutex<T>(loom::sync::Mutex<T>);
struct RwLock<T>(loom::sync::RwLock<T>);

impl<T> Mutex<T> {
    fn new(value: T) -> Self {
        Mutex(loom::sync::Mutex::new(value))
    }

    fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("no thread should panic")
    }
}

impl<T> RwLock<T> {
    fn new(value: T) -> Self {
        RwLock(loom::sync::RwLock::new(value))
    }

    fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().expect("no thread should panic")
    }

    fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().expect("no thread should panic")
    }
}

#[test]
fn full_queue_delivers_its_messages_in_order_and_then_closes() {
    model(|| {
        let (sender, mut receiver) = MpscChannel::channel(1);
        spawn(move || [1, 2].map(|message| block_on(sender.send(message))));
        assert_eq!([(); 3].map(|()| block_on(receiver.recv())), [Some(1), Some(2), None]);
    });
}

#[test]
fn two_senders_that_compete_for_room_both_deliver() {
    model(|| {
        let (sender, mut receiver) = MpscChannel::channel(1);
        for (sender, message) in [(sender.clone(), 1), (sender.clone(), 2)] {
            spawn(move || block_on(sender.send(message)));
        }
        assert_eq!(block_on(async { Some(receiver.recv().await? + receiver.recv().await?) }), Some(3));
    });
}

#[test]
fn dropped_receiver_fails_a_blocked_send_and_keeps_no_message() {
    model(|| {
        let ((sender, receiver), message) = (MpscChannel::channel(1), Arc::new(()));
        let dropping = spawn(move || drop(receiver));
        _ = block_on(sender.send(message.clone()));
        assert!(block_on(sender.send(message.clone())).is_err());
        dropping.join().unwrap();
        assert_eq!(Arc::strong_count(&message), 1);
    });
}

#[test]
fn watch_reports_no_value_twice_and_the_last_one_before_it_closes() {
    model(|| {
        let (sender, mut receiver) = WatchChannel::channel(0);
        spawn(move || (sender.send(1), sender.send_if_greater(2)));
        let mut seen = *receiver.borrow_and_update();
        while block_on(receiver.changed()).is_ok() {
            let value = *receiver.borrow_and_update();
            assert!(std::mem::replace(&mut seen, value) < value);
        }
        assert_eq!(seen, 2);
    });
}

#[test]
fn cancelled_wait_does_not_remove_the_waker_of_another_receiver() {
    model(|| {
        let (sender, mut cancelling) = WatchChannel::channel(0);
        let mut waiting = sender.subscribe();
        let waiting = spawn(move || block_on(waiting.wait_until_ge(&2)));
        let mut wait = Box::pin(cancelling.changed());
        assert!(wait.as_mut().now_or_never().is_none() && sender.send_if_greater(1));
        drop(wait);
        sender.send(2).unwrap();
        assert_eq!(waiting.join().unwrap(), Ok(2));
    });
}

#[test]
fn wait_keeps_only_its_latest_waker_and_none_once_it_is_cancelled() {
    struct Unused;
    impl Wake for Unused {
        fn wake(self: Arc<Self>) {
            unreachable!("nothing is sent");
        }
    }
    model(|| {
        let ((_sender, mut receiver), tasks) = (MpscChannel::channel::<()>(1), [Unused, Unused].map(Arc::new));
        {
            let mut wait = pin!(receiver.recv());
            for task in &tasks {
                assert!(wait.poll_unpin(&mut Context::from_waker(&Waker::from(task.clone()))).is_pending());
            }
            assert_eq!(tasks.each_ref().map(Arc::strong_count), [1, 2]);
        }
        assert_eq!(tasks.each_ref().map(Arc::strong_count), [1, 1]);
    });
}
