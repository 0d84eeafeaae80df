//! AddPermission, RemovePermission and GetPolicy. Function policies are stored and returned but not enforced: an access
//! key may invoke any function in its cluster.

use super::{FUNCTION, IN_QUERY_QUALIFIER, QUALIFIER, REVISION, function, revision, revision_text};
use crate::{
    error_table::LambdaError,
    names::FunctionReference,
    patterns,
    request::{HttpRequest, QueryMembers, QueryType},
};
use serde_json::{Map, Value, json};
use stator_catalog::{Function, FunctionChange, FunctionChangeKind, FunctionRefusal, LATEST};
use stator_dynamodb_api::{
    arn::Owner,
    reader::{Member, Shape, StringRule, Structure},
};

static ADD: Structure = Structure {
    name: "AddPermissionRequest",
    members: &[
        FUNCTION,
        QUALIFIER,
        Member::required("StatementId", &patterns::STATEMENT_ID),
        Member::required("Action", &patterns::ACTION),
        Member::required("Principal", &patterns::PRINCIPAL),
        Member::optional("SourceArn", &patterns::SOURCE_ARN),
        Member::optional("SourceAccount", &patterns::ACCOUNT),
        Member::optional("EventSourceToken", &patterns::EVENT_TOKEN),
        Member::optional("PrincipalOrgID", &patterns::ORGANIZATION),
        Member::optional("FunctionUrlAuthType", &Shape::String(StringRule::Enum(&["NONE", "AWS_IAM"]))),
        Member::optional("InvokedViaFunctionUrl", &Shape::Boolean),
        REVISION,
    ],
};
static REMOVE: Structure = Structure {
    name: "RemovePermissionRequest",
    members: &[FUNCTION, QUALIFIER, Member::required("StatementId", &patterns::STATEMENT_ID), REVISION],
};
const REMOVE_IN_QUERY: QueryMembers = &[("Qualifier", QueryType::Text), ("RevisionId", QueryType::Text)];

/// Returns the key under which a policy is stored: the version or alias, or an empty string for the function itself.
fn policy_qualifier(function: &FunctionReference) -> Result<String, LambdaError> {
    match function.qualifier.as_deref() {
        None => Ok(String::new()),
        Some(LATEST) => Err(LambdaError::invalid("We currently do not support adding policies for $LATEST.")),
        Some(qualifier) => Ok(qualifier.to_owned()),
    }
}

/// A validated AddPermission request.
#[derive(Clone, PartialEq, Debug)]
pub struct AddPermission {
    /// The function that the request refers to.
    pub function: FunctionReference,
    qualifier: String,
    statement_id: String,
    statement: String,
    expected_revision: Option<u128>,
}

impl AddPermission {
    /// Parses and validates the request, and builds the policy statement.
    pub fn parse(request: &HttpRequest<'_>, owner: &Owner) -> Result<AddPermission, LambdaError> {
        let read = request.read(IN_QUERY_QUALIFIER, &ADD)?;
        let members = read.members();
        let function = function(members)?;
        let qualifier = policy_qualifier(&function)?;
        let text = |name: &str| members.text(name).map(str::to_owned);
        let statement_id = text("StatementId").unwrap_or_default();
        let mut conditions = Map::new();
        for (operator, name, value) in [
            ("ArnLike", "AWS:SourceArn", text("SourceArn")),
            ("StringEquals", "AWS:SourceAccount", text("SourceAccount")),
            ("StringEquals", "lambda:EventSourceToken", text("EventSourceToken")),
            ("StringEquals", "aws:PrincipalOrgID", text("PrincipalOrgID")),
            ("StringEquals", "lambda:FunctionUrlAuthType", text("FunctionUrlAuthType")),
            (
                "Bool",
                "lambda:InvokedViaFunctionUrl",
                members.flag("InvokedViaFunctionUrl").map(|flag| flag.to_string()),
            ),
        ] {
            let (Some(value), entry) = (value, conditions.entry(operator)) else { continue };
            if let Some(tests) = entry.or_insert_with(|| json!({})).as_object_mut() {
                tests.insert(name.to_owned(), value.into());
            }
        }
        conditions.retain(|_, tests| tests.as_object().is_some_and(|tests| !tests.is_empty()));
        let mut statement = json!({
            "Sid": statement_id,
            "Effect": "Allow",
            "Principal": principal(&text("Principal").unwrap_or_default()),
            "Action": text("Action").unwrap_or_default(),
            "Resource": owner.function_arn(&function.name, function.qualifier.as_deref()),
        });
        if let (false, Some(parts)) = (conditions.is_empty(), statement.as_object_mut()) {
            parts.insert("Condition".to_owned(), conditions.into());
        }
        let statement = statement.to_string();
        Ok(AddPermission { function, qualifier, statement_id, statement, expected_revision: revision(members) })
    }

