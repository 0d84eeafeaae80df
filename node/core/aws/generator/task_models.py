"""Generates the API models with which workflows call Stator's services. `make generate` runs it.

A service's operations and unsupported members come from its `api.toml`, so a definition that needs another one is
refused when it is created. `model.rs` beside the output describes the format.
"""

import json
import re
import tomllib

from generate import ROOT, ModelError, load_model

OUTPUT = ROOT / "node/services/step_functions/model/src/integrations/models.json"
# By the name in `aws-sdk:` resources: the prefix of errors, and the service's folder.
SERVICES = {
    "cloudwatch": ("CloudWatch", "cloudwatch"),
    "cloudwatchlogs": ("CloudWatchLogs", "logs"),
    "dynamodb": ("DynamoDb", None),
    "eventbridge": ("EventBridge", "eventbridge"),
    "firehose": ("Firehose", "firehose"),
    "kinesis": ("Kinesis", "kinesis"),
    "lambda": ("Lambda", "lambda"),
    "resourcegroupstaggingapi": ("ResourceGroupsTaggingApi", "tagging"),
    "s3": ("S3", None),
    "scheduler": ("Scheduler", "scheduler"),
    "sfn": ("Sfn", "step_functions"),
    "sns": ("Sns", "sns"),
    "sqs": ("Sqs", "sqs"),
}
# DynamoDB has no `api.toml`. These are the operations of which Stator supports all members.
DYNAMODB = """
    BatchExecuteStatement BatchGetItem BatchWriteItem CreateBackup DeleteBackup DeleteItem DeleteTable DescribeBackup
    DescribeContinuousBackups DescribeExport DescribeImport DescribeTable DescribeTimeToLive ExecuteStatement
    ExecuteTransaction GetItem ListBackups ListExports ListImports ListTables ListTagsOfResource PutItem Query Scan
    TagResource TransactGetItems TransactWriteItems UntagResource UpdateItem UpdateTimeToLive
"""
# S3 has no `api.toml` either. These are its operations, and the members that its requests and responses can have.
S3 = "CopyObject DeleteObject GetObject HeadObject ListObjectsV2 PutObject"
S3_MEMBERS = """
    AcceptRanges Body Bucket CacheControl CommonPrefixes ContentDisposition ContentEncoding ContentLanguage
    ContentLength ContentRange Contents ContentType ContinuationToken CopyObjectResult CopySource CopySourceIfMatch
    Delimiter ETag ExpectedBucketOwner IfMatch IfNoneMatch IsTruncated Key KeyCount LastModified MaxKeys Metadata
    MetadataDirective Name NextContinuationToken Prefix Range ServerSideEncryption Size StartAfter StorageClass Tagging
    TaggingDirective
"""
# These stream their responses, are deprecated, or wait for a worker's task.
EXCLUDED = {"GetActivityTask", "InvokeAsync", "InvokeWithResponseStream", "SubscribeToShard"}
SCALARS = ["string", "blob", "timestamp"]


def sdk_name(name):
    """Returns the name that AWS's Java SDK gives a member, with a capital first letter."""
    words = re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])|(?<=[0-9])(?=[A-Za-z])", " ", name).split()
    return "Nul" if name == "NULL" else "".join(word.capitalize() for word in words)


