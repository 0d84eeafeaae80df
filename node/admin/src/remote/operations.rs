//! The admin operations that are available on the client port, with their audit categories. Each is the IAM
//! action `stator:<name>`.

use stator_gateway::Category;

/// An admin operation that is available on the client port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    AccelerateTable,
    AddFaults,
    ClearFaults,
    DescribeCluster,
    DescribeTableBackups,
    DescribeTableRestore,
    FindLogs,
    GetHeatMap,
    GetMetrics,
    GetUsage,
    HoldNodes,
    Insights,
    ListConflicts,
    ListFaults,
    ListMappingLags,
    ListNodes,
    ListRegions,
    ListTables,
    MergeTable,
    RemoveNode,
    SplitTable,
    Status,
    Tail,
}

pub(super) const OPERATIONS: [(&str, Operation); 23] = [
    ("AccelerateTable", Operation::AccelerateTable),
    ("AddFaults", Operation::AddFaults),
    ("ClearFaults", Operation::ClearFaults),
    ("DescribeCluster", Operation::DescribeCluster),
    ("DescribeTableBackups", Operation::DescribeTableBackups),
    ("DescribeTableRestore", Operation::DescribeTableRestore),
    ("FindLogs", Operation::FindLogs),
    ("GetHeatMap", Operation::GetHeatMap),
    ("GetMetrics", Operation::GetMetrics),
    ("GetUsage", Operation::GetUsage),
    ("HoldNodes", Operation::HoldNodes),
    ("Insights", Operation::Insights),
    ("ListConflicts", Operation::ListConflicts),
    ("ListFaults", Operation::ListFaults),
    ("ListMappingLags", Operation::ListMappingLags),
    ("ListNodes", Operation::ListNodes),
    ("ListRegions", Operation::ListRegions),
    ("ListTables", Operation::ListTables),
    ("MergeTable", Operation::MergeTable),
    ("RemoveNode", Operation::RemoveNode),
    ("SplitTable", Operation::SplitTable),
    ("Status", Operation::Status),
    ("Tail", Operation::Tail),
];

impl Operation {
    pub(super) fn category(self) -> Category {
        match self {
            Operation::DescribeCluster
            | Operation::DescribeTableBackups
            | Operation::DescribeTableRestore
            | Operation::GetHeatMap
            | Operation::GetMetrics
            | Operation::ListFaults
            | Operation::ListMappingLags
            | Operation::ListRegions => Category::Monitoring,
            Operation::Status => Category::Diagnostic,
            _ => Category::Management,
        }
    }
}
