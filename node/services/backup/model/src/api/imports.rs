//! ImportTable, DescribeImport and ListImports. As in DynamoDB, problems with the bucket do not fail the request. They
//! make the import fail later.

pub mod bulk;
mod members;
#[cfg(test)]
mod tests;

use crate::{
    api::{
        bucket_members::{BUCKET, BUCKET_OWNER},
        error::ImportError,
    },
    state::{
        BackupCatalog,
        import::{Import, ImportChange, InputFormat, Request, Source, TableParameters},
    },
};
use members::{JOB_ARN, Page};
use stator_aws::{
    arn::Owner,
    reader::{self, Member, Members, Shape, StringRule, Structure},
    render::{self, List, Object},
};
use stator_catalog::{Catalog, Change, JobId, TableSpec};
use stator_dynamodb_model::{
    api::{ApiError, arn, operation::TableReference},
    control::{CreateTable, global_indexes, table_members, vector_indexes},
};
use stator_item::json::Json;
use std::collections::BTreeSet;

/// The log group for import errors. Each import writes to the log stream `<id>/error`.
pub const LOG_GROUP: &str = "/aws-dynamodb/imports";

static SOURCE: Structure = Structure { name: "S3BucketSource", members: &[BUCKET_OWNER, BUCKET, members::KEY_PREFIX] };
const DELIMITER: Shape = Shape::String(StringRule::Pattern {
    regex: r"[,;:|\t ]",
    matches: |text| text.len() == 1 && ",;:|\t ".contains(text),
    min: 1,
    max: 1,
});
const COLUMN: Shape = Shape::String(StringRule::Pattern {
    regex: r"[\x20-\x21\x23-\x2B\x2D-\x7E]*",
    matches: |text| text.bytes().all(|byte| (b' '..=b'~').contains(&byte) && !b"\",".contains(&byte)),
    min: 1,
    max: 65_536,
});
static CSV: Structure = Structure {
    name: "CsvOptions",
    members: &[
        Member::optional("Delimiter", &DELIMITER),
        Member::optional("HeaderList", &Shape::List { of: &COLUMN, min: 1, max: 255 }),
    ],
};
static FORMAT_OPTIONS: Structure =
    Structure { name: "InputFormatOptions", members: &[Member::optional("Csv", &Shape::Structure(&CSV))] };
static PARAMETERS: Shape = Shape::Structure(&Structure {
    name: "TableCreationParameters",
    members: &[
        Member::required("TableName", &Shape::NAME),
        Member::required("AttributeDefinitions", &table_members::ATTRIBUTE_DEFINITIONS),
        Member::required("KeySchema", &table_members::KEY_SCHEMA),
        table_members::BILLING_MODE,
        table_members::PROVISIONED_THROUGHPUT,
        table_members::ON_DEMAND_THROUGHPUT,
        table_members::SSE_SPECIFICATION,
        Member::optional("GlobalSecondaryIndexes", &global_indexes::INDEXES),
        Member::optional("VectorIndexes", &vector_indexes::INDEXES),
    ],
});
static IMPORT_INPUT: Structure = Structure {
    name: "ImportTableInput",
    members: &[
        members::CLIENT_TOKEN,
        Member::required("S3BucketSource", &Shape::Structure(&SOURCE)),
        Member::required("InputFormat", &Shape::String(StringRule::Enum(&["DYNAMODB_JSON", "ION", "CSV"]))),
        Member::optional("InputFormatOptions", &Shape::Structure(&FORMAT_OPTIONS)),
        members::COMPRESSION,
        Member::required("TableCreationParameters", &PARAMETERS),
    ],
};
static DESCRIBE_INPUT: Structure =
    Structure { name: "DescribeImportInput", members: &[Member::required("ImportArn", &JOB_ARN)] };
static LIST_INPUT: Structure = Structure {
    name: "ListImportsInput",
    members: &[
        Member::optional("TableArn", &Shape::String(StringRule::Length(1, 1_024))),
        Member::optional("PageSize", &members::PAGE_SIZE),
        Member::optional("NextToken", &members::next_token(112)),
    ],
};

/// A validated ImportTable request.
#[derive(Clone, PartialEq, Debug)]
pub struct ImportTable {
    request: Request<TableParameters>,
    spec: TableSpec,
}

