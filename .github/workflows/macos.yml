# Stator is untested on macOS. The docs may claim that it works there only after this job has passed.
name: macos

on:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  smoke-test:
    runs-on: macos-15
    timeout-minutes: 120
    env:
      AWS_ENDPOINT_URL: http://127.0.0.1:8000
      AWS_REGION: us-east-1
      AWS_ACCESS_KEY_ID: test
      AWS_SECRET_ACCESS_KEY: test
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Build
        run: cargo build --locked --bin stator
      - name: Check that an item survives a kill, and that functions are refused
        run: |
          start() {
            target/debug/stator dev --data "$RUNNER_TEMP/data" &
            node=$!
            AWS_MAX_ATTEMPTS=10 aws dynamodb list-tables
          }
          trap 'kill "$node"' EXIT
          start
          aws dynamodb create-table --table-name items --billing-mode PAY_PER_REQUEST \
            --key-schema AttributeName=k,KeyType=HASH --attribute-definitions AttributeName=k,AttributeType=S
          aws dynamodb wait table-exists --table-name items
          aws dynamodb put-item --table-name items --item '{"k": {"S": "durable"}}'
          kill -9 "$node"
          wait "$node" || true
          start
          aws dynamodb scan --table-name items --consistent-read | grep durable

          cd "$RUNNER_TEMP"
          echo 'def handler(event, context): pass' > index.py
          zip code.zip index.py
          {
            aws lambda create-function --function-name refused --runtime python3.12 --handler index.handler \
              --role arn:aws:iam::000000000000:role/any --zip-file fileb://code.zip &&
              aws lambda invoke --function-name refused result.json
          } 2>&1 | grep 'needs Linux'
