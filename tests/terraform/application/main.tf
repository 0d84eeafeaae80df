# An application in two regions: a table with an index, a stream, auto scaling and a replica, and a function with a
# layer, a log group and a mapping. The test creates the role, and writes the zips beside this file.

variable "changed" {
  default = false
}

locals {
  revision = var.changed ? 2 : 1
}

data "aws_caller_identity" "current" {}

resource "aws_dynamodb_table" "orders" {
  name                        = "orders"
  hash_key                    = "id"
  read_capacity               = 5
  write_capacity              = 5
  stream_enabled              = true
  stream_view_type            = "NEW_AND_OLD_IMAGES"
  deletion_protection_enabled = !var.changed

  attribute {
    name = "id"
    type = "S"
  }

  attribute {
    name = "customer"
    type = "S"
  }

  global_secondary_index {
    name            = "by-customer"
    projection_type = "ALL"
    read_capacity   = 5
    write_capacity  = 5

    key_schema {
      attribute_name = "customer"
      key_type       = "HASH"
    }
  }

  lifecycle {
    ignore_changes = [read_capacity, write_capacity, replica]
  }
}

resource "aws_appautoscaling_target" "writes" {
  service_namespace  = "dynamodb"
  resource_id        = "table/${aws_dynamodb_table.orders.name}"
  scalable_dimension = "dynamodb:table:WriteCapacityUnits"
  min_capacity       = 5
  max_capacity       = 100 * local.revision
  tags               = { revision = local.revision }
}

resource "aws_appautoscaling_policy" "writes" {
  name               = "writes"
  policy_type        = "TargetTrackingScaling"
  service_namespace  = aws_appautoscaling_target.writes.service_namespace
  resource_id        = aws_appautoscaling_target.writes.resource_id
  scalable_dimension = aws_appautoscaling_target.writes.scalable_dimension

  target_tracking_scaling_policy_configuration {
    target_value = var.changed ? 50 : 70

    predefined_metric_specification {
      predefined_metric_type = "DynamoDBWriteCapacityUtilization"
    }
  }
}

resource "aws_dynamodb_table_replica" "europe" {
  region           = "eu-west-1"
  global_table_arn = aws_dynamodb_table.orders.arn
  tags             = { revision = local.revision }
  depends_on       = [aws_appautoscaling_policy.writes]
}

# The same target in both regions, with different limits.
resource "aws_appautoscaling_target" "reads" {
  for_each           = { us-east-1 = 1000, eu-west-1 = 10 }
  region             = each.key
  service_namespace  = "dynamodb"
  resource_id        = "table/${aws_dynamodb_table.orders.name}"
  scalable_dimension = "dynamodb:table:ReadCapacityUnits"
  min_capacity       = 5
  max_capacity       = each.value * local.revision
  depends_on         = [aws_dynamodb_table_replica.europe]
}

resource "aws_lambda_layer_version" "shared" {
  layer_name       = "shared"
  filename         = abspath("layer-${local.revision}.zip")
  source_code_hash = filebase64sha256("layer-${local.revision}.zip")
}

resource "aws_cloudwatch_log_group" "orders" {
  name              = "/aws/lambda/orders"
  retention_in_days = 7 * local.revision
}

resource "aws_lambda_function" "orders" {
  function_name    = "orders"
  role             = "arn:aws:iam::${data.aws_caller_identity.current.account_id}:role/any"
  runtime          = "python3.12"
  handler          = "app.handle"
  timeout          = 30
  filename         = abspath("function-${local.revision}.zip")
  source_code_hash = filebase64sha256("function-${local.revision}.zip")
  layers           = [aws_lambda_layer_version.shared.arn]
  depends_on       = [aws_cloudwatch_log_group.orders]
}

resource "aws_lambda_event_source_mapping" "orders" {
  event_source_arn  = aws_dynamodb_table.orders.stream_arn
  function_name     = aws_lambda_function.orders.arn
  starting_position = "LATEST"
  batch_size        = 10 * local.revision
}
