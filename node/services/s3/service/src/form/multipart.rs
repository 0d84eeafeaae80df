//! Reads the fields and the file of a form in `multipart/form-data` (RFC 7578).

use crate::request::Answer;
use bytes::Bytes;
use futures::{Stream, TryStreamExt, lock::Mutex, stream};
use multer::{Field, Multipart};
use stator_aws::ErrorResponse;
use stator_gateway::BodyStream;
use stator_s3_model::{error::invalid_argument, form_policy::Fields};
use std::{
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The most bytes before the file, and after it. They are read before anybody is authorized.
const FIELDS_BYTES_MAX: usize = 32 << 10;

/// The last field of a form that is read.
pub(super) struct File {
    field: Field<'static>,
    /// The parser stops at the file's end, but the body is verified only at its own.
    body: Arc<Mutex<BodyStream>>,
}

fn too_long() -> ErrorResponse {
    ErrorResponse::new(400, "MaxPostPreDataLengthExceededError", "The fields besides the file exceed 32 KiB.")
}

fn malformed() -> ErrorResponse {
    ErrorResponse::new(400, "MalformedPOSTRequest", "The body of the POST is not well-formed multipart/form-data.")
}

/// Carries an error of the body through the parser.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.short_name())]
struct BodyError(ErrorResponse);

fn convert(error: multer::Error) -> ErrorResponse {
    let multer::Error::StreamReadFailed(cause) = error else { return malformed() };
    cause.downcast_ref::<BodyError>().map_or_else(malformed, |error| error.0.clone())
}

/// Returns the parser's input, which ends in an error after [`FIELDS_BYTES_MAX`] unless the file has started.
fn input(body: Arc<Mutex<BodyStream>>, is_in_file: Arc<AtomicBool>) -> impl Stream<Item = Result<Bytes, BodyError>> {
    stream::try_unfold((body, is_in_file, 0), |(body, is_in_file, read_bytes)| async move {
        if read_bytes > FIELDS_BYTES_MAX && !is_in_file.load(Ordering::Relaxed) {
            return Err(BodyError(too_long()));
        }
        let next = body.lock().await.next().await.map_err(|error| BodyError(error.into()))?;
        let read_bytes = read_bytes + next.as_ref().map_or(0, Bytes::len);
        Ok(next.map(|bytes| (bytes, (body, is_in_file, read_bytes))))
    })
}

/// Reads a form up to the start of its file.
pub(super) async fn read(body: BodyStream, content_type: &str) -> Result<(Fields, File), ErrorResponse> {
    let (body, is_in_file) = (Arc::new(Mutex::new(body)), Arc::new(AtomicBool::new(false)));
    let boundary = multer::parse_boundary(content_type).map_err(convert)?;
    let mut parser = Multipart::new(input(body.clone(), is_in_file.clone()), boundary);
    let (mut fields, mut fields_bytes) = (Fields::new(), 0);
    while let Some(field) = parser.next_field().await.map_err(convert)? {
        let name = field.name().ok_or_else(malformed)?.to_ascii_lowercase();
        if name == "file" {
            is_in_file.store(true, Ordering::Relaxed);
            return Ok((fields, File { field, body }));
        }
        let value = String::from_utf8(field.bytes().await.map_err(convert)?.into()).map_err(|_| malformed())?;
        fields_bytes += name.len() + value.len();
        if fields_bytes > FIELDS_BYTES_MAX {
            return Err(too_long());
        }
        if fields.insert(name.clone(), value).is_some() {
            return Err(invalid_argument(format!("The form has the field {name:.100} more than once.")));
        }
    }
    Err(invalid_argument("POST requires exactly one file upload per request, in the field named file."))
}

impl File {
    /// Returns the name that the client gave, without its folders.
    pub fn name(&self) -> &str {
        self.field.file_name().and_then(|path| path.rsplit(['/', '\\']).next()).unwrap_or_default()
    }

    /// Returns the content. It ends without an error only if its size is in `sizes` and the body is verified.
    pub fn content(self, sizes: RangeInclusive<u64>) -> impl Stream<Item = Answer<Bytes>> + Send {
        let (min, max) = sizes.into_inner();
        stream::try_unfold((self, 0), move |(mut file, size)| async move {
            let next = file.field.chunk().await.map_err(convert)?;
            let size = size + next.as_ref().map_or(0, Bytes::len) as u64;
            let refusal =
                |code, limit| Err(ErrorResponse::new(400, code, format!("The file must have {limit} bytes.")));
            match next {
                _ if size > max => refusal("EntityTooLarge", format!("at most {max}")),
                Some(bytes) => Ok(Some((bytes, (file, size)))),
                None if size < min => refusal("EntityTooSmall", format!("at least {min}")),
                None => skip_rest(&file.body).await.map(|()| None),
            }
        })
        .err_into()
    }
}

/// Reads the fields after the file, which S3 ignores.
async fn skip_rest(body: &Mutex<BodyStream>) -> Result<(), ErrorResponse> {
    let (mut body, mut skipped) = (body.lock().await, 0);
    while let Some(bytes) = body.next().await? {
        skipped += bytes.len();
        if skipped > FIELDS_BYTES_MAX {
            return Err(too_long());
        }
    }
    Ok(())
}
