//! A proxy in front of real brokers that records requests and injects faults. It rewrites advertised addresses to its own.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use milena_protocol::api::{request_header_version, response_header_version};
use milena_protocol::messages::request_header::RequestHeader;
use milena_protocol::messages::response_header::ResponseHeader;
use milena_protocol::{AnyRequest, AnyResponse, ApiKey, Cursor, Encoder, ErrorCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

/// What to do with a request.
pub(crate) enum Action {
    Forward,
    /// Close the connection before the broker sees the request.
    Cut,
    /// Close the connection after the broker has handled the request.
    LoseResponse,
    /// Keep the connection open and never respond.
    Stall,
    /// Write these bytes instead of a response, then close.
    Raw(Vec<u8>),
    /// Respond without asking the broker.
    Respond(Box<AnyResponse>),
}

type RequestRule = Box<dyn FnMut(&AnyRequest) -> Action + Send>;
type ResponseRule = Box<dyn FnMut(&AnyRequest, &mut AnyResponse) + Send>;

/// A recorded request.
#[derive(Clone)]
pub(crate) struct Seen {
    /// The proxy port that received it.
    pub(crate) port: u16,
    pub(crate) version: i16,
    pub(crate) request: AnyRequest,
}

pub(crate) struct Proxy {
    pub(crate) address: String,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// The proxy port for each broker address.
    ports: Mutex<BTreeMap<String, u16>>,
    on_request: Mutex<Option<RequestRule>>,
    on_response: Mutex<Option<ResponseRule>>,
    seen: Mutex<Vec<Seen>>,
    cut: Notify,
}

impl Proxy {
    /// The number of requests that are recorded.
    const RECORDED: usize = 5000;

    pub(crate) fn start(bootstrap: &str) -> Self {
        let shared = Arc::new(Shared::default());
        let addresses: Vec<String> = bootstrap.split(',').map(|broker| format!("127.0.0.1:{}", shared.port_for(broker))).collect();
        Self { address: addresses.join(","), shared }
    }

    pub(crate) fn on_request(&self, rule: impl FnMut(&AnyRequest) -> Action + Send + 'static) {
        *self.shared.on_request.lock().unwrap() = Some(Box::new(rule));
    }

    /// Applies `actions` to the next requests of `key`, and forwards the rest.
    pub(crate) fn script(&self, key: ApiKey, actions: impl IntoIterator<Item = Action, IntoIter: Send + 'static>) {
        let mut actions = actions.into_iter();
        self.on_request(move |request| if request.key() == key { actions.next().unwrap_or(Action::Forward) } else { Action::Forward });
    }

    pub(crate) fn on_response(&self, rule: impl FnMut(&AnyRequest, &mut AnyResponse) + Send + 'static) {
        *self.shared.on_response.lock().unwrap() = Some(Box::new(rule));
    }

    pub(crate) fn seen(&self, key: ApiKey) -> Vec<Seen> {
        self.shared.seen.lock().unwrap().iter().filter(|seen| seen.request.key() == key).cloned().collect()
    }

    pub(crate) fn cut_connections(&self) {
        self.shared.cut.notify_waiters();
    }

    /// Another port that leads to `broker`, to pose as a second node.
    pub(crate) fn extra_port(&self, broker: &str) -> u16 {
        self.shared.listen(broker)
    }
}

/// Refuses every partition of a Produce request with `code`.
pub(crate) fn refuse_produce(request: &AnyRequest, code: ErrorCode) -> Action {
    use milena_protocol::messages::produce_response::{PartitionProduceResponse, ProduceResponse, TopicProduceResponse};
    let AnyRequest::Produce(request) = request else { return Action::Forward };
    let responses = request.topic_data.iter().map(|topic| {
        let refused = topic.partition_data.iter().map(|data| PartitionProduceResponse {
            index: data.index,
            error_code: code.code(),
            ..Default::default()
        });
        TopicProduceResponse {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partition_responses: refused.collect(),
            ..Default::default()
        }
    });
    Action::Respond(Box::new(AnyResponse::Produce(ProduceResponse { responses: responses.collect(), ..Default::default() })))
}

impl Shared {
    fn port_for(self: &Arc<Self>, broker: &str) -> u16 {
        *self.ports.lock().unwrap().entry(broker.to_owned()).or_insert_with(|| self.listen(broker))
    }

    fn listen(self: &Arc<Self>, broker: &str) -> u16 {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let (port, listener) = (listener.local_addr().unwrap().port(), TcpListener::from_std(listener).unwrap());
        let (shared, broker) = (self.clone(), broker.to_owned());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (shared, broker) = (shared.clone(), broker.clone());
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        () = shared.cut.notified() => {}
                        _ = shared.serve(client, &broker, port) => {}
                    }
                });
            }
        });
        port
    }

    async fn serve(self: &Arc<Self>, mut client: TcpStream, broker: &str, port: u16) -> std::io::Result<()> {
        let mut broker = TcpStream::connect(broker).await?;
        client.set_nodelay(true)?;
        broker.set_nodelay(true)?;
        loop {
            let frame = read_frame(&mut client).await?;
            let mut cursor = Cursor::of_bytes(&frame);
            let (key, version) = (ApiKey::from_i16(cursor.i16()).unwrap(), cursor.i16());
            let mut cursor = Cursor::of_bytes(&frame);
            let correlation_id = RequestHeader::decode(&mut cursor, request_header_version(key, version)).unwrap().correlation_id;
            let request = AnyRequest::decode(key, version, &mut cursor).unwrap();
            self.record(Seen { port, version, request: request.clone() });
            let action = self.on_request.lock().unwrap().as_mut().map_or(Action::Forward, |rule| rule(&request));
            let mut response = match action {
                Action::Cut => return Ok(()),
                Action::Stall => std::future::pending().await,
                Action::Raw(bytes) => return client.write_all(&bytes).await,
                Action::Respond(response) => *response,
                Action::Forward | Action::LoseResponse => {
                    write_frame(&mut broker, &frame).await?;
                    let frame = read_frame(&mut broker).await?;
                    if matches!(action, Action::LoseResponse) {
                        return Ok(());
                    }
                    let mut cursor = Cursor::of_bytes(&frame);
                    ResponseHeader::decode(&mut cursor, response_header_version(key, version)).unwrap();
                    AnyResponse::decode(key, version, &mut cursor).unwrap()
                }
            };
            self.rewrite_addresses(&mut response);
            if let Some(rule) = &mut *self.on_response.lock().unwrap() {
                rule(&request, &mut response);
            }
            let mut out = Encoder::new();
            ResponseHeader { correlation_id, ..Default::default() }.encode(&mut out, response_header_version(key, version)).unwrap();
            response.encode(&mut out, version).unwrap();
            write_frame(&mut client, &out.buf).await?;
        }
    }

    fn record(&self, request: Seen) {
        let mut seen = self.seen.lock().unwrap();
        if seen.len() < Proxy::RECORDED {
            seen.push(request);
        }
    }

    fn rewrite_addresses(self: &Arc<Self>, response: &mut AnyResponse) {
        let rewrite = |host: &mut String, port: &mut i32| {
            if !host.is_empty() {
                (*host, *port) = ("127.0.0.1".into(), self.port_for(&format!("{host}:{port}")).into());
            }
        };
        match response {
            AnyResponse::Metadata(response) => response.brokers.iter_mut().for_each(|node| rewrite(&mut node.host, &mut node.port)),
            AnyResponse::Produce(response) => response.node_endpoints.iter_mut().for_each(|node| rewrite(&mut node.host, &mut node.port)),
            AnyResponse::Fetch(response) => response.node_endpoints.iter_mut().for_each(|node| rewrite(&mut node.host, &mut node.port)),
            AnyResponse::ShareFetch(response) => {
                response.node_endpoints.iter_mut().for_each(|node| rewrite(&mut node.host, &mut node.port))
            }
            AnyResponse::FindCoordinator(response) => {
                rewrite(&mut response.host, &mut response.port);
                response.coordinators.iter_mut().for_each(|node| rewrite(&mut node.host, &mut node.port));
            }
            _ => {}
        }
    }
}

pub(crate) async fn read_frame(stream: &mut TcpStream) -> std::io::Result<Bytes> {
    let mut frame = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame.into())
}

async fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> std::io::Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat()).await
}
