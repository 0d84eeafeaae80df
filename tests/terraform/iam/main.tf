# A function and a user that may read one table and no other. The test writes the zip beside this file.

variable "changed" {
  default = false
}

locals {
  readable = var.changed ? "salaries" : "orders"
  tags     = { team = var.changed ? "red" : "blue" }
}

resource "aws_dynamodb_table" "tables" {
  for_each     = toset(["orders", "salaries"])
  name         = each.key
  hash_key     = "id"
  billing_mode = "PAY_PER_REQUEST"

  attribute {
    name = "id"
    type = "S"
  }
}

data "aws_iam_policy_document" "read" {
  statement {
    actions   = ["dynamodb:GetItem"]
    resources = [aws_dynamodb_table.tables[local.readable].arn]
  }
}

resource "aws_iam_policy" "read" {
  name        = "read-one-table"
  description = "Reads one table"
  policy      = data.aws_iam_policy_document.read.json
}

resource "aws_iam_role" "reader" {
  name                 = "reader"
  path                 = "/service/"
  description          = "Reads ${local.readable}"
  max_session_duration = var.changed ? 7200 : 3600
  tags                 = local.tags

  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "lambda.amazonaws.com" } }]
  })
}

resource "aws_iam_role_policy_attachment" "read" {
  role       = aws_iam_role.reader.name
  policy_arn = aws_iam_policy.read.arn
}

resource "aws_iam_role_policy_attachment" "logs" {
  count      = var.changed ? 1 : 0
  role       = aws_iam_role.reader.name
  policy_arn = "arn:aws:iam::aws:policy/service-role/AWSLambdaBasicExecutionRole"
}

resource "aws_iam_role_policy" "describe" {
  name = "describe"
  role = aws_iam_role.reader.name

  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      { Effect = "Allow", Action = "dynamodb:DescribeTable", Resource = aws_dynamodb_table.tables[local.readable].arn }
    ]
  })
}

resource "aws_lambda_function" "reader" {
  function_name    = "reader"
  role             = aws_iam_role.reader.arn
  runtime          = "python3.12"
  handler          = "app.handle"
  timeout          = 30
  memory_size      = 256
  filename         = abspath("function.zip")
  source_code_hash = filebase64sha256("function.zip")
}

resource "aws_iam_user" "ada" {
  name          = "ada"
  tags          = local.tags
  force_destroy = true
}

resource "aws_iam_access_key" "ada" {
  user = aws_iam_user.ada.name
}

resource "aws_iam_access_key" "spare" {
  user   = aws_iam_user.ada.name
  status = var.changed ? "Inactive" : "Active"
}

resource "aws_iam_group" "readers" {
  for_each = toset(var.changed ? ["readers", "auditors"] : ["readers"])
  name     = each.key
}

resource "aws_iam_group_policy_attachment" "read" {
  for_each   = aws_iam_group.readers
  group      = each.value.name
  policy_arn = aws_iam_policy.read.arn
}

resource "aws_iam_user_group_membership" "ada" {
  user   = aws_iam_user.ada.name
  groups = [for group in aws_iam_group.readers : group.name]
}

output "key" {
  value     = { access_key = aws_iam_access_key.ada.id, secret_key = aws_iam_access_key.ada.secret }
  sensitive = true
}
