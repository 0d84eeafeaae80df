use super::*;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use proptest::prelude::*;
use stator_catalog::ClusterKeys;

fn key(current: u8) -> SessionKey {
    SessionKey(ClusterKeys { current: [current; 32], others: Vec::new() })
}

fn session(role: RoleSession) -> Session {
    Session { issued_ms: 1_000, expires_ms: 5_000, parent_key: None, principal: Principal::Role(Box::new(role)) }
}

fn open_with(key: &SessionKey, credentials: &Credentials, now_ms: u64) -> Result<Session, SessionError> {
    key.open(&credentials.access_key, &credentials.token.0, now_ms).map(|(session, _)| session)
}

proptest! {
    #[test]
    fn open_returns_the_issued_session_and_secret(
        name in any::<String>(),
        policy in any::<Option<String>>(),
        tags in prop::collection::btree_map(any::<String>(), any::<String>(), 0..5),
        random in any::<[u128; 2]>(),
    ) {
        let session = session(RoleSession { name, policy, tags, ..RoleSession::default() });
        let Credentials { access_key, secret, token } = key(1).issue(&session, random).unwrap();
        prop_assert!(access_key.len() == 20 && access_key.starts_with("ASIA") && !access_key.starts_with("ASIAF"));
        prop_assert_eq!(key(1).open(&access_key, &token.0, 0), Ok((session, Arc::from(secret.0))));
    }

    #[test]
    fn open_rejects_a_token_with_a_flipped_bit_or_a_missing_end(at in any::<prop::sample::Index>(), bit in 0..8_u8) {
        let credentials = key(1).issue(&session(RoleSession::default()), [1, 2]).unwrap();
        let mut bytes = STANDARD.decode(&credentials.token.0).unwrap();
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        for damaged in [&bytes[..], &bytes[..at]] {
            let outcome = key(1).open(&credentials.access_key, &STANDARD.encode(damaged), 0);
            prop_assert_eq!(outcome, Err(SessionError::Invalid));
        }
    }
}

#[test]
fn token_is_valid_only_for_its_access_key_and_cluster_until_it_expires() {
    let session = session(RoleSession::default());
    let (credentials, other) = (key(1).issue(&session, [1, 2]).unwrap(), key(1).issue(&session, [3, 2]).unwrap());
    assert_eq!(open_with(&key(1), &credentials, 4_999), Ok(session));
    assert_eq!(open_with(&key(1), &credentials, 5_000), Err(SessionError::Expired));
    assert_eq!(open_with(&key(2), &credentials, 0), Err(SessionError::Invalid));
    assert_eq!(key(1).open(&other.access_key, &credentials.token.0, 0), Err(SessionError::Invalid));
    assert_ne!(credentials.secret, other.secret);
}

#[test]
fn token_keeps_its_secret_while_the_previous_ca_is_accepted() {
    let credentials = key(1).issue(&session(RoleSession::default()), [1, 2]).unwrap();
    let rotated = SessionKey(ClusterKeys { current: [2; 32], others: vec![[3; 32], [1; 32]] });
    let (_, secret) = rotated.open(&credentials.access_key, &credentials.token.0, 0).unwrap();
    assert_eq!(*secret, *credentials.secret.0);
}

#[test]
fn issue_refuses_a_session_that_exceeds_the_token_size() {
    let with_policy = |bytes| session(RoleSession { policy: Some(" ".repeat(bytes)), ..RoleSession::default() });
    assert!(key(1).issue(&with_policy(5_900), [1, 2]).is_ok());
    assert!(matches!(key(1).issue(&with_policy(6_000), [1, 2]), Err(TokenTooLarge(bytes)) if bytes > TOKEN_BYTES_MAX));
}

#[test]
fn session_policies_restrict_the_session_even_if_their_managed_policy_is_gone() {
    assert_eq!(RoleSession::default().policies(&Iam::default()), None);
    let policy_ids = [("arn:aws:iam::1:policy/gone".into(), "ANPA1".into())].into();
    let session = RoleSession { policy_ids, ..RoleSession::default() };
    assert_eq!(*session.policies(&Iam::default()).unwrap()[0].policy, Policy::deny_all());
}

/// Nodes of different releases open each other's tokens, so the format must not change within a version.
#[test]
fn token_of_version_1_keeps_its_encoding() {
    let session = Session { principal: Principal::KeyOwner, ..session(RoleSession::default()) };
    let credentials = key(1).issue(&session, [1, 2]).unwrap();
    assert_eq!(credentials.access_key, "ASIABAAAAAAAAAAAAAAA");
    assert_eq!(credentials.secret.0, "fgoafwicSipA6vFDcgKE9Cm1/Pnt27SUd6QlSSLU");
    assert_eq!(credentials.token.0, "AQIAAAAAAAAAAAAAAAAAAAAbrrLJ3h0WVrNwNNMqmn39VWWUlf1Uuw==");
}
