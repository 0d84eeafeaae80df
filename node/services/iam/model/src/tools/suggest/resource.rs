//! Turns the resource of an audited decision into a value for a policy's `Resource`.

use stator_aws::arn::Arn;

/// The audit log cuts an ARN at the last character boundary within 512 bytes, so one of this length may be incomplete.
const TRUNCATED_BYTES_MIN: usize = 509;

/// For each service, the texts that precede a generated id. The next run of an application meets other ids.
const GENERATED_IDS: [(&str, &[&str]); 4] = [
    ("application-autoscaling", &["scalable-target/"]),
    ("dynamodb", &["/stream/", "/backup/", "/export/", "/import/", "bulk-operation/"]),
    ("lambda", &["event-source-mapping:"]),
    ("logs", &[":log-stream:"]),
];

/// Returns the narrowest pattern that covers the resource and its successors, or `None` if there is none.
pub(super) fn pattern(action: &str, resource: &str) -> Option<String> {
    if resource == "*" {
        return Some(resource.to_owned());
    }
    let arn = Arn::parse(resource).filter(|_| resource.len() < TRUNCATED_BYTES_MIN)?;
    // Wildcards cannot be escaped before the last part of an ARN.
    let head = resource.strip_suffix(arn.resource).filter(|head| !head.contains(['*', '?', '$']))?;
    Some(match wildcard_prefix(action, arn) {
        Some(prefix) => format!("{head}{}*", escape(prefix)),
        None => format!("{head}{}", escape(arn.resource)),
    })
}

/// Returns the start of the ARN's last part, if the rest must be a wildcard.
fn wildcard_prefix<'a>(action: &str, arn: Arn<'a>) -> Option<&'a str> {
    // Skip a table's name, which may be a word such as `stream`.
    let start = arn.resource.strip_prefix("table/").map_or(Some(0), |rest| Some("table/".len() + rest.find('/')?))?;
    let markers = GENERATED_IDS.iter().filter(|(service, _)| *service == arn.service).flat_map(|(_, markers)| *markers);
    for marker in markers {
        let is_at_start = |at: &usize| *at == 0 || arn.service == "logs";
        if let Some(at) = arn.resource.get(start..)?.find(marker).filter(is_at_start) {
            return arn.resource.get(..start + at + marker.len());
        }
    }
    // In these cases the node itself ends the ARN with a wildcard.
    let prefix = arn.resource.strip_suffix('*')?;
    let is_log_group = arn.service == "logs" && prefix.ends_with(':') && prefix != "log-group:";
    (arn.service == "s3" || is_log_group || action == "logs:DescribeLogGroups").then_some(prefix)
}

/// Escapes wildcards and variables, so that a name that a client chose cannot widen the policy.
fn escape(text: &str) -> String {
    text.replace("${", "${$}{").replace('*', "${*}").replace('?', "${?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_generalizes_only_generated_ids_and_escapes_wildcards() {
        for (service, resource, expected) in [
            ("dynamodb", "table/a", "table/a"),
            ("dynamodb", "table/stream/index/backup", "table/stream/index/backup"),
            ("dynamodb", "table/a/stream/2030-01-31T12:00:00.000", "table/a/stream/*"),
            ("dynamodb", "table/a/backup/01-ab", "table/a/backup/*"),
            ("dynamodb", "bulk-operation/01", "bulk-operation/*"),
            ("dynamodb", "table/*", "table/${*}"),
            ("dynamodb", "table/${a}?", "table/${$}{a}${?}"),
            ("lambda", "function:f:$LATEST", "function:f:$LATEST"),
            ("logs", "log-group:*:*", "log-group:${*}:*"),
            ("logs", "log-group:*", "log-group:${*}"),
            ("logs", "log-group:/a:log-stream:b", "log-group:/a:log-stream:*"),
            ("s3", "bucket/prefix*", "bucket/prefix*"),
        ] {
            let arn = |resource: &str| format!("arn:aws:{service}:r:1:{resource}");
            assert_eq!(pattern("a:B", &arn(resource)), Some(arn(expected)));
        }
        for resource in ["orders", "arn:aws:dynamodb:*:1:table/a", &format!("arn:aws:s3:::{}", "a".repeat(499))] {
            assert_eq!(pattern("a:B", resource), None);
        }
    }
}