impl ImportTable {
    /// Parses and validates an ImportTable request body, including the parameters of the new table.
    pub fn parse(body: &[u8]) -> Result<ImportTable, ApiError> {
        let request = reader::read(body, &IMPORT_INPUT)?;
        let members = request.members();
        let (Some(source), Some(parameters)) =
            (members.structure("S3BucketSource"), members.json("TableCreationParameters"))
        else {
            return Err(ApiError::internal());
        };
        // DynamoDB ignores CreateTable members that `TableCreationParameters` does not define, without validating them.
        let mut known = Vec::new();
        write_known(parameters, &PARAMETERS, &mut known);
        let spec = CreateTable::parse(&known)?.spec;
        let source = members::source(source, format(members)?, members);
        let settings = TableParameters(String::from_utf8_lossy(&known).into_owned());
        Ok(ImportTable { request: members::request(members, body, &spec.name, source, settings)?, spec })
    }

    /// Returns the name of the table to create.
    pub fn table_name(&self) -> &str {
        &self.spec.name
    }

    /// Returns the objects to read.
    pub fn source(&self) -> &Source {
        &self.request.source
    }

    /// Returns the catalog change that starts the import. `number` is the random part of the import's id.
    pub fn change(self, number: u32) -> Change {
        ImportChange::Start { request: self.request, table: Box::new(self.spec.into()), number }.into()
    }
}

fn format(members: Members<'_>) -> Result<InputFormat, ApiError> {
    let csv = members.structure("InputFormatOptions").and_then(|options| options.structure("Csv"));
    match members.text("InputFormat") {
        Some("CSV") => {}
        _ if csv.is_some() => return table_members::invalid("InputFormatOptions.Csv requires InputFormat to be CSV"),
        Some("ION") => return Ok(InputFormat::Ion),
        _ => return Ok(InputFormat::DynamoDbJson),
    }
    let delimiter = csv.and_then(|csv| csv.text("Delimiter")?.bytes().next());
    let names = csv.and_then(|csv| csv.list("HeaderList"));
    let header: Option<Vec<String>> =
        names.map(|names| names.iter().filter_map(Json::as_str).map(str::to_owned).collect());
    if header.as_ref().is_some_and(|names| BTreeSet::from_iter(names).len() < names.len()) {
        return table_members::invalid("HeaderList contains the same name twice");
    }
    Ok(InputFormat::Csv { delimiter, header })
}

/// Writes validated JSON, omitting the members that `shape` does not define.
fn write_known(json: &Json<'_>, shape: &Shape, out: &mut Vec<u8>) {
    match (json, shape) {
        (Json::Object(entries), Shape::Structure(structure)) => {
            let mut object = Object::begin(out);
            for Member { name, shape, .. } in structure.members {
                if let Some(json) = entries.get(name).filter(|json| !json.is_null()) {
                    write_known(json, shape, object.member(name));
                }
            }
            object.end();
        }
        (Json::Array(elements), Shape::List { of, .. }) => {
            let mut list = List::begin(out);
            elements.iter().for_each(|element| write_known(element, of, list.element()));
            list.end();
        }
        (Json::String(text), _) => render::string(text, out),
        (Json::Number(number), _) => out.extend_from_slice(number.to_string().as_bytes()),
        (Json::Bool(flag), _) => render::flag(*flag, out),
        _ => out.extend_from_slice(b"null"),
    }
}

/// A validated DescribeImport request.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeImport {
    /// The table named in the import's ARN. It may no longer exist.
    pub table: TableReference,
    id: JobId,
}

impl DescribeImport {
    /// Parses and validates a DescribeImport request body.
    pub fn parse(body: &[u8]) -> Result<DescribeImport, ApiError> {
        let request = reader::read(body, &DESCRIBE_INPUT)?;
        let parts = |arn: &str| {
            let (table, id) = arn.rsplit_once("/import/")?;
            Some(DescribeImport { table: table_reference(table).ok()?, id: id.parse().ok()? })
        };
        request.members().text("ImportArn").and_then(parts).ok_or_else(|| ApiError::validation("Invalid Import ARN"))
    }

    /// Returns the import's ARN in its canonical form, which the request need not have used.
    pub fn arn(&self, owner: &Owner) -> String {
        format!("{}/import/{}", owner.table_arn(&self.table.name), self.id)
    }

    /// Writes the response body. Fails with `ImportNotFoundException` if the import does not exist.
    pub fn render(&self, catalog: &Catalog, owner: &Owner, now_ms: u64, out: &mut Vec<u8>) -> Result<(), ApiError> {
        let found = catalog.imports().get(self.id, now_ms).filter(|import| import.request.table == self.table.name);
        let missing = || ApiError::from(ImportError::NotFound(format!("{}/import/{}", self.table.given, self.id)));
        render_import(found.ok_or_else(missing)?, owner, out);
        Ok(())
    }
}

