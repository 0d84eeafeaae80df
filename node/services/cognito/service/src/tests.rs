//! Tests limits and expiry through a gateway, with a fake cluster and a clock that the test sets.

mod attempts;
mod expiry;
mod limits;

use crate::{
    Cognito, Dependencies,
    api::{Answer, Operation},
    handler::CognitoApi,
    public::{AddressLimits, OAuthApi, PublicApi, PublicHost},
};
use http::{Request, Response, request::Parts};
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use stator_aws::{Error, ErrorResponse};
use stator_cluster::system_tables::SystemItems;
use stator_cognito_model::state::{AppClient, ClientSettings, PoolChange, PoolUpdate, UserPool};
use stator_gateway::{
    Authentication, Call, Category, ErrorReply, Gateway, GatewayDeps, Guarded, Handler, Peer, Probes, ReplyBody,
    Service, Services, Settings, reply,
};
use stator_mail::Mailer;
use stator_testkit::TestClock;
use stator_testkit_cluster::FakeCluster;
use std::{borrow::Cow, sync::Arc};

/// A gateway needs a default service.
struct NoService;

impl Handler for NoService {
    const NAME: &'static str = "none";
    type Request = ();
    type Reply = Response<ReplyBody>;
    type Error = ErrorResponse;

    fn operation(_: &()) -> Option<Cow<'static, str>> {
        None
    }

    fn category(_: &()) -> Category {
        Category::Data
    }

    async fn answer(&self, _: &mut (), _: &Call<'_>) -> Answer<Self::Reply> {
        Err(Error::UnknownOperation.into())
    }
}

impl Service for NoService {
    fn claim(&self, _: &Parts) -> Option<()> {
        None
    }

    fn refuse(_: &(), _: &Gateway, error: ErrorResponse) -> ErrorReply {
        reply::json_error(error, reply::JSON_1_1)
    }
}

/// The listener that receives a request, with the client's address.
#[derive(Clone, Copy)]
enum Source<'a> {
    Public(&'a str),
    ApiPort(&'a str),
}

/// A response's body, or an error's name and message.
type Outcome = Result<Value, String>;

pub(crate) struct Fixture {
    /// Its wall time moves only if a test sets it.
    pub clock: Arc<TestClock>,
    pub cognito: Arc<Cognito>,
    cluster: Arc<FakeCluster>,
    gateway: Arc<Gateway>,
    public: PublicApi,
}

impl Fixture {
    pub fn new() -> Fixture {
        stator_cognito_model::state::register();
        let (clock, cluster) = (TestClock::stopped_at(1_800_000_000_000), FakeCluster::new());
        let (environment, mut registry) = (stator_testkit::environment(clock.clone()), Registry::default());
        let dependencies = Dependencies {
            environment: environment.clone(),
            items: SystemItems { partition_client: cluster.clone(), tables: cluster.clone() },
            functions: None,
            mailer: Arc::new(Mailer::logging()),
            issuer_url: None,
            addresses: AddressLimits::new(environment.clone(), Box::new(|_, peer| Some(peer)), &mut registry),
        };
        let cognito = Arc::new(Cognito::new(dependencies, &mut registry));
        let settings = Settings { authentication: Authentication::Anyone, ..Settings::default() };
        let probes = Probes::new(Arc::new(|| Ok(())), registry);
        let services = Services::new(Arc::new(NoService))
            .with(Arc::new(CognitoApi(Guarded::new(cognito.clone()))))
            .with(Arc::new(OAuthApi(Guarded::new(cognito.clone()))));
        let deps = GatewayDeps { environment, tables: cluster.clone(), probes, settings, audit: None };
        let gateway = Gateway::new(deps, services);
        Fixture { public: PublicApi::new(gateway.clone(), cognito.clone()), clock, cognito, cluster, gateway }
    }

    /// Adds a pool without keys, whose client has the same id. Generating keys is slow, and needs real time.
    fn add_pool(&self, id: &str) {
        let pool = Arc::new(UserPool { id: id.to_owned(), ..UserPool::default() });
        let settings = ClientSettings { auth_flows: vec!["USER_PASSWORD_AUTH".into()], ..ClientSettings::default() };
        let client = PoolUpdate::CreateClient(Arc::new(AppClient { id: id.into(), settings, ..AppClient::default() }));
        for change in [PoolChange::Create(pool), PoolChange::Update(id.to_owned(), Box::new(client))] {
            self.cluster.step_at(change.into(), 0).unwrap();
        }
    }

    async fn send(&self, source: Source<'_>, request: Request<String>) -> Response<Vec<u8>> {
        let (head, body) = request.into_parts();
        let (Source::Public(address) | Source::ApiPort(address)) = source;
        let peer = Peer { address: Some(address.parse().unwrap()), ..Peer::default() };
        if let Source::Public(_) = source {
            return self.public.serve(PublicHost::Api, (head, body.into()), peer).await.map(Vec::from);
        }
        let response = self.gateway.route_complete(&head, body.into(), peer).await.unwrap();
        response.map(|body| body.chunks().flat_map(|chunk| chunk.to_vec()).collect())
    }

    async fn call_from(&self, source: Source<'_>, operation: &str, input: Value) -> Outcome {
        let prefix = Operation::TARGET_PREFIX.trim_end_matches('.');
        let request = Request::post("/")
            .header("host", "localhost")
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", format!("{prefix}.{operation}"));
        let response = self.send(source, request.body(input.to_string()).unwrap()).await;
        let body: Value = serde_json::from_slice(response.body()).unwrap();
        match response.headers().get("x-amzn-errortype") {
            Some(name) => Err(format!("{}: {body}", name.to_str().unwrap())),
            None => Ok(body),
        }
    }

    async fn call(&self, operation: &str, input: Value) -> Outcome {
        self.call_from(Source::ApiPort("127.0.0.1"), operation, input).await
    }
}

fn sign_in(client: &str, password: &str) -> Value {
    let parameters = json!({"USERNAME": "ada", "PASSWORD": password});
    json!({"ClientId": client, "AuthFlow": "USER_PASSWORD_AUTH", "AuthParameters": parameters})
}

#[track_caller]
fn assert_fails(outcome: Outcome, text: &str) {
    assert!(outcome.as_ref().is_err_and(|error| error.contains(text)), "{outcome:?}");
}
