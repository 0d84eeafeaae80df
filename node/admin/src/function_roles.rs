//! Counts the functions that are denied everything because their role is missing or does not trust Lambda.

use stator_catalog::Catalog;
use stator_cluster::admin::text;
use stator_iam::Iam;
use stator_lambda_model::state::LambdaCatalog;
use stator_lambda_service::may_assume;

/// Returns a line for the operator, or `None` if the role of every version of every function is usable.
pub(crate) fn unusable_roles_notice(catalog: &Catalog, now_ms: u64) -> Option<String> {
    let iam = catalog.section::<Iam>();
    // Before the first adoption, a missing role is unrestricted instead.
    let is_unusable = |function: &str, arn: &str| {
        (iam.has_adopted_roles() || iam.role_with_arn(arn).is_some()) && !may_assume(catalog, function, arn, now_ms)
    };
    let functions = catalog.functions().iter();
    let count = functions
        .filter(|function| function.all_versions().any(|one| is_unusable(&function.name, &one.configuration.role)))
        .count();
    (count > 0).then(|| {
        format!(
            "the role of {} (in at least one version) does not exist or cannot be assumed by Lambda, so all its \
             requests are denied; see docs/services/iam.md#roles-for-functions",
            text::counted(count as u64, "functions")
        )
    })
}
