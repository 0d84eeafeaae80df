//! Recognizes Lambda requests and limits their size, before their body is read.

use crate::api::Operation;
use stator_aws::rest::RouteMatch;

/// Maximum size in bytes of a request body that carries code: 50 MB in base64, plus a small allowance. Lambda's error
/// message states the same number.
pub const CODE_BODY_BYTES_MAX: usize = 69_905_067;
/// Maximum size in bytes of a request body that carries neither code nor a payload.
const BODY_BYTES_MAX: usize = 1 << 20;

impl Operation {
    /// Returns the maximum size of the request body in bytes. Operations that carry code or a payload have higher
    /// limits.
    pub fn body_bytes_max(self) -> usize {
        match self {
            Operation::CreateFunction | Operation::UpdateFunctionCode | Operation::PublishLayerVersion => {
                CODE_BODY_BYTES_MAX
            }
            Operation::Invoke | Operation::InvokeAsync | Operation::InvokeWithResponseStream => {
                crate::api::operation::PAYLOAD_BYTES_MAX + (1 << 10)
            }
            _ => BODY_BYTES_MAX,
        }
    }
}

/// Finds the operation of a request. Unlike [`Operation::route`], it distinguishes operations that have the same path.
pub fn route(method: &str, path: &str, query: &str) -> Option<RouteMatch<Operation>> {
    use Operation::{
        GetLayerVersionByArn, GetProvisionedConcurrencyConfig, ListLayers, ListProvisionedConcurrencyConfigs,
    };
    let routed = Operation::route(method, path)?;
    let (parameter, with, without) = match routed.operation {
        GetLayerVersionByArn | ListLayers => ("find=LayerVersion", GetLayerVersionByArn, ListLayers),
        GetProvisionedConcurrencyConfig | ListProvisionedConcurrencyConfigs => {
            ("List=ALL", ListProvisionedConcurrencyConfigs, GetProvisionedConcurrencyConfig)
        }
        _ => return Some(routed),
    };
    let operation = if query.split('&').any(|pair| pair == parameter) { with } else { without };
    Some(RouteMatch { operation, ..routed })
}

/// Returns whether a path belongs to the Lambda API. Lambda paths start with an API version date, as in
/// `/2015-03-31/functions`.
pub fn is_lambda_path(path: &str) -> bool {
    let mut bytes = path.bytes();
    "/20dd-dd-dd/".bytes().all(|expected| {
        bytes.next().is_some_and(|byte| if expected == b'd' { byte.is_ascii_digit() } else { byte == expected })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_distinguishes_operations_with_the_same_path_by_their_query() {
        let provisioned = "/2019-09-30/functions/f/provisioned-concurrency";
        for (path, query, expected) in [
            ("/2018-10-31/layers", "", Operation::ListLayers),
            ("/2018-10-31/layers", "Arn=a&find=LayerVersion", Operation::GetLayerVersionByArn),
            (provisioned, "Qualifier=1", Operation::GetProvisionedConcurrencyConfig),
            (provisioned, "List=ALL&MaxItems=1", Operation::ListProvisionedConcurrencyConfigs),
        ] {
            assert_eq!(route("GET", path, query).map(|routed| routed.operation), Some(expected));
        }
    }

    #[test]
    fn route_returns_the_operation_and_path_parameters() {
        let routed = |method, path| Operation::route(method, path).map(|routed| (routed.operation, routed.members));
        let function = |name: &str| vec![("FunctionName", name.to_owned())];
        for path in ["/2015-03-31/functions", "/2015-03-31/functions/"] {
            assert_eq!(routed("POST", path), Some((Operation::CreateFunction, vec![])));
            assert_eq!(routed("GET", path), Some((Operation::ListFunctions, vec![])));
        }
        assert_eq!(
            routed("GET", "/2015-03-31/functions/arn%3Aaws%3Alambda%3Aus-east-1%3A000000000000%3Afunction%3Af"),
            Some((Operation::GetFunction, function("arn:aws:lambda:us-east-1:000000000000:function:f")))
        );
        assert_eq!(routed("POST", "/2015-03-31/functions/f/invocations"), Some((Operation::Invoke, function("f"))));
        let alias = Some((Operation::GetAlias, vec![("FunctionName", "f".to_owned()), ("Name", "live".to_owned())]));
        assert_eq!(routed("GET", "/2015-03-31/functions/f/aliases/live"), alias);
        let tags = routed("GET", "/2017-03-31/tags/arn:aws:lambda:us-east-1:000000000000:function:f");
        assert_eq!(tags.map(|(operation, _)| operation), Some(Operation::ListTags));
        for (method, path) in [
            ("PATCH", "/2015-03-31/functions"),
            ("GET", "/2015-03-31/functionsx"),
            ("GET", "/2015-03-31/functions/f/aliases/live/more"),
            ("GET", "/2015-03-31/functions//configuration"),
            ("GET", "/2015-03-31/functions/%zz"),
            ("GET", "/2015-03-31/functions/%ff"),
            ("GET", ""),
            ("GET", "/"),
        ] {
            assert_eq!(routed(method, path), None, "{method} {path}");
        }
    }
}