fn table_reference(given: &str) -> Result<TableReference, ApiError> {
    Ok(TableReference { given: given.to_owned(), name: arn::resource_table_name(given)?.to_owned() })
}

/// A validated ListImports request. It lists imports newest first, including those of deleted tables.
#[derive(Clone, PartialEq, Debug)]
pub struct ListImports {
    /// If set, only this table's imports are listed (`TableArn`).
    pub table: Option<TableReference>,
    page: Page,
}

impl ListImports {
    /// Parses and validates a ListImports request body.
    pub fn parse(body: &[u8]) -> Result<ListImports, ApiError> {
        let request = reader::read(body, &LIST_INPUT)?;
        let members = request.members();
        let table = members.text("TableArn").map(table_reference).transpose()?;
        Ok(ListImports { table, page: Page::read(members, members.unsigned("PageSize").unwrap_or(25))? })
    }

    /// Writes the response, with one page of import summaries.
    pub fn render(&self, catalog: &Catalog, owner: &Owner, now_ms: u64, out: &mut Vec<u8>) {
        let imports = catalog.imports().newest_first(now_ms);
        let imports =
            imports.filter(|import| self.table.as_ref().is_none_or(|table| table.name == import.request.table));
        self.page.render("ImportSummaryList", imports, |import, object| summary(import, owner, object), out);
    }
}

/// Returns an import's ARN: the table's ARN, `/import/` and the import's id.
pub fn import_arn(import: &Import, owner: &Owner) -> String {
    format!("{}/import/{}", owner.table_arn(&import.request.table), import.id)
}

fn summary(import: &Import, owner: &Owner, object: &mut Object<'_>) {
    let status = match (import.ended_ms(), &import.failure) {
        (None, _) => "IN_PROGRESS",
        (Some(_), None) => "COMPLETED",
        (Some(_), Some(_)) => "FAILED",
    };
    render::string(&import_arn(import, owner), object.member("ImportArn"));
    render::string(status, object.member("ImportStatus"));
    render::string(&owner.table_arn(&import.request.table), object.member("TableArn"));
    let source = &import.request.source;
    let mut bucket = Object::begin(object.member("S3BucketSource"));
    members::write_s3_location(&source.bucket, source.owner.as_deref(), source.prefix.as_deref(), &mut bucket);
    bucket.end();
    let log_group = format!("arn:aws:logs:{}:{}:log-group:{LOG_GROUP}:*", owner.region, owner.account_id);
    render::string(&log_group, object.member("CloudWatchLogGroupArn"));
    render::string(members::format_name(&source.format), object.member("InputFormat"));
    members::write_times(import, object);
}

/// Writes the response body of ImportTable and DescribeImport. The progress counters come from the import's last
/// checkpoint, whereas DynamoDB reports 0 until the import ends.
pub fn render_import(import: &Import, owner: &Owner, out: &mut Vec<u8>) {
    let Import { request, progress, .. } = import;
    let mut body = Object::begin(out);
    let mut object = Object::begin(body.member("ImportTableDescription"));
    summary(import, owner, &mut object);
    render::string(&owner.table_uuid(&request.table, import.table, import.table_created_ms), object.member("TableId"));
    render::string(&request.token, object.member("ClientToken"));
    if let InputFormat::Csv { delimiter, header } = &request.source.format
        && (delimiter.is_some() || header.is_some())
    {
        let mut options = Object::begin(object.member("InputFormatOptions"));
        let mut csv = Object::begin(options.member("Csv"));
        if let Some(delimiter) = delimiter {
            render::string(&char::from(*delimiter).to_string(), csv.member("Delimiter"));
        }
        if let Some(header) = header {
            let mut list = List::begin(csv.member("HeaderList"));
            header.iter().for_each(|name| render::string(name, list.element()));
            list.end();
        }
        csv.end();
        options.end();
    }
    render::string(members::compression_name(request.source.compression), object.member("InputCompressionType"));
    object.member("TableCreationParameters").extend_from_slice(request.settings.0.as_bytes());
    render::integer(progress.text_bytes.iter().sum(), object.member("ProcessedSizeBytes"));
    render::integer(progress.items + progress.errors, object.member("ProcessedItemCount"));
    render::integer(progress.items, object.member("ImportedItemCount"));
    render::integer(progress.errors, object.member("ErrorCount"));
    if let Some(failure) = import.ended_ms().and(import.failure.as_ref()) {
        members::write_failure(failure, &mut object);
    }
    object.end();
    body.end();
}
