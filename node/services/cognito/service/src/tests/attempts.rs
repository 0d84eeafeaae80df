use super::*;
use crate::{
    api::attributes::Writer,
    operations::{self, account::change_attributes},
    store,
};
use stator_cognito_model::users::{Attributes, EMAIL};
use stator_environment::Holder;

const PASSWORD: &str = "Correct-horse-1";

/// Returns a fixture with the pool and client `r_1`, which verifies email addresses.
fn with_pool() -> Fixture {
    let fixture = Fixture::new();
    let (id, schema) = ("r_1".to_owned(), crate::api::attributes::schema_of(Vec::new()).unwrap());
    let settings = ClientSettings { auth_flows: vec!["USER_PASSWORD_AUTH".into()], ..ClientSettings::default() };
    let mut pool = UserPool { id: id.clone(), schema, ..UserPool::default() };
    pool.clients.insert(id.clone(), Arc::new(AppClient { id, settings, ..AppClient::default() }));
    pool.settings.verifies_email = true;
    fixture.cluster.step_at(PoolChange::Create(Arc::new(pool)).into(), 0).unwrap();
    fixture
}

async fn sign_up(fixture: &Fixture) -> Outcome {
    let attributes = json!([{"Name": "email", "Value": "ada@example.com"}]);
    let input = json!({"ClientId": "r_1", "Username": "ada", "Password": PASSWORD, "UserAttributes": attributes});
    fixture.call("SignUp", input).await
}

#[tokio::test]
async fn sign_up_that_is_throttled_for_its_mail_can_be_retried() {
    let fixture = with_pool();
    let shares = Vec::from_iter(std::iter::from_fn(|| fixture.cognito.outside_calls.try_take(Holder::of("r_1"), 1)));
    assert_fails(sign_up(&fixture).await, "TooManyRequestsException");
    drop(shares);
    sign_up(&fixture).await.unwrap();
}

#[tokio::test]
async fn limits_of_a_user_end_when_a_clock_that_was_ahead_is_corrected() {
    let fixture = with_pool();
    let guess = json!({"ClientId": "r_1", "Username": "ada", "ConfirmationCode": "wrong"});
    let attempts = async |password_error, code_error| {
        assert_fails(fixture.call("InitiateAuth", sign_in("r_1", "wrong")).await, password_error);
        assert_fails(fixture.call("ConfirmSignUp", guess.clone()).await, code_error);
    };
    fixture.clock.set_ahead(30 * 86_400_000);
    sign_up(&fixture).await.unwrap();
    for _ in 0..5 {
        attempts("Incorrect username or password", "CodeMismatchException").await;
    }
    attempts("Password attempts exceeded", "LimitExceededException").await;
    fixture.clock.set_ahead(0);
    attempts("Incorrect username or password", "ExpiredCodeException").await;
}

#[tokio::test]
async fn change_of_attributes_sends_no_code_that_a_concurrent_change_has_kept_from_being_counted() {
    let fixture = with_pool();
    sign_up(&fixture).await.unwrap();
    let pool = fixture.cognito.find(|pools| pools.get("r_1").cloned()).await.unwrap().unwrap();
    let cx =
        &operations::Request { cognito: &fixture.cognito, lineage: Default::default(), network: None }.in_pool(pool);
    let user = store::get(cx, "ada").await.unwrap().unwrap();
    let change = async |email: &str| {
        let given = Attributes::from([(EMAIL.to_owned(), email.to_owned())]);
        change_attributes(cx, &user, given, Writer::Admin).await.map(drop).map_err(|error| error.short_name())
    };
    assert_eq!(change("other@example.com").await, Ok(()));
    assert_eq!(change("ada@example.com").await, Err("TooManyRequestsException"));
}
