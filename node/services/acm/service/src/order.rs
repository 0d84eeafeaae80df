//! One attempt to obtain a certificate with http-01 challenges (RFC 8555, sections 7.4 and 8.3).

use crate::{
    AcmeSettings,
    client::AcmeClient,
    state::{Certificate, CertificateChange, CertificateRefusal, Certificates, Issued, Order as StoredOrder},
    x509,
};
use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Error, Identifier, Key, NewOrder, Order, OrderStatus,
    Problem, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use stator_catalog::Secret;
use stator_cluster::{ChangeError, Node};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that the other nodes get to receive the challenges, because the certificate authority may ask any node.
const PROPAGATION_DELAY: Duration = Duration::from_secs(2);
const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(70));
const TOKEN_BYTES_MAX: usize = 256;

/// The reason why an attempt failed.
pub(crate) enum Failure {
    /// The next attempt can continue the same order.
    Transient(String),
    /// The next attempt needs a new order.
    Permanent(String),
    Catalog(ChangeError),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        // hyper's own message omits the cause.
        let (mut text, mut source) = (error.to_string(), std::error::Error::source(&error));
        while let Some(cause) = source {
            (text, source) = (format!("{text}: {cause}"), cause.source());
        }
        match error {
            Error::Api(problem) if !is_transient(&problem) => Failure::Permanent(text),
            _ => Failure::Transient(text),
        }
    }
}

impl From<rcgen::Error> for Failure {
    fn from(error: rcgen::Error) -> Failure {
        Failure::Permanent(format!("cannot create the certificate signing request: {error}"))
    }
}

fn is_transient(problem: &Problem) -> bool {
    let name = problem.r#type.as_deref().and_then(|urn| urn.strip_prefix("urn:ietf:params:acme:error:"));
    // `orderNotReady` means that a former leader has finalized the order meanwhile.
    matches!(name, Some("badNonce" | "orderNotReady" | "rateLimited" | "serverInternal"))
}

pub(crate) struct Attempt<'a> {
    pub node: &'a Node,
    pub certificate: Certificate,
    /// The time before which the certificate authority wants no further attempt.
    pub retry_at_ms: Arc<AtomicU64>,
}

