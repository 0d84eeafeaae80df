//! Formats the checks of a run as JUnit XML, for CI systems.

use crate::{
    record::RunRecord,
    verdict::{Verdict, checks},
};
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};
use std::{io, time::Duration};

const NAME: &str = "stator-chaos";

pub fn xml(record: &RunRecord) -> io::Result<String> {
    let mut suite = TestSuite::new(NAME);
    suite.set_time(Duration::from_micros(record.duration_us)).set_system_out(record.command.as_str());
    for check in checks(record) {
        let mut status = match check.verdict {
            Verdict::Valid => TestCaseStatus::success(),
            Verdict::Unknown => TestCaseStatus::non_success(NonSuccessKind::Error),
            Verdict::Invalid => TestCaseStatus::non_success(NonSuccessKind::Failure),
        };
        if let Some(first) = check.reasons.first() {
            status.set_message(first.as_str()).set_description(check.reasons.join("\n"));
        }
        let mut case = TestCase::new(check.name, status);
        case.set_classname(NAME);
        suite.add_test_case(case);
    }
    Report::new(NAME).add_test_suite(suite).to_string().map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::tests::valid_run;

    #[test]
    fn every_check_becomes_a_junit_test_case() {
        let mut record = valid_run();
        record.workload_results[0].result.add_violation("a <promise>", "\x1b[31mbro\0ken".to_owned(), Vec::new());
        record.faults[0].evidence = None;
        let xml = xml(&record).expect("format the checks");
        assert!(xml.contains("failures=\"1\" errors=\"1\""), "{xml}");
        assert!(xml.contains("a &lt;promise&gt;: broken") && !xml.contains("<promise>"), "{xml}");
        assert_eq!(xml.matches("<testcase ").count(), checks(&record).len());
    }
}
