#!/bin/sh
# With Terraform's AWS provider 6.46.0 (run by OpenTofu 1.11.5, against moto 5.2.7), swapping two
# aws_dynamodb_table_item resources under `count` deletes one of the items. The apply succeeds and reports nothing
# destroyed. Each instance writes its new key and then deletes its old one, which now belongs to the other instance.
# The script applies one change at a time, so that the result is repeatable. Seen on 2026-12-29:
#
#     ["a", "b"]: 3 added, 0 changed, 0 destroyed; items in the table: 2
#     ["b", "a"]: 0 added, 2 changed, 0 destroyed; items in the table: 1
#
# When managing items with Terraform: use `for_each` over their keys. This script needs micromamba.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/tofu" --override-channels --channel conda-forge \
    opentofu=1.11.5 terraform-provider-aws=6.46.0 >&2
python3 -m venv venv
venv/bin/pip install --quiet 'moto[dynamodb]==5.2.7' boto3==1.44.8 botocore==1.44.8 flask==3.1.2 flask-cors==6.0.1
cat > main.tf <<'HCL'
terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "endpoint" { type = string }
variable "ids" { type = list(string) }

provider "aws" {
  region                      = "us-east-1"
  access_key                  = "any"
  secret_key                  = "any"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true

  endpoints {
    dynamodb = var.endpoint
  }
}

resource "aws_dynamodb_table" "letters" {
  name         = "letters"
  billing_mode = "PAY_PER_REQUEST"
  hash_key     = "id"

  attribute {
    name = "id"
    type = "S"
  }
}

resource "aws_dynamodb_table_item" "letter" {
  count      = length(var.ids)
  table_name = aws_dynamodb_table.letters.name
  hash_key   = "id"
  item       = jsonencode({ id = { S = var.ids[count.index] } })
}
HCL
cat > reorder.py <<'PYTHON'
import json
import logging
import re
import subprocess

import boto3
from moto.server import ThreadedMotoServer


def tofu(*arguments):
    """Fails unless the command succeeds."""
    return subprocess.run(["tofu/bin/tofu", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


logging.getLogger("werkzeug").setLevel(logging.ERROR)
server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
server.start()
try:
    endpoint = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    dynamodb = boto3.client("dynamodb", endpoint_url=endpoint, region_name="us-east-1",
                            aws_access_key_id="any", aws_secret_access_key="any")
    tofu("init", "-plugin-dir=tofu/plugins")
    for ids in map(json.dumps, (["a", "b"], ["b", "a"])):
        output = tofu("apply", "-auto-approve", "-no-color", "-parallelism=1",
                      f"-var=endpoint={endpoint}", f"-var=ids={ids}")
        summary = re.search(r"Apply complete! Resources: (.+)\.", output)[1]
        print(f"{ids}: {summary}; items in the table: {dynamodb.scan(TableName='letters')['Count']}")
finally:
    server.stop()
PYTHON
cat > expected <<'TEXT'
["a", "b"]: 3 added, 0 changed, 0 destroyed; items in the table: 2
["b", "a"]: 0 added, 2 changed, 0 destroyed; items in the table: 1
TEXT
env -i HOME="$folder" PATH="$PATH" venv/bin/python reorder.py | tee seen
diff expected seen
