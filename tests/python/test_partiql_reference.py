"""PartiQL: every form in AWS's "PartiQL for DynamoDB" reference, in the order of its pages, and then the forms that
AWS accepts without documenting them. The table has the keys `h` and `r`, and an index on `l`."""

from decimal import Decimal

import pytest
from boto3.dynamodb.types import Binary, TypeDeserializer, TypeSerializer

from refusals import refused

MALFORMED = "Statement wasn't well formed, can't be processed: "
ITEM = {
    "title": "blue train",
    "word": "blue",
    "plays": 10,
    "cover": Binary(b"\x01\x02\x03"),
    "live": False,
    "note": None,
    "tracks": ["a", "b", "c"],
    "label": {"name": "north", "inner": {"years": [1957, 1997]}},
    "tags": {"jazz", "bop"},
    "ratings": {4, 5},
    "hashes": {Binary(b"\x01")},
}


def encode(item):
    return {name: TypeSerializer().serialize(value) for name, value in item.items()}


def decode(item):
    return {name: TypeDeserializer().deserialize(value) for name, value in item.items()}


class Partition:
    """Runs statements on one partition key. In a statement, `$t` stands for the table, `$h` for the partition key, and
    `$key` for the condition that selects the item with the sort key 1."""

    def __init__(self, client, table, h):
        self.client, self.table, self.h = client, table, h
        self.key = {"h": h, "r": 1}

    def request(self, text, *parameters):
        text = text.replace("$key", "h = $h AND r = 1").replace("$t", f'"{self.table}"').replace("$h", f"'{self.h}'")
        values = [TypeSerializer().serialize(value) for value in parameters]
        return {"Statement": text} | ({"Parameters": values} if values else {})

    def write(self, text, *parameters):
        return [decode(item) for item in self.client.execute_statement(**self.request(text, *parameters))["Items"]]

    def select(self, text, *parameters):
        request, items = self.request(text, *parameters) | {"ConsistentRead": True}, []
        while True:
            reply = self.client.execute_statement(**request)
            items += map(decode, reply["Items"])
            if "NextToken" not in reply:
                return items
            request["NextToken"] = reply["NextToken"]

    def transact(self, *texts):
        return self.client.execute_transaction(TransactStatements=[self.request(text) for text in texts])

    def batch(self, *texts, **options):
        statements = [self.request(text) | options for text in texts]
        return self.client.batch_execute_statement(Statements=statements)["Responses"]

    def put(self, r, item):
        self.client.put_item(TableName=self.table, Item=encode({"h": self.h, "r": r} | item))

    def get(self, r=1):
        """Returns the item without its key attributes, or None."""
        reply = self.client.get_item(TableName=self.table, Key=encode({"h": self.h, "r": r}), ConsistentRead=True)
        if "Item" not in reply:
            return None
        return {name: value for name, value in decode(reply["Item"]).items() if name not in self.key}


@pytest.fixture
def db(client, shared_table, hash_value):
    """A partition key of its own, with `ITEM` under the sort key 1."""
    # `hash_value` holds the test's parameters, which may contain quotes. Its last part is unique too.
    partition = Partition(client, shared_table, "reference-" + hash_value["S"].rsplit("-", 1)[1])
    partition.put(1, ITEM)
    return partition


# Data types


def test_insert_stores_literals_of_every_type(db):
    literals = {
        "TRUE": True,
        "fAlSe": False,
        "NULL": None,
        "null": None,
        "1": 1,
        "1.0": 1,
        "1e0": 1,
        "-2.5E-3": Decimal("-0.0025"),
        "9" * 38: Decimal("9" * 38),
        "''": "",
        "'it''s ?'": "it's ?",
        "[]": [],
        "[1, 'a', [true], <<'s'>>]": [1, "a", [True], {"s"}],
        "{}": {},
        "{'a': 1, 'b c': {'d': null}}": {"a": 1, "b c": {"d": None}},
        "<<1, 2.5>>": {1, Decimal("2.5")},
        "<<'a', 'b'>>": {"a", "b"},
    }
    members = ", ".join(f"'v{index}': {literal}" for index, literal in enumerate(literals))
    assert db.write(f"INSERT INTO $t value {{'h': $h, 'r': 2, {members}}}") == []
    assert db.get(2) == {f"v{index}": value for index, value in enumerate(literals.values())}


def test_insert_stores_parameters_of_every_type(db):
    members = ", ".join(f"'{name}': ?" for name in ITEM)
    db.write(f"INSERT INTO $t VALUE {{'h': $h, 'r': 2, {members}}}", *ITEM.values())
    assert db.get(2) == ITEM


# SELECT


