//! A proxy in front of the broker that interrupts one write of an instance.
//!
//! Fault model: the broker refuses a write because the proxy has made it invalid, or the instance crashes, after which none of its requests
//! arrives and it gets no response. Each batch of a Produce request is a write of its own. Other clients are not affected.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use milena_protocol::ApiKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// The client ID of an instance starts with this.
pub(super) const INSTANCE: &str = "instance-";
pub(super) const APPLICATION: &str = "model";
/// From the start of a batch.
const MAGIC_AT: usize = 16;
/// How far before its first batch a topic is identified.
const TOPIC_BYTES: usize = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Refuse,
    /// Refuses all batches for output topics in the request, and no others.
    RefuseOutput,
    CrashBefore,
    CrashAfter,
}

/// Applies `fault` to the write of `api` that follows `skipped` others.
#[derive(Debug, Clone, Copy)]
pub(super) struct Trap {
    pub(super) api: ApiKey,
    pub(super) skipped: usize,
    pub(super) fault: Fault,
}

#[derive(Default)]
pub(super) struct Control {
    /// The client ID prefix of the only instance that is alive.
    pub(super) alive: Option<String>,
    /// `None` once it has been applied.
    pub(super) trap: Option<Trap>,
    /// The IDs and names of the output topics.
    pub(super) outputs: Vec<Vec<u8>>,
}

pub(super) async fn serve(listener: TcpListener, broker: SocketAddr, control: Arc<Mutex<Control>>) {
    while let Ok((client, _)) = listener.accept().await {
        let (server, control) = (TcpStream::connect(broker).await.unwrap(), control.clone());
        [&client, &server].iter().for_each(|stream| stream.set_nodelay(true).unwrap());
        let ((requests, to_client), (responses, to_server)) = (client.into_split(), server.into_split());
        tokio::spawn(async move {
            let id = Mutex::default();
            tokio::join!(relay_requests(requests, to_server, &control, &id), relay_responses(responses, to_client, &control, &id))
        });
    }
}

async fn relay_requests(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, control: &Mutex<Control>, id: &Mutex<String>) -> Option<()> {
    loop {
        let mut frame = read_frame(&mut from).await?;
        // The size, the API key, its version, the correlation ID and the length of the client ID come first.
        let (header, rest) = frame.split_at_mut(14);
        let (client, body) = rest.split_at_mut(i16::from_be_bytes([header[12], header[13]]).try_into().unwrap_or(0));
        let client = String::from_utf8_lossy(client).into_owned();
        if client.starts_with(INSTANCE) {
            let mut control = control.lock().unwrap();
            (control.is_alive(&client) && control.apply_trap(i16::from_be_bytes([header[4], header[5]]), body)).then_some(())?;
        }
        *id.lock().unwrap() = client;
        to.write_all(&frame).await.ok()?;
    }
}

async fn relay_responses(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, control: &Mutex<Control>, id: &Mutex<String>) -> Option<()> {
    loop {
        let frame = read_frame(&mut from).await?;
        let client = id.lock().unwrap().clone();
        control.lock().unwrap().is_alive(&client).then_some(())?;
        to.write_all(&frame).await.ok()?;
    }
}

async fn read_frame(from: &mut OwnedReadHalf) -> Option<Vec<u8>> {
    let size = from.read_u32().await.ok()?;
    let mut frame = size.to_be_bytes().to_vec();
    frame.resize(4 + size as usize, 0);
    from.read_exact(&mut frame[4..]).await.ok().map(|_| frame)
}

impl Control {
    fn is_alive(&self, client: &str) -> bool {
        !client.starts_with(INSTANCE) || self.alive.as_ref().is_some_and(|alive| client.starts_with(alive))
    }

    /// Returns whether the request reaches the broker.
    fn apply_trap(&mut self, api: i16, body: &mut [u8]) -> bool {
        let Some(trap) = self.trap.take_if(|trap| trap.api.code() == api) else { return true };
        // Changing one of these bytes invalidates a write: the magic byte of a batch, or the start of a group or transactional ID.
        let writes = if trap.api == ApiKey::Produce { batches(body) } else { Vec::from_iter(find(body, APPLICATION.as_bytes())) };
        assert!(!writes.is_empty(), "the proxy cannot read a request of {:?}", trap.api);
        let is_output =
            |at: &usize| self.outputs.iter().any(|id| find(&body[at.saturating_sub(MAGIC_AT + TOPIC_BYTES)..*at], id).is_some());
        let outputs = Vec::from_iter(writes.iter().copied().filter(is_output));
        let (counted, index) = (if trap.fault == Fault::RefuseOutput { &outputs } else { &writes }, trap.skipped);
        if index >= counted.len() {
            self.trap = Some(Trap { skipped: index - counted.len(), ..trap });
            return true;
        }
        let refused = match trap.fault {
            Fault::Refuse => &writes[index..=index],
            Fault::RefuseOutput => &outputs[..],
            Fault::CrashBefore => &writes[index..],
            Fault::CrashAfter => &writes[index + 1..],
        };
        refused.iter().for_each(|at| body[*at] -= 1);
        self.alive.take_if(|_| matches!(trap.fault, Fault::CrashBefore | Fault::CrashAfter));
        trap.fault != Fault::CrashBefore || index > 0
    }
}

/// The positions of the magic bytes. A producer's batch starts with the offset 0, its length, the leader epoch -1 and the magic byte 2.
fn batches(body: &[u8]) -> Vec<usize> {
    let is_batch = |header: &[u8]| header[..8] == [0; 8] && header[12..] == [255, 255, 255, 255, 2];
    body.windows(MAGIC_AT + 1).enumerate().filter(|(_, header)| is_batch(header)).map(|(at, _)| at + MAGIC_AT).collect()
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}
