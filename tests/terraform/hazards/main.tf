# The changes that docs/services/terraform.md warns of. Each has its own table, so that one plan can show them all.

variable "edits" {
  description = "The names of the edits that have been made to the configuration."
  type        = set(string)
  default     = []
}

locals {
  read_capacity = contains(var.edits, "raise capacity") ? 20000 : 100
}

resource "aws_dynamodb_table" "warm" {
  name           = "warm"
  hash_key       = "id"
  read_capacity  = local.read_capacity
  write_capacity = 100

  attribute {
    name = "id"
    type = "S"
  }

  warm_throughput {
    read_units_per_second  = contains(var.edits, "lower warm throughput") ? 14000 : 15000
    write_units_per_second = 4000
  }

  global_secondary_index {
    name            = "warm"
    projection_type = "KEYS_ONLY"
    read_capacity   = local.read_capacity
    write_capacity  = 100

    key_schema {
      attribute_name = "id"
      key_type       = "HASH"
    }

    warm_throughput {
      read_units_per_second  = 15000
      write_units_per_second = 4000
    }
  }
}

resource "aws_dynamodb_table" "source" {
  name         = "source"
  hash_key     = "id"
  billing_mode = "PAY_PER_REQUEST"

  attribute {
    name = "id"
    type = "S"
  }

  point_in_time_recovery {
    enabled = true
  }
}

resource "aws_dynamodb_table" "restored" {
  name                   = "restored"
  hash_key               = "id"
  billing_mode           = "PAY_PER_REQUEST"
  restore_source_name    = contains(var.edits, "remove restore") ? null : aws_dynamodb_table.source.name
  restore_to_latest_time = contains(var.edits, "remove restore") ? null : true

  attribute {
    name = "id"
    type = "S"
  }
}

resource "aws_dynamodb_table" "restored_with_ignore_changes" {
  name                   = "restored-with-ignore-changes"
  hash_key               = "id"
  billing_mode           = "PAY_PER_REQUEST"
  restore_source_name    = contains(var.edits, "remove restore") ? null : aws_dynamodb_table.source.name
  restore_to_latest_time = contains(var.edits, "remove restore") ? null : true

  attribute {
    name = "id"
    type = "S"
  }

  lifecycle {
    ignore_changes = [restore_source_name, restore_to_latest_time, restore_date_time]
  }
}

resource "aws_dynamodb_table" "key_type" {
  name         = "key-type"
  hash_key     = "id"
  billing_mode = "PAY_PER_REQUEST"

  attribute {
    name = "id"
    type = contains(var.edits, "change key type") ? "N" : "S"
  }
}

resource "aws_dynamodb_table" "last_index" {
  name         = "last-index"
  hash_key     = "id"
  billing_mode = "PAY_PER_REQUEST"

  attribute {
    name = "id"
    type = "S"
  }

  dynamic "global_secondary_index" {
    for_each = contains(var.edits, "remove last index") ? [] : [1]
    content {
      name            = "inline"
      projection_type = "KEYS_ONLY"

      key_schema {
        attribute_name = "id"
        key_type       = "HASH"
      }
    }
  }
}

resource "aws_dynamodb_table" "mixed_indexes" {
  name         = "mixed-indexes"
  hash_key     = "id"
  billing_mode = "PAY_PER_REQUEST"

  attribute {
    name = "id"
    type = "S"
  }

  dynamic "global_secondary_index" {
    for_each = contains(var.edits, "add inline index") ? [1] : []
    content {
      name            = "inline"
      projection_type = "KEYS_ONLY"

      key_schema {
        attribute_name = "id"
        key_type       = "HASH"
      }
    }
  }
}

resource "aws_dynamodb_global_secondary_index" "separate" {
  table_name = aws_dynamodb_table.mixed_indexes.name
  index_name = "separate"

  key_schema {
    attribute_name = "id"
    attribute_type = "S"
    key_type       = "HASH"
  }

  projection {
    projection_type = "ALL"
  }
}

resource "aws_dynamodb_table" "limited" {
  name         = "limited"
  hash_key     = "id"
  billing_mode = "PAY_PER_REQUEST"

  attribute {
    name = "id"
    type = "S"
  }

  dynamic "on_demand_throughput" {
    for_each = contains(var.edits, "remove limits") ? [] : [contains(var.edits, "lift limits") ? -1 : 100]
    content {
      max_read_request_units  = on_demand_throughput.value
      max_write_request_units = on_demand_throughput.value
    }
  }
}

# An item that has only its key.
resource "aws_dynamodb_table_item" "marker" {
  table_name = aws_dynamodb_table.source.name
  hash_key   = "id"
  item       = jsonencode({ id = { S = contains(var.edits, "change item key") ? "new" : "old" } })
}
