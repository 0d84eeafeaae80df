# Both forms of a strongly consistent global table: three replicas, and two replicas with a witness.

variable "changed" {
  description = "Adds an index to one table, and point-in-time recovery to the other's replica."
  type        = bool
  default     = false
}

resource "aws_dynamodb_table" "accounts" {
  name         = "accounts"
  billing_mode = "PAY_PER_REQUEST"
  hash_key     = "h"

  dynamic "attribute" {
    for_each = var.changed ? ["h", "owner"] : ["h"]
    content {
      name = attribute.value
      type = "S"
    }
  }

  dynamic "global_secondary_index" {
    for_each = var.changed ? ["owner"] : []
    content {
      name            = "by-owner"
      projection_type = "ALL"

      key_schema {
        attribute_name = "owner"
        key_type       = "HASH"
      }
    }
  }

  replica {
    region_name      = "eu-west-1"
    consistency_mode = "STRONG"
  }

  replica {
    region_name      = "ap-south-1"
    consistency_mode = "STRONG"
  }
}

resource "aws_dynamodb_table" "ledger" {
  name         = "ledger"
  billing_mode = "PAY_PER_REQUEST"
  hash_key     = "h"

  attribute {
    name = "h"
    type = "S"
  }

  replica {
    region_name            = "eu-west-1"
    consistency_mode       = "STRONG"
    point_in_time_recovery = var.changed
  }

  global_table_witness {
    region_name = "ap-south-1"
  }
}