class Shapes:
    """Collects the shapes that a service's operations reach."""

    def __init__(self, model, settings):
        self.model, self.settings = model["shapes"], settings
        self.found = {name: name for name in SCALARS}

    def add(self, reference):
        """Returns the name of the shape in the output. All scalars of one type share a name."""
        if reference is None:
            self.found["empty"] = {"structure": []}
            return "empty"
        name = reference["shape"]
        shape = self.model[name]
        # DynamoDB's binary attributes stay in base64.
        if name == "BinaryAttributeValue" or shape.get("timestampFormat") == "iso8601":
            return "string"
        if shape["type"] not in ("structure", "list", "map") or shape.get("document"):
            return shape["type"] if shape["type"] in SCALARS else "other"
        if name not in self.found:
            self.found[name] = None
            self.found[name] = self.convert(name, shape)
        return name

    def convert(self, name, shape):
        if shape["type"] == "list":
            return {"list": self.add(shape["member"])}
        if shape["type"] == "map":
            names = {part: shape[part].get("locationName", part) for part in ("key", "value")}
            return {"map": {"of": self.add(shape["value"]), **names}}
        keys = [key for key in shape["members"] if key in self.settings.get("members", [key])]
        return {"structure": [self.member(name, shape, key) for key in keys]}

    def member(self, name, shape, key):
        reference, unsupported = shape["members"][key], self.settings.get("unsupported", {})
        substitute = self.settings.get("substitutes", {}).get(name)
        is_unsupported = key in unsupported.get(name, []) + unsupported.get(substitute, [])
        location = reference.get("location")
        if location == "statusCode" or key == shape.get("payload"):
            location = "status_code" if location else "payload"
        elif location:
            location = {location: reference["locationName"]}
        elif reference.get("locationName", key) != key:
            raise ModelError(f"{name}.{key} has another name on the wire")
        member = {
            "name": key,
            "sdk_name": sdk_name(key) != key and sdk_name(key),
            "shape": "other" if is_unsupported else self.add(reference),
            "is_required": key in shape.get("required", []),
            "is_unsupported": is_unsupported,
            "is_token": reference.get("idempotencyToken"),
            "is_flattened": "members" in self.settings and self.model[reference["shape"]].get("flattened"),
            "location": location,
        }
        return {field: value for field, value in member.items() if value}


def protocol(metadata):
    match "json" if "json" in metadata.get("protocols", []) else metadata["protocol"]:
        case "json":
            content_type = f"application/x-amz-json-{metadata['jsonVersion']}"
            return {"json": {"target_prefix": metadata["targetPrefix"], "content_type": content_type}}
        case "query":
            return {"query": {"version": metadata["apiVersion"]}}
        case "rest-json":
            return "rest_json"
        case "rest-xml":
            return "rest_xml"
    raise ModelError(f"the protocol {metadata['protocol']} is not supported")


def service(error_prefix, folder):
    settings = {"model": "dynamodb", "operations": DYNAMODB.split()}
    if error_prefix == "S3":
        settings = {"model": "s3", "operations": S3.split(), "members": S3_MEMBERS.split()}
    elif folder:
        (path,) = (ROOT / "node/services" / folder).glob("*/src/api/api.toml")
        settings = tomllib.loads(path.read_text())
    model = load_model(settings["model"])
    shapes, operations = Shapes(model, settings), {}
    for name in sorted((model["operations"].keys() & settings["operations"]) - EXCLUDED):
        operation = model["operations"][name]
        http = {"method": operation["http"]["method"], "uri": operation["http"]["requestUri"]}
        sides = {side: shapes.add(operation.get(side)) for side in ("input", "output")}
        operations[name[0].lower() + name[1:]] = {"name": name, **http, **sides}
    errors = {}
    for name, shape in model["shapes"].items():
        if shape.get("exception"):
            code = shape.get("error", {}).get("code", name) if model["metadata"]["protocol"] == "query" else name
            errors[code] = name.removesuffix("Exception") + "Exception"
    return {
        "error_prefix": error_prefix,
        "signing_name": model["metadata"].get("signingName", model["metadata"]["endpointPrefix"]),
        "protocol": protocol(model["metadata"]),
        "errors": errors,
        "operations": operations,
        "shapes": dict(sorted(shapes.found.items())),
    }


def render(value, levels):
    """Returns JSON in which the entries of the first `levels` levels have their own lines."""
    if levels == 0 or not isinstance(value, dict):
        return json.dumps(value, separators=(",", ":"))
    return "{\n" + ",\n".join(f'"{key}":{render(inner, levels - 1)}' for key, inner in value.items()) + "\n}"


def generate():
    return render({name: service(*settings) for name, settings in SERVICES.items()}, 3) + "\n"


if __name__ == "__main__":
    text = generate()
    # Leave an unchanged file alone, so that Cargo does not rebuild its crate.
    if not OUTPUT.exists() or OUTPUT.read_text() != text:
        OUTPUT.write_text(text)
