"""What the sections need beside `stator bench`: tables of their own, and shortened days."""

DAY_SECONDS = 86_400


def time_scale(day_seconds):
    """Returns the flags with which a day of retention takes `day_seconds`."""
    return ["--time-scale", str(round(DAY_SECONDS / day_seconds))]


def create_table(stator, name, **more):
    """Creates a table with the key `pk`, and returns a client with the root key."""
    client = stator.cluster.client(attempts_max=6, seconds_max=60)
    definition = {
        "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
    }
    client.create_table(TableName=name, BillingMode="PAY_PER_REQUEST", **definition | more)
    wait_active(stator, client, name)
    return client


def wait_active(stator, client, name, seconds_max=60):
    def is_active():
        return client.describe_table(TableName=name)["Table"]["TableStatus"] == "ACTIVE"

    stator.wait_until(is_active, f"the table {name}", seconds_max)