def test_select_returns_all_attributes_or_the_listed_paths(db):
    assert db.select("SELECT * FROM $t WHERE $key") == [db.key | ITEM]
    found = db.select('SELECT "title", label.name, label."inner".years[1] FROM $t WHERE $key')
    assert found == [{"title": "blue train", "name": "north", "years[1]": 1997}]


def test_select_finds_items_by_keys_by_index_and_by_scan(db):
    db.put(2, {"l": "z", "owner": db.h})
    db.put(3, {"l": "a", "owner": db.h})

    def sort_keys(text):
        return [item["r"] for item in db.select(text)]

    assert sort_keys("SELECT r FROM $t WHERE h = $h OR h = 'absent'") == [1, 2, 3]
    assert sort_keys("SELECT r FROM $t WHERE h IN [$h, 'absent'] ORDER BY h DESC, r ASC") == [1, 2, 3]
    assert sort_keys("SELECT r FROM $t WHERE h = $h ORDER BY r DESC") == [3, 2, 1]
    assert sort_keys('SELECT r FROM $t."by-l" WHERE h = $h') == [3, 2]
    assert sorted(sort_keys("SELECT r FROM $t WHERE owner = $h")) == [2, 3]
    assert sorted(item["r"] for item in db.select("SELECT h, r FROM $t") if item["h"] == db.h) == [1, 2, 3]


# UPDATE


@pytest.mark.parametrize(
    "clauses, changed, removed",
    [
        ("SET won = 1 SET awards = {'gold': [2020]}", {"won": 1, "awards": {"gold": [2020]}}, []),
        ("SET plays = plays + 5, older = plays - (3 - 1)", {"plays": 15, "older": 8}, []),
        ("SET tracks = LIST_APPEND(tracks, [4, <<'s'>>])", {"tracks": ["a", "b", "c", 4, {"s"}]}, []),
        ("SET tracks = list_append(['z'], tracks)", {"tracks": ["z", "a", "b", "c"]}, []),
        ("SET tracks[1] = 'x'", {"tracks": ["a", "x", "c"]}, []),
        ("SET label.city = 'Oslo' REMOVE label.\"inner\"", {"label": {"name": "north", "city": "Oslo"}}, []),
        ("REMOVE tracks[2] REMOVE note, live", {"tracks": ["a", "b"]}, ["note", "live"]),
        ("SET tags = <<'new'>>", {"tags": {"new"}}, []),
        ("SET tags = set_add(tags, <<'cool', 'bop'>>)", {"tags": {"jazz", "bop", "cool"}}, []),
        ("SET ratings = SET_ADD(ratings, <<1>>)", {"ratings": {1, 4, 5}}, []),
        ("SET ratings = SET_DELETE(ratings, <<4, 9>>)", {"ratings": {5}}, []),
        ("SET tags = set_delete(tags, <<'jazz', 'bop'>>)", {}, ["tags"]),
    ],
)
@pytest.mark.parametrize("form", ["UPDATE $t {} WHERE $key", "FROM $t WHERE $key {}"])
def test_update_applies_set_and_remove_clauses(db, form, clauses, changed, removed):
    assert db.write(form.format(clauses)) == []
    assert db.get() == {name: value for name, value in (ITEM | changed).items() if name not in removed}


def test_update_returns_all_or_modified_attributes_from_before_or_after(db):
    update = "UPDATE $t SET plays = plays + 1 WHERE $key RETURNING {} *"
    assert db.write(update.format("ALL OLD")) == [db.key | ITEM]
    assert db.write(update.format("MODIFIED OLD")) == [{"plays": 11}]
    assert db.write(update.format("all new")) == [db.key | ITEM | {"plays": 13}]
    assert db.write(update.format("MODIFIED NEW")) == [{"plays": 14}]


@pytest.mark.parametrize("where", ["$key AND plays = 0", "h = $h AND r = 2"])
def test_update_fails_if_no_item_matches(db, where):
    with refused("ConditionalCheckFailedException"):
        db.write(f"UPDATE $t SET plays = 1 WHERE {where}")
    assert (db.get(), db.get(2)) == (ITEM, None)


# DELETE and INSERT


def test_delete_fails_on_a_false_condition_but_succeeds_on_a_missing_item(db):
    with refused("ConditionalCheckFailedException"):
        db.write("DELETE FROM $t WHERE $key AND plays = 0")
    assert db.write('DELETE FROM $t WHERE "h" = $h AND "r" = 1 RETURNING ALL OLD *') == [db.key | ITEM]
    assert db.write("DELETE FROM $t WHERE $key AND plays = 0") == []
    assert db.get() is None


def test_insert_rejects_an_existing_key_and_several_items(db):
    with refused("DuplicateItemException"):
        db.write("INSERT INTO $t VALUE {'h': $h, 'r': 1}")
    with refused("ValidationException", "Inserting multiple items"):
        db.write("INSERT INTO $t VALUE [{'h': $h, 'r': 2}, {'h': $h, 'r': 3}]")
    assert (db.get(), db.get(2)) == (ITEM, None)


