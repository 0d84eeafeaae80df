//! The account's settings. The log role is stored and returned without effect.

use crate::{
    state::Transaction,
    v1::{error::Result, generated as wire, patch, values::set_entry},
};

const LOG_ROLE: &str = "cloudwatchRoleArn";

pub fn get(transaction: &Transaction, _: wire::GetAccountRequest) -> Result<wire::Account> {
    Ok(wire::Account {
        api_key_version: Some("4".into()),
        cloudwatch_role_arn: transaction.account().remove(LOG_ROLE),
        features: Some(vec!["UsagePlans".into()]),
    })
}

pub fn update(transaction: &mut Transaction, input: wire::UpdateAccountRequest) -> Result<wire::Account> {
    let mut account = transaction.account();
    for patch in patch::parse(input.patch_operations)? {
        match patch.path.as_str() {
            LOG_ROLE => set_entry(&mut account, LOG_ROLE, patch.optional()),
            _ => return Err(patch.invalid_path()),
        }
    }
    transaction.put_account(account);
    get(transaction, wire::GetAccountRequest {})
}
