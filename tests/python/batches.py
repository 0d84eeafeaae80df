"""Writes items in batches."""


def write_batch(client, table, requests):
    """Calls BatchWriteItem until no unprocessed items remain."""
    while requests:
        requests = client.batch_write_item(RequestItems={table: requests})["UnprocessedItems"].get(table, [])
