use super::*;
use stator_api_gateway_model::state::{Domain, Transaction};
use stator_catalog::testing;

fn cluster_with_custom_domain(name: &str) -> Catalog {
    let (mut catalog, mut transaction) = (testing::cluster(1), Transaction::for_test());
    transaction.put_domain(Domain { name: name.into(), ..Domain::default() });
    testing::step_at(&mut catalog, transaction.change(false).unwrap().unwrap(), 1).unwrap();
    catalog
}

fn apply(catalog: &mut Catalog, write: Write) -> Result<(), DistributionRefusal> {
    let expected_revision = Some(catalog.section::<Distributions>().revision());
    let result = testing::step_at(catalog, DistributionChange { expected_revision, revision: 1, write }, 1);
    result.map(drop).map_err(|refusal| refusal.get::<Distributions>().unwrap().clone())
}

fn put(id: &str, alias: &str) -> Write {
    Write::PutDistribution(Arc::new(Distribution { id: id.into(), aliases: vec![alias.into()], ..Default::default() }))
}

#[test]
fn lookup_by_host_prefers_exact_names_to_a_wildcard_alias() {
    let mut catalog = cluster_with_custom_domain("api.a.test");
    apply(&mut catalog, put("E1", "*.a.test")).unwrap();
    apply(&mut catalog, put("E2", "www.a.test")).unwrap();
    let hosts = ["x.a.test", "www.a.test", "api.a.test", "x.y.a.test", "e2.cloudfront.web", "e2.cloudfront.other"];
    let found = hosts.map(|host| distribution_for_host(&catalog, host, "web").map(|one| one.id.as_str()));
    assert_eq!(found, [Some("E1"), Some("E2"), None, None, Some("E2"), None]);
}

#[test]
fn put_with_a_name_in_use_is_refused_until_the_name_is_released() {
    let mut catalog = cluster_with_custom_domain("api.test");
    apply(&mut catalog, put("E1", "a.test")).unwrap();
    for name in ["a.test", "api.test"] {
        assert_eq!(apply(&mut catalog, put("E2", name)), Err(DistributionRefusal::AliasInUse(name.into())));
    }
    apply(&mut catalog, put("E1", "b.test")).unwrap();
    apply(&mut catalog, put("E2", "a.test")).unwrap();
}

#[test]
fn change_with_a_stale_revision_or_over_the_quota_is_refused() {
    let development = FunctionStage { code: vec![0; SECTION_BYTES_MAX].into(), ..FunctionStage::default() };
    let write = Write::PutFunction(Arc::new(Function { development, ..Function::default() }));
    for (expected, refusal) in [(7, DistributionRefusal::StaleRevision), (0, DistributionRefusal::Quota)] {
        let change = DistributionChange { expected_revision: Some(expected), revision: 1, write: write.clone() };
        assert_eq!(Distributions::default().changed(change, &Apis::default()).err(), Some(refusal));
    }
}
