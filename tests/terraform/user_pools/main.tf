# A user pool with its clients and a user, and a REST API that admits its tokens. The test creates the role, and writes
# the zip beside this file.

variable "changed" {
  default = false
}

locals {
  revision = var.changed ? 2 : 1
  pool     = aws_cognito_user_pool.shop.id
  api      = aws_api_gateway_rest_api.shop.id
}

resource "aws_lambda_function" "claims" {
  function_name = "claims"
  role          = "arn:aws:iam::000000000000:role/any"
  runtime       = "python3.12"
  handler       = "app.handle"
  filename      = abspath("claims.zip")
  timeout       = 30
}

resource "aws_lambda_permission" "claims" {
  function_name = aws_lambda_function.claims.function_name
  action        = "lambda:InvokeFunction"
  principal     = "cognito-idp.amazonaws.com"
  source_arn    = aws_cognito_user_pool.shop.arn
}

resource "aws_cognito_user_pool" "shop" {
  name                     = "shop"
  username_attributes      = ["email"]
  auto_verified_attributes = ["email"]
  tags                     = var.changed ? { team = "red" } : { team = "blue", stage = "test" }

  schema {
    name                = "email"
    attribute_data_type = "String"
    required            = true
    mutable             = true
  }

  dynamic "schema" {
    for_each = var.changed ? ["tenant", "plan"] : ["tenant"]

    content {
      name                = schema.value
      attribute_data_type = "String"
      mutable             = true

      string_attribute_constraints {
        min_length = 1
        max_length = 64
      }
    }
  }

  password_policy {
    minimum_length  = var.changed ? 12 : 8
    require_numbers = true
  }

  account_recovery_setting {
    recovery_mechanism {
      name     = "verified_email"
      priority = 1
    }
  }

  verification_message_template {
    email_subject = "Welcome to shop ${local.revision}"
    email_message = "Your code is {####}"
  }

  lambda_config {
    pre_token_generation = aws_lambda_function.claims.arn
    post_authentication  = var.changed ? aws_lambda_function.claims.arn : null
  }
}

# This pool and its client have only defaults.
resource "aws_cognito_user_pool" "staff" {
  name = "staff"
  tags = { revision = local.revision }
}

resource "aws_cognito_user_pool_client" "staff" {
  user_pool_id = aws_cognito_user_pool.staff.id
  name         = "staff-${local.revision}"
}

resource "aws_cognito_user_pool_domain" "shop" {
  user_pool_id = local.pool
  domain       = "shop-${local.revision}"
}

resource "aws_cognito_resource_server" "orders" {
  user_pool_id = local.pool
  identifier   = "orders"
  name         = "orders"

  dynamic "scope" {
    for_each = var.changed ? ["read", "write"] : ["read"]

    content {
      scope_name        = scope.value
      scope_description = "May ${scope.value} orders"
    }
  }
}

resource "aws_cognito_user_pool_client" "web" {
  user_pool_id                  = local.pool
  name                          = "web"
  explicit_auth_flows           = ["ALLOW_USER_SRP_AUTH", "ALLOW_USER_PASSWORD_AUTH", "ALLOW_REFRESH_TOKEN_AUTH"]
  prevent_user_existence_errors = "ENABLED"
  access_token_validity         = 10 * local.revision

  token_validity_units {
    access_token = "minutes"
  }
}

resource "aws_cognito_user_pool_client" "machine" {
  user_pool_id                         = local.pool
  name                                 = "machine"
  generate_secret                      = true
  allowed_oauth_flows_user_pool_client = true
  allowed_oauth_flows                  = ["client_credentials"]
  allowed_oauth_scopes                 = var.changed ? ["orders/read", "orders/write"] : ["orders/read"]
  depends_on                           = [aws_cognito_resource_server.orders]
}

resource "aws_cognito_user_group" "all" {
  for_each     = toset(["group-1", "group-2"])
  user_pool_id = local.pool
  name         = each.key
  description  = "Revision ${local.revision}"
  precedence   = local.revision
}

resource "aws_cognito_user" "ada" {
  user_pool_id   = local.pool
  username       = "ada@example.com"
  password       = "Correct-horse-${local.revision}"
  message_action = "SUPPRESS"
  attributes     = { email = "ada@example.com", email_verified = true, tenant = "tenant-${local.revision}" }
}

resource "aws_cognito_user_in_group" "ada" {
  user_pool_id = local.pool
  username     = aws_cognito_user.ada.username
  group_name   = aws_cognito_user_group.all["group-${local.revision}"].name
}

resource "aws_api_gateway_rest_api" "shop" {
  name = "shop"
}

resource "aws_api_gateway_authorizer" "users" {
  rest_api_id   = local.api
  name          = "users"
  type          = "COGNITO_USER_POOLS"
  provider_arns = concat([aws_cognito_user_pool.shop.arn], var.changed ? [aws_cognito_user_pool.staff.arn] : [])
}

resource "aws_api_gateway_method" "all" {
  for_each             = { GET = null, POST = [var.changed ? "orders/write" : "orders/read"] }
  rest_api_id          = local.api
  resource_id          = aws_api_gateway_rest_api.shop.root_resource_id
  http_method          = each.key
  authorization        = "COGNITO_USER_POOLS"
  authorizer_id        = aws_api_gateway_authorizer.users.id
  authorization_scopes = each.value
}

resource "aws_api_gateway_integration" "all" {
  for_each                = aws_api_gateway_method.all
  rest_api_id             = local.api
  resource_id             = each.value.resource_id
  http_method             = each.key
  type                    = "AWS_PROXY"
  integration_http_method = "POST"
  uri                     = aws_lambda_function.claims.invoke_arn
}

resource "aws_lambda_permission" "api" {
  function_name = aws_lambda_function.claims.function_name
  action        = "lambda:InvokeFunction"
  principal     = "apigateway.amazonaws.com"
  source_arn    = "${aws_api_gateway_rest_api.shop.execution_arn}/*/*"
}

resource "aws_api_gateway_deployment" "shop" {
  rest_api_id = local.api
  triggers    = { revision = local.revision }
  depends_on  = [aws_api_gateway_integration.all]

  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_api_gateway_stage" "shop" {
  rest_api_id   = local.api
  stage_name    = "live"
  deployment_id = aws_api_gateway_deployment.shop.id
}

output "api_id" {
  value = local.api
}

output "web_client" {
  value = aws_cognito_user_pool_client.web.id
}

output "machine_client" {
  sensitive = true
  value = {
    client_id     = aws_cognito_user_pool_client.machine.id
    client_secret = aws_cognito_user_pool_client.machine.client_secret
  }
}