# Functions and operators


@pytest.mark.parametrize(
    "true, false",
    [
        ("BEGINS_WITH(\"title\", 'blue')", "begins_with(title, 'train')"),
        ("begins_with(title, word)", "begins_with(word, title)"),
        ("absent IS MISSING", "note is missing"),
        ("label.name IS NOT MISSING", "tracks[3] IS NOT MISSING"),
        ("ATTRIBUTE_TYPE(hashes, 'BS')", "attribute_type(plays, 'S')"),
        ("CONTAINS(title, 'e t')", "contains(title, 'red')"),
        ("contains(tags, 'bop') AND contains(ratings, 5)", "contains(tags, 'bo')"),
        ("SIZE(cover) = 3 AND size(title) = 10", "size(tracks) > 3"),
        ("size(label) = 2 AND size(tags) = 2", "size(absent) = 0"),
        ("plays = 10 AND plays <> 9 AND plays != 11", "plays <> 10"),
        ("plays > 9 AND plays >= 10 AND plays < 11 AND plays <= 10", "plays > 10 OR plays < 10"),
        ('label."inner".years[0] >= 1957', "label['inner'].years[0] > 1957"),
        ("plays BETWEEN 10 AND 10", "plays NOT BETWEEN 1 AND 10"),
        ("plays IN [1, 10] AND word IN ('blue')", "plays NOT IN [1, 10]"),
        ("NOT live = true", "NOT (plays = 10 OR live = true)"),
        ("plays = 10 OR plays = 0 AND live = true", "(plays = 10 OR plays = 0) AND live = true"),
        ("note IS NULL AND plays IS NOT NULL", "live IS NULL"),
        ("live IS BOOL AND title IS STRING", "title IS BOOL OR live IS STRING"),
        ("plays IS DECIMAL AND cover IS BLOB AND tracks IS LIST", "absent IS LIST"),
        ("label IS TUPLE AND ratings IS BAG", "hashes IS NOT BAG"),
        ('attribute_exists(label."inner")', "ATTRIBUTE_EXISTS(label.absent)"),
        ('Attribute_Not_Exists("absent")', "attribute_not_exists(note) OR NOT attribute_exists(note)"),
        ("attribute_exists(note) = true", "attribute_exists(note) = false"),
    ],
)
def test_condition_has_the_same_result_in_every_kind_of_statement(db, true, false):
    assert db.select(f"SELECT r FROM $t WHERE $key AND ({false})") == []
    for write in ["UPDATE $t SET seen = 1", "DELETE FROM $t"]:
        with refused("ConditionalCheckFailedException"):
            db.write(f"{write} WHERE $key AND ({false})")
    with refused("TransactionCanceledException"):
        db.transact(f"EXISTS(SELECT * FROM $t WHERE $key AND ({false}))", "DELETE FROM $t WHERE h = $h AND r = 2")

    assert db.select(f"SELECT r FROM $t WHERE $key AND ({true})") == [{"r": 1}]
    db.transact(f"EXISTS(SELECT * FROM $t WHERE $key AND ({true}))", "DELETE FROM $t WHERE h = $h AND r = 2")
    db.write(f"UPDATE $t SET seen = 1 WHERE $key AND ({true})")
    assert db.write(f"DELETE FROM $t WHERE $key AND ({true}) RETURNING ALL OLD *") == [db.key | ITEM | {"seen": 1}]


def test_in_accepts_up_to_100_values_for_an_attribute_that_is_no_key(db):
    assert db.select(f"SELECT r FROM $t WHERE $key AND plays IN {list(range(100))}") == [{"r": 1}]
    with refused("ValidationException"):
        db.select(f"SELECT r FROM $t WHERE $key AND plays IN {list(range(101))}")


def test_exists_needs_a_transaction_and_a_condition_besides_the_key(db):
    with refused("ValidationException", "EXISTS can only be used in ExecuteTransaction"):
        db.write("EXISTS(SELECT * FROM $t WHERE $key AND plays = 10)")
    with refused("ValidationException") as refusal:
        db.transact("EXISTS(SELECT * FROM $t WHERE $key)", "INSERT INTO $t VALUE {'h': $h, 'r': 2}")
    assert refusal.message == (
        "Validation failed in TransactStatements[0]: EXISTS() must contain a single item read with additional condition"
    )


# Transactions and batches


