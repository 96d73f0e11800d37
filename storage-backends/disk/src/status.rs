//! Whether a device has failed, and which of its operations has been waiting longest.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::gate::Pass;
use crate::mailbox::Mailbox;
use crate::{DeviceFailure, DiskError};

/// The state of a real device. The handle outlives its [`Disk`](crate::Disk), and keeps neither the lock nor the thread.
#[derive(Clone, Debug)]
pub struct DiskStatus(pub(crate) Arc<Mailbox>);

impl DiskStatus {
    /// The failure that ended the use of the device, if one did.
    pub fn failure(&self) -> Option<DeviceFailure> {
        self.0.failure().cloned()
    }

    /// The serial number of the oldest read or write that has not completed.
    pub fn oldest_operation(&self) -> Option<u64> {
        self.0.under_way.0.lock().pending.first().copied()
    }
}

/// The reads and writes that have been posted and have no result yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnderWay(Arc<Mutex<Serials>>);

#[derive(Debug, Default)]
struct Serials {
    last: u64,
    pending: BTreeSet<u64>,
}

impl UnderWay {
    /// Counts an operation until its reply is sent or dropped.
    pub(crate) fn begin<T>(&self, sender: oneshot::Sender<Result<T, DiskError>>) -> Reply<T> {
        let mut serials = self.0.lock();
        serials.last += 1;
        let serial = serials.last;
        serials.pending.insert(serial);
        Reply { sender, _ticket: Some(Ticket { under_way: self.clone(), serial }), _pass: None }
    }
}

#[derive(Debug)]
struct Ticket {
    under_way: UnderWay,
    serial: u64,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.under_way.0.lock().pending.remove(&self.serial);
    }
}

/// Receives the result of an operation.
#[derive(Debug)]
pub(crate) struct Reply<T> {
    sender: oneshot::Sender<Result<T, DiskError>>,
    _ticket: Option<Ticket>,
    _pass: Option<Pass>,
}

impl<T> Reply<T> {
    /// Keeps the operation's pass of the gate until the operation has a result.
    pub(crate) fn holding(self, pass: Option<Pass>) -> Self {
        Self { _pass: pass, ..self }
    }

    pub(crate) fn send(self, result: Result<T, DiskError>) {
        // The caller may have stopped waiting.
        let _ = self.sender.send(result);
    }
}

/// The reply of an operation that is not counted, because the engine's own thread waits for it.
impl<T> From<oneshot::Sender<Result<T, DiskError>>> for Reply<T> {
    fn from(sender: oneshot::Sender<Result<T, DiskError>>) -> Self {
        Self { sender, _ticket: None, _pass: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_stays_the_oldest_while_later_ones_complete() {
        let status = DiskStatus(Arc::new(Mailbox::with_condition()));
        let [first, second, third] = [(); 3].map(|()| status.0.under_way.begin::<()>(oneshot::channel().0));
        second.send(Ok(()));
        assert_eq!(status.oldest_operation(), Some(1));
        first.send(Ok(()));
        assert_eq!(status.oldest_operation(), Some(3));
        drop(third);
        assert_eq!(status.oldest_operation(), None);
    }
}
