# Tables and their settings. The provider waits after each change of a table, so the changes are spread over tables.

variable "changed" {
  default = false
}

locals {
  tags = var.changed ? { team = "red", cost = "" } : { team = "blue", stage = "test" }
}

data "aws_caller_identity" "current" {}

resource "aws_dynamodb_table" "provisioned" {
  name           = "provisioned"
  hash_key       = "id"
  range_key      = "at"
  read_capacity  = var.changed ? 7 : 5
  write_capacity = 3
  tags           = local.tags

  dynamic "attribute" {
    for_each = { id = "S", at = "N", kind = "S" }
    content {
      name = attribute.key
      type = attribute.value
    }
  }

  local_secondary_index {
    name               = "by-kind"
    range_key          = "kind"
    projection_type    = "INCLUDE"
    non_key_attributes = ["size"]
  }

  global_secondary_index {
    name            = "by-time"
    projection_type = "KEYS_ONLY"
    read_capacity   = var.changed ? 4 : 2
    write_capacity  = 2

    key_schema {
      attribute_name = "at"
      key_type       = "HASH"
    }
  }
}

resource "aws_dynamodb_table" "billing" {
  name           = "billing"
  hash_key       = "id"
  billing_mode   = var.changed ? "PAY_PER_REQUEST" : "PROVISIONED"
  read_capacity  = var.changed ? null : 1
  write_capacity = var.changed ? null : 1
  table_class    = var.changed ? "STANDARD_INFREQUENT_ACCESS" : "STANDARD"

  attribute {
    name = "id"
    type = "B"
  }
}

resource "aws_dynamodb_table" "on_demand" {
  name             = "on-demand"
  hash_key         = "id"
  billing_mode     = "PAY_PER_REQUEST"
  stream_enabled   = var.changed
  stream_view_type = var.changed ? "KEYS_ONLY" : null

  attribute {
    name = "id"
    type = "S"
  }

  on_demand_throughput {
    max_read_request_units  = var.changed ? 200 : 100
    max_write_request_units = 50
  }

  ttl {
    enabled        = true
    attribute_name = "until"
  }
}

resource "aws_dynamodb_table" "warm" {
  name         = "warm"
  hash_key     = "id"
  billing_mode = "PAY_PER_REQUEST"

  attribute {
    name = "id"
    type = "S"
  }

  warm_throughput {
    read_units_per_second  = var.changed ? 14000 : 13000
    write_units_per_second = 4000
  }
}

# Tags and indexes of this table are separate resources.
resource "aws_dynamodb_table" "plain" {
  name         = "plain"
  hash_key     = "id"
  billing_mode = "PAY_PER_REQUEST"

  attribute {
    name = "id"
    type = "S"
  }

  lifecycle {
    ignore_changes = [tags, tags_all]
  }
}

resource "aws_dynamodb_global_secondary_index" "by_city" {
  table_name = aws_dynamodb_table.plain.name
  index_name = "by-city"

  key_schema {
    attribute_name = "city"
    attribute_type = "S"
    key_type       = "HASH"
  }

  projection {
    projection_type = "ALL"
  }

  on_demand_throughput {
    max_read_request_units  = var.changed ? 20 : 10
    max_write_request_units = 10
  }
}

resource "aws_dynamodb_tag" "owner" {
  resource_arn = aws_dynamodb_table.plain.arn
  key          = "owner"
  value        = var.changed ? "Grace" : "Ada"
}

resource "aws_dynamodb_table_item" "currency" {
  table_name = aws_dynamodb_table.plain.name
  hash_key   = "id"
  item       = jsonencode({ id = { S = "currency" }, code = { S = var.changed ? "EUR" : "USD" } })
}

resource "aws_dynamodb_resource_policy" "plain" {
  resource_arn = aws_dynamodb_table.plain.arn
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Deny"
      Principal = { AWS = "arn:aws:iam::${data.aws_caller_identity.current.account_id}:root" }
      Action    = var.changed ? "dynamodb:PartiQLDelete" : "dynamodb:PartiQLUpdate"
      Resource  = aws_dynamodb_table.plain.arn
    }]
  })
}

resource "aws_dynamodb_contributor_insights" "provisioned" {
  table_name = aws_dynamodb_table.provisioned.name
  index_name = var.changed ? "by-time" : null
  mode       = var.changed ? "THROTTLED_KEYS" : "ACCESSED_AND_THROTTLED_KEYS"
}

# The test puts the file into the bucket.
resource "aws_dynamodb_table" "imported" {
  name         = "imported"
  hash_key     = "id"
  billing_mode = "PAY_PER_REQUEST"

  attribute {
    name = "id"
    type = "S"
  }

  import_table {
    input_format           = "CSV"
    input_compression_type = "NONE"

    s3_bucket_source {
      bucket     = "files"
      key_prefix = "import/"
    }
  }

  point_in_time_recovery {
    enabled                 = true
    recovery_period_in_days = var.changed ? 7 : 35
  }
}

resource "aws_dynamodb_table_export" "imported" {
  table_arn = aws_dynamodb_table.imported.arn
  s3_bucket = "files"
  s3_prefix = var.changed ? "second" : "first"
}

data "aws_dynamodb_table" "provisioned" {
  name = aws_dynamodb_table.provisioned.id
}

data "aws_dynamodb_tables" "all" {
  depends_on = [
    aws_dynamodb_table.provisioned, aws_dynamodb_table.billing, aws_dynamodb_table.on_demand,
    aws_dynamodb_table.warm, aws_dynamodb_table.plain, aws_dynamodb_table.imported,
  ]
}

data "aws_dynamodb_table_item" "imported" {
  table_name = aws_dynamodb_table.imported.id
  key        = jsonencode({ id = { S = "one" } })
}

data "aws_dynamodb_backups" "billing" {
  table_name = aws_dynamodb_table.billing.id
}

output "account" {
  value = data.aws_caller_identity.current.account_id
}

output "read_capacity" {
  value = data.aws_dynamodb_table.provisioned.read_capacity
}

output "tables" {
  value = data.aws_dynamodb_tables.all.names
}

output "imported_item" {
  value = jsondecode(data.aws_dynamodb_table_item.imported.item)
}

output "backups" {
  value = coalesce(data.aws_dynamodb_backups.billing.backup_summaries, [])[*].backup_name
}
