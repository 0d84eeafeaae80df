"""ion-js reads an export in Ion. docs/services/export.md explains how to keep its numbers exact."""

import gzip
import json
import os
import subprocess
from decimal import Decimal

from cluster import binary
from exports import recoverable

NUMBERS = ["9007199254740993", "9" * 38, "1E-130"]
PROGRAM = """
const { Item } = require("ion-js").load(require("fs").readFileSync(0, "utf8"));
const exact = Item.numbers.elements().map((number) => number.decimalValue().toString());
console.log(JSON.stringify({ exact, converted: JSON.stringify(Item.numbers[0]) }));
"""


def test_ion_js_reads_exact_numbers_as_decimals_but_rounds_them_in_json(three_nodes, table_name, tmp_path):
    client = three_nodes.client()
    client.create_table(
        TableName=table_name,
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    client.get_waiter("table_exists").wait(TableName=table_name, WaiterConfig={"Delay": 1})
    client.put_item(TableName=table_name, Item={"id": {"S": "a"}, "numbers": {"L": [{"N": text} for text in NUMBERS]}})
    recoverable(client, table_name)
    export = ["export", table_name, "--to", tmp_path, "--format", "ion", "--data", three_nodes.nodes[0].data]
    subprocess.run([binary(), *export], check=True, timeout=120)
    text = b"".join(gzip.decompress(path.read_bytes()) for path in tmp_path.glob("AWSDynamoDB/*/data/*.ion.gz"))
    environment = os.environ | {"NODE_PATH": os.environ["STATOR_NODE_MODULES"]}
    program = [os.environ["STATOR_NODE"], "-e", PROGRAM]
    read = json.loads(subprocess.run(program, input=text, env=environment, stdout=subprocess.PIPE, check=True).stdout)
    assert [Decimal(number.lower().replace("d", "e")) for number in read["exact"]] == list(map(Decimal, NUMBERS))
    assert read["converted"] == "9007199254740992"
