//! The operations on provisioned concurrency.

use super::{Body, ControlCall, change_error};
use stator_aws::model::ToJson;
use stator_catalog::{Catalog, Change};
use stator_lambda_model::api::{
    FunctionReference, LambdaError,
    generated::{ListProvisionedConcurrencyConfigsRequest, Operation},
    operation::{ProvisionedView, configure_provisioned, put_provisioned, read_provisioned},
};

impl ControlCall<'_, '_> {
    pub(super) async fn answer_provisioned(&self, operation: Operation) -> Body {
        match operation {
            Operation::PutProvisionedConcurrencyConfig => {
                let (function, requested) = put_provisioned(self.input()?)?;
                self.provision(&function, Some(requested)).await?;
                let catalog = self.functions.tables.catalog();
                Ok(self.provisioned(&function, &catalog)?.get(function.qualifier_or_latest())?.to_json())
            }
            Operation::DeleteProvisionedConcurrencyConfig => {
                let function = read_provisioned(self.input()?)?;
                self.provision(&function, None).await.map(|()| Vec::new())
            }
            Operation::GetProvisionedConcurrencyConfig => {
                let function = read_provisioned(self.input()?)?;
                let catalog = self.catalog().await;
                Ok(self.provisioned(&function, &catalog)?.get(function.qualifier_or_latest())?.to_json())
            }
            Operation::ListProvisionedConcurrencyConfigs => {
                let input: ListProvisionedConcurrencyConfigsRequest = self.input()?;
                let function = FunctionReference::whole(&input.function_name)?;
                let catalog = self.catalog().await;
                Ok(self.provisioned(&function, &catalog)?.list(input).to_json())
            }
            other => super::urls::answer(self, other).await,
        }
    }

    async fn provision(&self, function: &FunctionReference, requested: Option<u32>) -> Result<(), LambdaError> {
        function.check(&self.owner)?;
        let change = Change::from(configure_provisioned(function, requested));
        self.functions.tables.change(change, self.deadline).await.map(drop).map_err(change_error)
    }

    fn provisioned<'a>(
        &'a self,
        function: &FunctionReference,
        catalog: &'a Catalog,
    ) -> Result<ProvisionedView<'a>, LambdaError> {
        ProvisionedView::new(function, catalog, self.functions.membership.alive(), &self.owner)
    }
}