def test_transaction_applies_all_of_its_writes_or_none(db):
    db.put(3, {})
    db.put(4, {})
    writes = [
        "INSERT INTO $t VALUE {'h': $h, 'r': 2, 'n': 2}",
        "FROM $t WHERE h = $h AND r = 3 AND attribute_not_exists(n) SET n = 3",
        "DELETE FROM $t WHERE h = $h AND r = 4",
    ]
    with refused("TransactionCanceledException") as refusal:
        db.transact("EXISTS(SELECT * FROM $t WHERE $key AND plays IS MISSING)", *writes)
    assert refusal.response["CancellationReasons"][0]["Code"] == "ConditionalCheckFailed"
    assert [db.get(r) for r in (2, 3, 4)] == [None, {}, {}]
    db.transact("EXISTS(SELECT * FROM $t WHERE $key AND awards IS MISSING)", *writes)
    reads = db.transact(*(f"SELECT n FROM $t WHERE h = $h AND r = {r}" for r in (2, 3, 4)))
    assert reads["Responses"] == [{"Item": encode({"n": 2})}, {"Item": encode({"n": 3})}, {}]


def test_batch_applies_each_statement_independently(db):
    replies = db.batch(
        "INSERT INTO $t VALUE {'h': $h, 'r': 2, 'plays': 2}",
        "FROM $t WHERE $key SET plays = 1",
        "UPDATE $t SET plays = 3 WHERE h = $h AND r = 3",
    )
    assert [reply.get("Error", {}).get("Code") for reply in replies] == [None, None, "ConditionalCheckFailed"]
    replies = db.batch(*(f"SELECT plays FROM $t WHERE h = $h AND r = {r}" for r in (1, 2, 3)), ConsistentRead=True)
    assert [reply.get("Item") for reply in replies] == [encode({"plays": 1}), encode({"plays": 2}), None]


def test_transaction_and_batch_reject_a_mix_of_reads_and_writes(db):
    for run in (db.transact, db.batch):
        with refused("ValidationException", "both read and write"):
            run("SELECT * FROM $t WHERE $key", "DELETE FROM $t WHERE h = $h AND r = 2")


# Forms and errors that the reference does not describe


def test_update_with_attribute_not_exists_succeeds_only_once(db):
    update = "FROM $t WHERE h = ? AND r = ? AND attribute_not_exists(y) SET y = ? RETURNING MODIFIED NEW *"
    assert db.write(update, db.h, 1, "first") == [{"y": "first"}]
    with refused("ConditionalCheckFailedException"):
        db.write(update, db.h, 1, "second")


def test_comments_count_as_white_space(db):
    text = "/* it's ? */ SELECT plays/**/FROM $t -- WHERE r = 2\nWHERE $key AND title <> '--'; -- end"
    assert db.select(text) == [{"plays": 10}]


def test_reserved_word_is_a_valid_name_only_in_quotes(db):
    with refused("ValidationException", MALFORMED):
        db.write("UPDATE $t SET size = 1 WHERE $key")
    found = db.write('UPDATE $t SET "size" = 1, year = 2, status = 3 WHERE $key RETURNING MODIFIED NEW *')
    assert found == [{"size": 1, "year": 2, "status": 3}]


@pytest.mark.parametrize(
    "text, message",
    [
        ("SELECT * FROM $t WHERE $key LIMIT 1", MALFORMED + "Unexpected token after expression"),
        ("FROM $t SET plays = 1 WHERE $key", MALFORMED + "Unexpected token after expression"),
        ("SELECT * FROM", MALFORMED + "Unexpected term"),
        ("SELECT * FROM $t WHERE NOT", MALFORMED + "Unexpected term"),
        ("SELECT * FROM $t WHERE $key AND", MALFORMED + "Missing right-hand side expression of infix operator"),
        ("DELETE FROM", MALFORMED + "Expected identifier for simple path"),
        ("SELECT * FROM $t WHERE x IS FOO", MALFORMED + "Expected type name"),
        ("SELECT * FROM $t WHERE h = LIKE", MALFORMED + "Unexpected keyword"),
        ("SELECT label.inner FROM $t", MALFORMED + "Invalid path dot component"),
        ("SELECT * FROM $t # note", MALFORMED),
        ("SELECT * FROM $t /* note", MALFORMED),
        ("SELECT * FROM $t WHERE x = 1e2147483648", MALFORMED),
        ("SELECT * FROM $t AS a", "Aliasing is not supported"),
        (
            "UPDATE $t SET m = {'x': [0, 1e126]} WHERE $key",
            "Number overflow. Attempting to store a number with magnitude larger than supported range under root.x[1]",
        ),
    ],
)
def test_invalid_statement_has_the_same_message_in_all_three_operations(db, text, message):
    with refused("ValidationException") as refusal:
        db.write(text)
    assert refusal.message == message
    assert db.batch(text)[0]["Error"] == {"Code": "ValidationError", "Message": message}
    with refused("ValidationException") as refusal:
        db.transact("DELETE FROM $t WHERE $key", text)
    assert refusal.message == f"Validation failed in TransactStatements[1]: {message}"
    assert db.get() == ITEM