impl Attempt<'_> {
    /// Continues the certificate's order, or places a new one.
    pub async fn run(&mut self, settings: &AcmeSettings) -> Result<Issued, Failure> {
        let account = self.account(settings).await?;
        let stored = match self.certificate.acme.as_ref().and_then(|acme| acme.order.clone()) {
            Some(stored) if stored.directory == settings.directory => stored,
            _ => self.place_order(&account, settings).await?,
        };
        let mut order = account.order(stored.url.clone()).await?;
        if order.state().status == OrderStatus::Pending {
            self.node.environment().sleep(PROPAGATION_DELAY).await;
            validate(&mut order).await?;
        }
        match order.state().status {
            // Fetch the order again, because it caches its authorizations.
            OrderStatus::Invalid => return Err(Failure::Permanent(rejection(account.order(stored.url).await?).await)),
            OrderStatus::Ready => {
                let request = signing_request(&self.certificate.names, &stored.private_key.0)?;
                order.finalize_csr(&request).await?;
            }
            OrderStatus::Pending | OrderStatus::Processing | OrderStatus::Valid => {}
        }
        let pem = order.poll_certificate(&POLLING).await?;
        let chain = x509::parse_chain(pem.as_bytes()).map_err(Failure::Permanent)?;
        let now_ms = self.node.environment().clock.wall_ms();
        let (names, issued) = x509::inspect(&chain, stored.private_key, now_ms).map_err(Failure::Permanent)?;
        match self.certificate.names.iter().find(|name| !names.contains(name)) {
            Some(name) => Err(Failure::Permanent(format!("the issued certificate lacks the name {name}"))),
            None => Ok(issued),
        }
    }

    /// Registers the cluster's account key. For a known key this returns the existing account (RFC 8555, 7.3.1).
    async fn account(&self, settings: &AcmeSettings) -> Result<Account, Failure> {
        let stored = self.node.catalog().section::<Certificates>().account_key().cloned();
        let secret = match stored {
            Some(secret) => secret,
            None => {
                let secret = Secret(Key::generate_pkcs8()?.1.secret_pkcs8_der().to_vec());
                self.change(CertificateChange::SetAccountKey(secret.clone())).await.map_err(Failure::Catalog)?;
                secret
            }
        };
        let (environment, load_tls) = (self.node.environment(), settings.load_tls.clone());
        let tls = environment.blocking(move || load_tls()).await;
        let tls = tls.unwrap_or_else(|| Err("the node is stopping".to_owned())).map_err(Failure::Transient)?;
        let client = Box::new(AcmeClient::new(tls, environment.clone(), self.retry_at_ms.clone())?);
        let der = PrivatePkcs8KeyDer::from(secret.0);
        let key = (Key::from_pkcs8_der(der.clone_key())?, PrivateKeyDer::Pkcs8(der));
        let (account, _) = Account::builder_with_http(client).create_from_key(key, settings.directory.clone()).await?;
        if let Some(contact) = &settings.contact {
            let url = format!("mailto:{contact}");
            account.update_contacts(&[url.as_str()]).await?;
        }
        Ok(account)
    }

    /// Places an order, and stores it with its challenges and a new private key.
    async fn place_order(&mut self, account: &Account, settings: &AcmeSettings) -> Result<StoredOrder, Failure> {
        let identifiers: Vec<_> = self.certificate.names.iter().cloned().map(Identifier::Dns).collect();
        let mut order = account.new_order(&NewOrder::new(&identifiers)).await?;
        let (mut authorizations, mut challenges) = (order.authorizations(), BTreeMap::new());
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            match authorization.challenge(ChallengeType::Http01) {
                Some(challenge) if challenge.token.len() <= TOKEN_BYTES_MAX && challenges.len() < identifiers.len() => {
                    challenges.insert(challenge.token.clone(), challenge.key_authorization().as_str().to_owned());
                }
                _ => return Err(Failure::Permanent("the order has no usable http-01 challenge".to_owned())),
            }
        }
        let private_key = Secret(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_der());
        let stored =
            StoredOrder { directory: settings.directory.clone(), url: order.url().to_owned(), private_key, challenges };
        self.set_order(Some(stored.clone()));
        self.store().await.map_err(Failure::Catalog)?;
        self.adopt_revision()?;
        Ok(stored)
    }

    pub fn set_order(&mut self, order: Option<StoredOrder>) {
        if let Some(acme) = &mut self.certificate.acme {
            acme.order = order;
        }
    }

    /// Writes the certificate to the catalog, unless it has changed there.
    pub async fn store(&self) -> Result<(), ChangeError> {
        self.change(CertificateChange::Replace(Box::new(self.certificate.clone()))).await
    }

    /// Reads the revision that [`Attempt::store`] has created. Fails if another write has followed it.
    fn adopt_revision(&mut self) -> Result<(), Failure> {
        match self.node.catalog().section::<Certificates>().get(&self.certificate.arn) {
            Some(stored) if stored.acme == self.certificate.acme => self.certificate.revision = stored.revision,
            _ => return Err(Failure::Catalog(ChangeError::Refused(CertificateRefusal::Conflict.into()))),
        }
        Ok(())
    }

    async fn change(&self, change: CertificateChange) -> Result<(), ChangeError> {
        self.node.change(change.into(), self.node.deadline(CHANGE_TIMEOUT)).await.map(drop)
    }
}

/// Asks the certificate authority to fetch the challenges, and waits until the order is ready or invalid.
async fn validate(order: &mut Order) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Http01)
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
    }
    order.poll_ready(&POLLING).await.map(drop)
}

/// Returns the reason why an order is invalid. Some authorities give it only in the failed challenge.
async fn rejection(mut order: Order) -> String {
    let mut problem = order.state().error.clone();
    let mut authorizations = order.authorizations();
    while problem.is_none()
        && let Some(Ok(authorization)) = authorizations.next().await
    {
        problem = authorization.challenges.iter().find_map(|challenge| challenge.error.clone());
    }
    problem.map_or_else(|| "the order has expired or was rejected".to_owned(), |problem| problem.to_string())
}

/// Returns a PKCS #10 request in DER.
fn signing_request(names: &[String], private_key: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
    let mut parameters = CertificateParams::new(names.to_vec())?;
    // An authority would take rcgen's default common name for another domain.
    parameters.distinguished_name = DistinguishedName::new();
    Ok(parameters.serialize_request(&KeyPair::try_from(private_key)?)?.der().to_vec())
}