    /// Returns the catalog change that adds the statement. `revision` is the new, random `RevisionId`.
    pub fn change(&self, revision: u128) -> FunctionChange {
        let kind = FunctionChangeKind::AddPermission {
            qualifier: self.qualifier.clone(),
            statement_id: self.statement_id.clone(),
            statement: self.statement.clone(),
        };
        FunctionChange {
            function: self.function.name.clone(),
            kind,
            revision,
            expected_revision: self.expected_revision,
        }
    }

    /// Returns the response body, which contains the new statement.
    pub fn json(&self) -> Value {
        json!({ "Statement": self.statement })
    }
}

/// Renders the `Principal` element of a statement from `*`, an account id, an ARN or a service name.
fn principal(given: &str) -> Value {
    if given == "*" {
        return json!("*");
    }
    if patterns::is_account(given) {
        return json!({ "AWS": format!("arn:aws:iam::{given}:root") });
    }
    if given.starts_with("arn:") { json!({ "AWS": given }) } else { json!({ "Service": given }) }
}

/// A validated RemovePermission request.
#[derive(Clone, PartialEq, Debug)]
pub struct RemovePermission {
    /// The function that the request refers to.
    pub function: FunctionReference,
    qualifier: String,
    statement_id: String,
    expected_revision: Option<u128>,
}

impl RemovePermission {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<RemovePermission, LambdaError> {
        let read = request.read_head(REMOVE_IN_QUERY, &REMOVE)?;
        let members = read.members();
        let function = function(members)?;
        Ok(RemovePermission {
            qualifier: policy_qualifier(&function)?,
            function,
            statement_id: members.text("StatementId").unwrap_or_default().to_owned(),
            expected_revision: revision(members),
        })
    }

    /// Returns the catalog change that removes the statement. `revision` is the new, random `RevisionId`.
    pub fn change(&self, revision: u128) -> FunctionChange {
        let kind = FunctionChangeKind::RemovePermission {
            qualifier: self.qualifier.clone(),
            statement_id: self.statement_id.clone(),
        };
        FunctionChange {
            function: self.function.name.clone(),
            kind,
            revision,
            expected_revision: self.expected_revision,
        }
    }
}

/// Returns the response body of GetPolicy. Fails if the function, version or alias has no policy.
pub fn policy_json(function: &Function, qualifier: Option<&str>) -> Result<Value, LambdaError> {
    let Some(policy) = function.policies.get(qualifier.unwrap_or_default()) else {
        return Err(LambdaError::Refused(FunctionRefusal::NotFound(
            "The resource you requested does not exist.".to_owned(),
        )));
    };
    // AddPermission stored each statement as JSON text, so the statements can simply be joined.
    let statements: Vec<&str> = policy.statements.values().map(String::as_str).collect();
    let text = format!(r#"{{"Version":"2012-10-17","Id":"default","Statement":[{}]}}"#, statements.join(","));
    Ok(json!({ "Policy": text, "RevisionId": revision_text(policy.revision) }))
}
